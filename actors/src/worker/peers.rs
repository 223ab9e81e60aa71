//! Builds the instructions for a speaker or a judge, which list its peers' statements and whether a check has verified
//! each.

use std::sync::Arc;

use anthill_contracts::digest::Digest;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::job::artifact::Review;
use anthill_contracts::job::bundle::RoleSpec;
use anthill_contracts::job::plan::PlanNode;
use anthill_contracts::job::shape::NodePurpose;
use anthill_contracts::job::spec::JobSpec;
use anthill_text::line::shorten;

use crate::prompts::{fence, prompt_tokens_max};
use crate::step_agent::AgentPorts;

/// Size up to which a peer's statement is shown even if that exceeds the job's context limit. The statements must still fit
/// the model's context window.
const STATEMENT_BYTES_MAX: usize = 16 * 1024;

/// The line that precedes the result of a collapsed debate, in which one agent plays all the speakers.
const FINAL_MARKER: &str = "FINAL ANSWER:";

/// The debate context that a speaker or a judge receives in addition to its task.
#[derive(Debug, Clone, Default)]
pub struct PeerContext {
    pub statements: Vec<Statement>,
    /// The roles to play and the number of rounds, if one agent plays all the speakers (a collapsed debate).
    pub personas: (Vec<String>, u32),
}

/// A peer's answer.
#[derive(Debug, Clone)]
pub struct Statement {
    /// The number by which a judge selects it.
    pub number: usize,
    /// A description of the author, for the prompt.
    pub author: String,
    pub body: Digest,
    /// A description of the check results, for the prompt.
    pub verification: String,
}

/// Describes whether a check has verified an artifact version. A model's review does not count as a check.
pub fn describe_verification(role: Option<&RoleSpec>, review: Option<&Review>) -> String {
    match review {
        Some(review) if !review.accepted() => {
            format!("rejected in review: {}", shorten(&review.summary(), 300))
        }
        Some(_) if role.is_some_and(RoleSpec::has_verifier) => "verified by a check".to_owned(),
        _ => "not verified by any check".to_owned(),
    }
}

/// Returns `node` with this agent's debate instructions added, and whether any peer's statement was truncated.
pub(super) async fn add_instructions(
    ports: &AgentPorts,
    node: &Arc<PlanNode>,
    peers: &PeerContext,
    spec: &JobSpec,
) -> Result<(Arc<PlanNode>, bool), AgentFailure> {
    let params = &spec.all_params();
    let selects = node.role.as_ref().is_some_and(|role| ports.roles.selects(role));
    let task = match node.part.as_deref() {
        Some(NodePurpose::Collapsed) => {
            let (names, rounds) = &peers.personas;
            let roles = names.iter().filter_map(|name| ports.roles.get(name));
            let personas: Vec<String> = roles.map(|role| format!("- {}: {}", role.name, ports.roles.persona(role, params))).collect();
            format!(
                "Before you answer, write a debate of at most {rounds} rounds between these speakers:\n{}\nIn each round, every speaker \
                 criticizes the others' answers and gives its own. Stop when they agree. Then write `{FINAL_MARKER}` on a new line, followed by \
                 only the best answer, in the form that is asked for.",
                personas.join("\n")
            )
        }
        _ if peers.statements.is_empty() => return Ok((Arc::clone(node), false)),
        Some(NodePurpose::Judge) if selects => "Select the best of these statements by its number.".to_owned(),
        Some(NodePurpose::Judge) => "Weigh these statements. Then give the best answer: take one, or merge what is right in them.".to_owned(),
        _ => ports.roles.versioned_text("Look for errors in these statements, and name them if your answer format allows it. Then give your own best answer."),
    };
    // The statements share three quarters of the prompt, at four bytes per token.
    let window = prompt_tokens_max(&*ports.models, &spec.model, spec.work.answer_tokens_max);
    let share = |tokens: u32| 3 * tokens as usize / peers.statements.len().max(1);
    let bytes_max = if ports.roles.is_v1() {
        STATEMENT_BYTES_MAX
    } else {
        let room = window.map_or(usize::MAX, share);
        share(spec.work.context_tokens_max)
            .max(STATEMENT_BYTES_MAX)
            .min(room)
    };
    let mut is_cut = false;
    let mut lines: Vec<String> = node.instructions.iter().cloned().collect();
    for Statement {
        number,
        author,
        body,
        verification: standing,
    } in &peers.statements
    {
        let body = ports
            .store
            .blob(*body)
            .await
            .map_err(|error| AgentFailure::defect(error.to_string()))?;
        let text = String::from_utf8_lossy(body.bytes());
        let shown = text[..text.floor_char_boundary(bytes_max)].trim();
        is_cut |= text.len() > bytes_max;
        let cut = if text.len() > bytes_max { ", truncated" } else { "" };
        lines.push(format!(
            "Statement {number}, by {author} ({standing}{cut}):\n{}",
            fence::wrap(shown)
        ));
    }
    lines.push(task);
    let node = PlanNode {
        instructions: Some(lines.join("\n\n")),
        ..PlanNode::clone(node)
    };
    Ok((Arc::new(node), is_cut))
}

/// Returns the result of a collapsed debate: the text after its last marker, or all of it.
pub(super) fn extract_conclusion(text: &str) -> &str {
    let marker = text.to_ascii_uppercase().rfind(FINAL_MARKER);
    // Models often set the marker in bold or in backticks.
    marker.map_or(text, |start| {
        let rest = &text[start + FINAL_MARKER.len()..];
        rest.strip_prefix("**")
            .or_else(|| rest.strip_prefix("`\n"))
            .unwrap_or(rest)
            .trim()
    })
}
