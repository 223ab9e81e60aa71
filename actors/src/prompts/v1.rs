//! Converts tool results and rejections to the wording of prompt version 1, so that forks of such jobs repeat the same
//! requests.

use anthill_bundle::roles::Roles;
use anthill_contracts::job::artifact::Violation;
use anthill_contracts::ports::tool::{ToolOutput, WriteOutcome};

/// The size at which prompt version 1 truncates the result of a read-only bundle tool. `RETURNED_BYTES_MAX` is the
/// corresponding limit for results from the lead.
const READ_BYTES_MAX: usize = 24 * 1024;
pub(crate) const RETURNED_BYTES_MAX: usize = 16 * 1024;

/// Converts a tool's result to the wording of version 1.
pub(crate) fn reword_output(roles: &Roles, tool: &str, is_for_model: bool, output: &mut ToolOutput) {
    let text = &mut output.text;
    let is_own = roles.own_tools().tools.contains_key(tool);
    if !output.ok && is_own {
        reword_failure(roles, text);
    } else if !output.ok {
        *text = roles.versioned_text(std::mem::take(text));
    } else if !is_own {
        // Reword only the trailing truncation marker, because the rest is the tool's output.
        if let Some(start) = text.rfind("[cut: ") {
            let marker = roles.versioned_text(text.split_off(start));
            text.push_str(&marker);
        }
    } else if is_for_model && text.len() > READ_BYTES_MAX {
        let end = text.floor_char_boundary(READ_BYTES_MAX);
        let marker = format!(
            "\n[cut: {end} of {} bytes shown; ask for less to see all]\n",
            text.len()
        );
        text.replace_range(end.., &marker);
        output.truncated = true;
    }
}

/// Converts a write's outcome to the wording of version 1.
pub(crate) fn reword_outcome(roles: &Roles, mut outcome: WriteOutcome) -> WriteOutcome {
    if let WriteOutcome::NoEffect(text)
    | WriteOutcome::NotSent(text)
    | WriteOutcome::Unknown(text)
    | WriteOutcome::Later { detail: text, .. } = &mut outcome
    {
        reword_failure(roles, text);
    }
    outcome
}

/// Converts a bundle tool's failure to the wording of version 1. The text after the first colon comes from
/// the tool and is left unchanged.
fn reword_failure(roles: &Roles, text: &mut String) {
    let failure = text.trim_start_matches("the probe failed: ");
    let end = text.len() - failure.split_once(": ").map_or(0, |(_, own)| own.len());
    text.replace_range(..end, &roles.versioned_text(&text[..end]));
}

/// Converts violations to the wording of the job's prompt version.
pub(crate) fn reword_violations(roles: &Roles, mut violations: Vec<Violation>) -> Vec<Violation> {
    for violation in &mut violations {
        violation.detail = roles.versioned_text(std::mem::take(&mut violation.detail));
    }
    violations
}
