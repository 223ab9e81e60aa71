//! Exports and imports lessons as a TOML file that people can edit and review.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anthill_contracts::codes;
use anthill_contracts::fault::UserError;
use anthill_contracts::id::{ScopePath, SignalId, TenantId};
use anthill_contracts::knowledge::report::{SignalContribution, SignalFilter};
use anthill_contracts::knowledge::signal::{
    EDIT_SOURCE, IMPORT_SOURCE, Polarity, Proposal, SignalBody, SignalState, Trigger, Visibility,
};
use anthill_contracts::ports::services::KnowledgeReads;
use anthill_signals::choice::sanitize::parse_right_answer;
use anthill_signals::facts::codec::{SNAPSHOT_MAGIC, decode_snapshot};
use anthill_signals::facts::fact::Fact;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{SNAPSHOT_LIMITS, open_reader, with_knowledge_control};
use crate::console::{CommandFailure, Console};
use crate::context::CommandContext;
use crate::read_file;
use crate::{display, write_file};

const PAGE_ROWS: u32 = 100_000;

const HEADER: &str = "# Edit or add lessons, then run `anthill knowledge import` on this file.
# An edited lesson replaces the one with its `id`. Deleting an entry revokes nothing.

";

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LessonFile {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lesson: Vec<LessonFileEntry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LessonFileEntry {
    id: Option<SignalId>,
    scope: ScopePath,
    r#do: Option<String>,
    avoid: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    require: BTreeMap<String, String>,
}

/// Whether a file has the extension `.toml` and does not contain a binary export.
pub(super) fn is_text_export(file: &Path) -> bool {
    file.extension()
        .is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
        && !read_file::bytes(file, SNAPSHOT_LIMITS).is_ok_and(|bytes| bytes.starts_with(SNAPSHOT_MAGIC))
}

/// Writes the lessons that are in use, in a stable order. Lessons that store the correct answer to a specific
/// task are omitted, because the file does not include those tasks.
pub(super) async fn export(
    setting: &CommandContext,
    file: &Path,
    tenant: Option<TenantId>,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let knowledge = open_reader(setting, tenant).await?;
    let mut in_use = existing_lessons(&*knowledge).await?;
    in_use.retain(|_, known| known.is_in_use);
    let answers = in_use
        .extract_if(.., |_, known| parse_right_answer(&known.text).is_some())
        .count();
    if answers > 0 {
        let answers = display::count_with_noun(answers as u64, "right answer");
        crate::notices::notice(&format!(
            "left out {answers}: only a binary export has their tasks"
        ));
    }
    let facts = decode_snapshot(&knowledge.export(Vec::new()).await?)
        .map_err(|error| UserError::new(&codes::ANSWER_UNKNOWN, error))?;
    let mut entries = BTreeMap::new();
    for fact in facts {
        if let Fact::Signal { signal, .. } = fact
            && let Some(ExistingLesson { text, .. }) = in_use.remove(&signal.id)
        {
            let is_advice = signal.polarity == Polarity::Do;
            let entry = LessonFileEntry {
                id: Some(signal.id),
                scope: signal.scope.clone(),
                r#do: is_advice.then(|| text.clone()),
                avoid: (!is_advice).then_some(text),
                require: signal.trigger.require.clone(),
            };
            entries.insert((entry.scope.clone(), signal.created, signal.id), entry);
        }
    }
    let count = entries.len() as u64;
    let lesson = entries.into_values().collect();
    let text =
        toml::to_string(&LessonFile { lesson }).map_err(|error| UserError::new(&codes::DEFECT, error))?;
    write_file::write_whole(file, [HEADER, &text].concat().as_bytes()).await?;
    if console.is_json() {
        console.document(&json!({ "lessons": count }))?;
    } else {
        console.line(format!(
            "{} in {}",
            display::count_with_noun(count, "lesson"),
            file.display()
        ))?;
    }
    Ok(0)
}

/// Imports the new and edited lessons of a file. A rejected lesson does not stop the others.
pub(super) async fn import(
    setting: &CommandContext,
    file: &Path,
    console: &mut Console,
) -> Result<u8, CommandFailure> {
    let invalid = |problem: &dyn std::fmt::Display| {
        UserError::new(&codes::SIGNAL_REFUSED, format!("{}: {problem}", file.display()))
    };
    let text = read_file::text(file, SNAPSHOT_LIMITS.bytes_max)
        .map_err(|error| error.to_user_error(file, &codes::SNAPSHOT_INVALID))?;
    let entries = toml::from_str::<LessonFile>(&text)
        .map_err(|error| invalid(&error))?
        .lesson;
    let known = match open_reader(setting, None).await {
        Ok(knowledge) => existing_lessons(&*knowledge).await?,
        Err(CommandFailure::UserError(problem)) if problem.code == &codes::DATA_MISSING => BTreeMap::new(),
        Err(failure) => return Err(failure),
    };
    let mut contributions = Vec::new();
    for (number, entry) in (1..).zip(entries) {
        let contribution = entry.into_contribution(&known);
        contributions.push(contribution.map_err(|problem| invalid(&format!("lesson {number} {problem}")))?);
    }
    let mut counts = BTreeMap::from(["new", "edited", "unchanged", "unused"].map(|outcome| (outcome, 0_u64)));
    let mut warnings = BTreeSet::new();
    let mut problems = Vec::new();
    with_knowledge_control(setting, None, async |knowledge| {
        for (number, contribution) in (1..).zip(contributions) {
            let is_edit = !contribution.proposal.parents.is_empty();
            match knowledge.contribute(contribution).await {
                Ok(taken) => {
                    let outcome = match (taken.is_revoked, taken.is_new) {
                        (true, _) => "unused",
                        (_, false) => "unchanged",
                        _ if is_edit => "edited",
                        _ => "new",
                    };
                    *counts.entry(outcome).or_default() += 1;
                    warnings.extend(taken.warning);
                }
                Err(problem) if problem.code == &codes::SIGNAL_REFUSED => {
                    problems.push(format!("lesson {number}: {}", problem.message));
                }
                Err(problem) => return Err(problem),
            }
        }
        Ok(())
    })
    .await?;
    for warning in warnings {
        crate::notices::notice(&format!("warning: {warning}"));
    }
    if console.is_json() {
        console.document(&counts)?;
    } else {
        let [new, edited, unchanged, unused] =
            ["new", "edited", "unchanged", "unused"].map(|outcome| counts[outcome]);
        console.line(format!(
            "{new} new, {edited} edited, {unchanged} unchanged, {unused} revoked or replaced here"
        ))?;
    }
    if problems.is_empty() {
        Ok(0)
    } else {
        Err(invalid(&problems.join("; ")).into())
    }
}

impl LessonFileEntry {
    fn into_contribution(
        self,
        known: &BTreeMap<SignalId, ExistingLesson>,
    ) -> Result<SignalContribution, &'static str> {
        let (polarity, text) = match (self.r#do, self.avoid) {
            (Some(text), None) => (Polarity::Do, text),
            (None, Some(text)) => (Polarity::Avoid, text),
            _ => return Err("needs exactly one of `do` and `avoid`"),
        };
        let text = text.replace("\r\n", "\n");
        let is_edited =
            |old: &ExistingLesson| (&*old.text, old.polarity, &old.scope) != (&*text, polarity, &self.scope);
        let replaced = self.id.filter(|id| known.get(id).is_some_and(is_edited));
        Ok(SignalContribution {
            scope: self.scope,
            proposal: Proposal {
                polarity,
                body: SignalBody::Text { text },
                trigger: Trigger {
                    require: self.require,
                    terms: Vec::new(),
                },
                parents: Vec::from_iter(replaced),
                source: replaced.map_or(IMPORT_SOURCE, |_| EDIT_SOURCE).to_owned(),
            },
            share: Visibility::Tenant,
        })
    }
}

/// A lesson that is already in the knowledge base.
struct ExistingLesson {
    text: String,
    polarity: Polarity,
    scope: ScopePath,
    is_in_use: bool,
}

async fn existing_lessons(
    knowledge: &dyn KnowledgeReads,
) -> Result<BTreeMap<SignalId, ExistingLesson>, UserError> {
    let mut lessons = BTreeMap::new();
    for from in (0..).step_by(PAGE_ROWS as usize) {
        let filter = SignalFilter {
            limit: Some(PAGE_ROWS),
            from: Some(from),
            ..SignalFilter::default()
        };
        let rows = knowledge.signals(filter).await?;
        let is_last = rows.len() < PAGE_ROWS as usize;
        for row in rows {
            if let SignalBody::Text { text } = row.body {
                let is_in_use = matches!(row.state, SignalState::Active | SignalState::Probation);
                lessons.insert(
                    row.signal,
                    ExistingLesson {
                        text,
                        polarity: row.polarity,
                        scope: row.scope,
                        is_in_use,
                    },
                );
            }
        }
        if is_last {
            break;
        }
    }
    Ok(lessons)
}
