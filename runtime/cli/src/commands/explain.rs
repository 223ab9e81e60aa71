//! `anthill explain`: prints the documentation of an error code, alert, reason code or topic.

use anthill_bundle::parse_file::nearest;
use anthill_contracts::alerts::{self, Alert};
use anthill_contracts::codes::{self, Code};
use anthill_contracts::fault::UserError;
use anthill_contracts::job::budget::Dimension;
use anthill_contracts::job::task::ReasonCode;
use serde_json::json;

use crate::console::{CommandFailure, Console};
use crate::tables;

/// The topics that are not codes, each with its page.
const PAGES: [(&str, &str); 2] = [
    ("protocol", include_str!("../../pages/protocol.md")),
    ("score", include_str!("../../pages/score.md")),
];

/// Explains one code, or lists all of them.
pub(super) fn explain(code: Option<&str>, console: &mut Console) -> Result<u8, CommandFailure> {
    match code {
        Some(text) => explain_one(text, console)?,
        None if console.is_json() => {
            let errors: Vec<_> = codes::ALL.iter().copied().map(error_entry).collect();
            let reasons: Vec<_> = reason_codes().map(reason_entry).collect();
            let alerts: Vec<_> = alerts::ALL.iter().map(alert_entry).collect();
            console.document(&json!({ "errors": errors, "reasons": reasons, "alerts": alerts }))?;
        }
        None => list(console)?,
    }
    Ok(0)
}

fn explain_one(text: &str, console: &mut Console) -> Result<(), CommandFailure> {
    if let Some((_, page)) = PAGES.iter().find(|(name, _)| *name == text) {
        return if console.is_json() {
            console.document(&json!({ "page": page }))
        } else {
            console.line(page.trim_end())
        };
    }
    if let Some(code) = codes::find(text) {
        return if console.is_json() {
            console.document(&error_entry(code))
        } else {
            console.line(code.page.trim_end())
        };
    }
    if let Some(alert) = alerts::find(text) {
        return if console.is_json() {
            console.document(&alert_entry(alert))
        } else {
            console.line(alert.page.trim_end())
        };
    }
    if let Ok(reason) = text.to_ascii_lowercase().parse::<ReasonCode>() {
        return if console.is_json() {
            console.document(&reason_entry(reason))
        } else {
            console.line(format!("# {reason}\n\n{}", meaning(reason)))
        };
    }
    Err(unknown_code_error(text).into())
}

fn unknown_code_error(text: &str) -> UserError {
    let upper = text.to_ascii_uppercase();
    let names: Vec<String> = reason_codes().map(|reason| reason.to_string()).collect();
    let known = codes::ALL
        .iter()
        .map(|code| code.id)
        .filter(|_| upper.starts_with("AH"));
    let nearest = nearest(&upper, known)
        .or_else(|| nearest(&text.to_ascii_lowercase(), names.iter().map(String::as_str)))
        .or_else(|| nearest(text, alerts::ALL.iter().map(|alert| alert.name)));
    let hint = nearest.map_or_else(String::new, |name| format!("; did you mean `{name}`?"));
    UserError::new(&codes::CODE_UNKNOWN, format!("unknown code `{text}`{hint}"))
}

fn list(console: &mut Console) -> Result<(), CommandFailure> {
    let mut errors = tables::table(["CODE", "EXIT", "ERROR"]);
    for code in codes::ALL {
        errors.add_row([code.id.to_owned(), code.exit.to_string(), code.title.to_owned()]);
    }
    console.line(tables::render(&errors))?;
    console.line("")?;
    let mut table = tables::table(["REASON", "MEANING"]);
    for reason in reason_codes() {
        table.add_row([reason.to_string(), meaning(reason)]);
    }
    console.line(tables::render(&table))?;
    console.line("")?;
    let mut table = tables::table(["ALERT", "MEANING"]);
    for alert in alerts::ALL {
        table.add_row([alert.name, alert.title()]);
    }
    console.line(tables::render(&table))?;
    console.line("\nFor details, run: anthill explain CODE")
}

fn reason_codes() -> impl Iterator<Item = ReasonCode> {
    let budget = Dimension::ALL.into_iter().map(ReasonCode::BudgetExhausted);
    ReasonCode::PLAIN.iter().copied().chain(budget)
}

fn error_entry(code: &Code) -> serde_json::Value {
    json!({
        "code": code.id,
        "title": code.title,
        "remedy": code.remedy,
        "exit": code.exit,
        "page": code.page,
    })
}

fn alert_entry(alert: &Alert) -> serde_json::Value {
    json!({ "alert": alert.name, "title": alert.title(), "page": alert.page })
}

fn reason_entry(reason: ReasonCode) -> serde_json::Value {
    json!({ "reason": reason, "meaning": meaning(reason) })
}

/// Returns a reason code's meaning and remedy. There is no wildcard arm, so that every new code must be explained.
#[expect(clippy::too_many_lines, reason = "one arm per reason code")]
fn meaning(reason: ReasonCode) -> String {
    let text = match reason {
        ReasonCode::BudgetExhausted(dimension) => {
            return format!(
                "The {dimension} budget is exhausted; resume with `anthill job resume JOB --budget {dimension}=LIMIT`. If a task's detail names a separate limit, raise that limit instead."
            );
        }
        ReasonCode::PolicyDenied => "Denied by policy; request less, or have the policy changed.",
        ReasonCode::ContractViolation => {
            "A response did not match the output contract, and the model could not fix it."
        }
        ReasonCode::CriticRejected => {
            "The critic rejected the work in every round, and no larger model was left to escalate to; see the reviews with `anthill artifact list JOB`."
        }
        ReasonCode::QuoteNotFound => "A quotation was not found at the cited position in its source.",
        ReasonCode::ClaimUncited => "A claim has no citation.",
        ReasonCode::TooLong => "A text is longer than `output` in the job file allows.",
        ReasonCode::OpinionRejected => "A reviewing model rejected the work.",
        ReasonCode::DependencyFailed => {
            "A task that this task depends on did not succeed; see that task's reason."
        }
        ReasonCode::ModelError => {
            "The model provider rejected the request or failed permanently; the task's detail has the provider's error."
        }
        ReasonCode::Poison => {
            "The same input repeatedly crashed its worker, or the same job repeatedly crashed the daemon; retry a failed task with `anthill job invalidate`, and a paused job with `anthill job resume JOB`."
        }
        ReasonCode::Cancelled => "The job was cancelled with `anthill job cancel`.",
        ReasonCode::Interrupted => "The process was interrupted; resume with `anthill job resume JOB`.",
        ReasonCode::InputChanged => {
            "An input file was removed or changed after the job listed it, and was skipped; make sure the files no longer change, then resume or rerun the job."
        }
        ReasonCode::RowsFailed => "Rows of a table have failed; `anthill job resume JOB` retries them.",
        ReasonCode::DocumentsUnread => {
            "Some documents could not be read, so the result is based on the rest; `anthill job resume JOB` retries only those documents."
        }
        ReasonCode::WriterFailed => {
            "The writer failed, so the result lists the verified findings; `anthill job resume JOB` retries the writer."
        }
        ReasonCode::InputUnreadable => {
            "Permission to read an input file was denied; change its permissions and resume the job."
        }
        ReasonCode::DescriptorsExhausted => {
            "The process has too many open files; raise the limit with `ulimit -n` and resume the job."
        }
        ReasonCode::ProgramFailed => {
            "The role's program exited without a result or violated the protocol; test it with `anthill role try`."
        }
        ReasonCode::SecretMissing => {
            "A secret that a program or tool needs is missing; set the variable or create the file named in the detail, then resume with `anthill job resume JOB`."
        }
        ReasonCode::CheckRejected => "One of the role's check programs rejected the work.",
        ReasonCode::Invalidated => {
            "A user marked the work as wrong with `anthill job invalidate`, so it is redone."
        }
        ReasonCode::Stalled => {
            "The agent repeated the same calls or the same rejected response, was silent for too long, or reached its model's step limit; the task's detail says which."
        }
        ReasonCode::MergeConflict => {
            "A proposal conflicts with changes made since its base version; it is redone on the latest version, within the role's round limit."
        }
        ReasonCode::ProposalStale => {
            "A proposal is too many versions behind, or its artifact was rewritten in the meantime; it is redone on the latest version, within the role's round limit."
        }
        ReasonCode::Held => {
            "The work is paused by an operator or a budget; `anthill job why JOB` shows how to resume it."
        }
        ReasonCode::Unanswered => {
            "The task is waiting for human input; `anthill job show JOB` shows how to answer."
        }
        ReasonCode::AwaitingApproval => {
            "A tool call is waiting for approval; review it with `anthill approval list`."
        }
        ReasonCode::EffectInDoubt => {
            "A write may or may not have taken effect; check the other system, then record the outcome with `anthill effect resolve ID`."
        }
        ReasonCode::IrreversibleEffect => {
            "The task made an irreversible write, so it is not retried automatically; review `anthill effect list --job JOB`, then retry with `anthill job invalidate`."
        }
        ReasonCode::Diverged => {
            "A restarted program or worker did not ask again for a write that was made or approved; restore the code that asked for it and run `anthill job resume JOB`, or else `anthill job cancel JOB`."
        }
        ReasonCode::PlanInvalid => "No plan passed validation; see why with `anthill job events JOB`.",
        ReasonCode::Defect => "An internal error occurred in the runtime; report the bug with the log.",
        ReasonCode::KnownBad => {
            "A learned guard blocked a tool call; inspect it with `anthill knowledge show SIGNAL`."
        }
        ReasonCode::PromptTooLong => {
            "The prompt exceeds the model's context window; use a model with a longer context, or a smaller `work.chunk_bytes`."
        }
        ReasonCode::AnswerCut => {
            "The model's response was truncated at a token limit; the task's detail names the limit."
        }
        ReasonCode::AnswerRefused => {
            "The model refused to respond, or a content filter blocked the response; the request is not retried."
        }
    };
    text.to_owned()
}
