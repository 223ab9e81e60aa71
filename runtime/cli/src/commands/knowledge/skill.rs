//! `anthill knowledge skill`: exports the proven lessons of a scope in the Agent Skills format.

use std::collections::BTreeSet;
use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::ScopePath;
use anthill_contracts::knowledge::report::{SignalFilter, SignalRow};
use anthill_contracts::knowledge::signal::{SignalBody, SignalState};
use anthill_contracts::ports::services::KnowledgeReads;
use serde_json::json;

use super::format_gain;
use crate::console::{CommandFailure, Console};
use crate::{display, write_file};

/// Maximum number of lessons in a skill.
const LESSONS_MAX: usize = 50;

/// The format's limit for a name.
const NAME_BYTES_MAX: usize = 64;

/// The line that identifies a file as an earlier export, which may be overwritten.
const GENERATOR_MARKER: &str = "  generator: anthill";

pub(super) async fn export(
    knowledge: &dyn KnowledgeReads,
    scope: &ScopePath,
    out: &Path,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let lines = lesson_lines(knowledge, scope).await?;
    if lines.is_empty() {
        let message = format!("the scope `{scope}` has no proven or pinned lesson");
        return Err(UserError::new(&codes::SIGNAL_NOT_FOUND, message).into());
    }
    let name = skill_name(scope);
    let text = format!(
        "---\nname: {name}\ndescription: Lessons from the outcomes of `{scope}` tasks. Use it before you start such a task.\n\
         metadata:\n{GENERATOR_MARKER}\n---\n\n# Lessons for `{scope}`\n\nEach gain is the estimated change in score, from 0 to 1.\n\n{}",
        lines.concat()
    );
    let folder = out.join(&name);
    let unwritable = |problem: &dyn std::fmt::Display| {
        UserError::new(
            &codes::DATA_NOT_WRITABLE,
            format!(
                "cannot write the skill `{name}` in `{}`: {problem}",
                out.display()
            ),
        )
    };
    let file = folder.join("SKILL.md");
    if std::fs::read(&file).is_ok_and(|old| !String::from_utf8_lossy(&old).contains(GENERATOR_MARKER)) {
        let message = format!(
            "`{}` exists and is not an export: choose another `--out`",
            file.display()
        );
        return Err(UserError::new(&codes::USAGE, message).into());
    }
    std::fs::create_dir_all(&folder).map_err(|error| unwritable(&error))?;
    write_file::write_whole(&file, text.as_bytes()).await?;
    if console.is_json() {
        console.document(&json!({ "lessons": lines.len(), "file": file.to_string_lossy() }))?;
    } else {
        console.line(format!(
            "{} in {}",
            display::count_with_noun(lines.len() as u64, "lesson"),
            file.display()
        ))?;
    }
    Ok(0)
}

/// Returns a line for each active lesson, pinned ones first. Of near duplicates, only the best is included.
async fn lesson_lines(knowledge: &dyn KnowledgeReads, scope: &ScopePath) -> Result<Vec<String>, UserError> {
    let filter = SignalFilter {
        state: Some(SignalState::Active),
        scope: Some(scope.clone()),
        limit: Some(10_000),
        ..SignalFilter::default()
    };
    let mut rows = knowledge.signals(filter).await?;
    rows.sort_by_key(|row| !row.pinned);
    let mut lines = Vec::new();
    let mut covered = BTreeSet::new();
    for row in &rows {
        if let SignalBody::Text { text } = &row.body
            && lines.len() < LESSONS_MAX
            && !covered.contains(&row.signal)
        {
            covered.extend(knowledge.signal(row.signal).await?.life.aliases);
            lines.push(format_lesson(row, text, scope));
        }
    }
    Ok(lines)
}

fn format_lesson(row: &SignalRow, text: &str, scope: &ScopePath) -> String {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let narrower = (row.scope != *scope).then(|| format!(", for `{}`", row.scope));
    let evidence = if row.pinned {
        "pinned".to_owned()
    } else {
        format!("gain {} in {:.0} runs", format_gain(row.gain.mean), row.runs)
    };
    format!(
        "- {}{}: {text} ({evidence})\n",
        row.polarity.as_str(),
        narrower.unwrap_or_default()
    )
}

/// Returns a valid skill name: lowercase letters and digits, separated by single hyphens.
fn skill_name(scope: &ScopePath) -> String {
    let words = scope.as_str().split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).chain(["lessons"]).collect();
    let mut name = words.join("-");
    name.truncate(NAME_BYTES_MAX);
    name.trim_end_matches('-').to_owned()
}
