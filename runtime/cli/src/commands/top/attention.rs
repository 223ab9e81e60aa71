//! Collects the items that need a person's attention: calls to approve or resolve; jobs that wait for an
//! answer, are stuck or will not resume by themselves; and problems that `anthill doctor` finds in the
//! daemon.

use std::collections::BTreeMap;

use anthill_contracts::id::{JobId, TenantId};
use anthill_contracts::job::call::CallState;
use anthill_contracts::job::explanation::{JobExplanation, Reason, ReasonKind};
use anthill_contracts::job::task::ReasonCode;
use anthill_contracts::ports::calls::CallView;
use anthill_contracts::ports::services::JobView;
use anthill_contracts::ports::store::JobRow;
use serde::Serialize;

use super::poll::{CALLS_LISTED_MAX, PollResponse};
use crate::commands::doctor::{DoctorCheck, DoctorVerdict};
use crate::invocation::CliInvocation;
use crate::view::summary::resume_command;
use crate::view::{self, escape};
use crate::{display, ledger};

/// The maximum length of the preview of a call's arguments.
const ARGUMENTS_CHARS_MAX: usize = 60;

/// An item that needs a person's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct AttentionItem {
    /// The subject, such as the name of a job or of a doctor's check.
    pub(super) about: String,
    /// The problem and its remedy.
    pub(super) text: String,
    /// The affected job, if any. If several jobs have the same cause, the newest one.
    pub(super) job_id: Option<JobId>,
}

impl AttentionItem {
    fn from_check(check: &DoctorCheck) -> Self {
        Self {
            about: check.name.clone(),
            text: check.detail.clone(),
            job_id: None,
        }
    }

    /// Returns an item for each call in `state`. If the listing may be truncated, adds an item that suggests the
    /// command `list` to see the rest.
    fn from_calls(calls: &[CallView], state: CallState, list: &str, call: &CliInvocation) -> Vec<Self> {
        let words = view::call::state_label(state);
        let need = |view: &CallView| {
            let arguments = escape::preview(&view.arguments, ARGUMENTS_CHARS_MAX);
            let show = view::call::show_command(&view.row, call);
            Self {
                about: view.row.tool.clone(),
                text: format!("{words}: {arguments}; next: `{show}`"),
                job_id: Some(view.row.job_id),
            }
        };
        let mut needs: Vec<Self> = calls
            .iter()
            .filter(|view| view.row.state == state)
            .map(need)
            .collect();
        if needs.len() >= CALLS_LISTED_MAX {
            needs.push(Self {
                about: format!("calls {words}"),
                text: format!(
                    "only the first {CALLS_LISTED_MAX} are shown; next: `{}`",
                    call.command(list)
                ),
                job_id: None,
            });
        }
        needs
    }

    /// Returns a single item for a paused job and for `more` other jobs that are paused for the same cause.
    fn from_paused_jobs(job: &JobView, more: u64, call: &CliInvocation) -> Self {
        let row = &job.row;
        let reason = row.reason.map(|reason| reason.to_string());
        let what = row.detail.clone().or(reason);
        let what = what.unwrap_or_else(|| row.status.to_string());
        // `job show` prints the command that answers the job's question.
        let next = resume_command(row, call);
        let next = next.unwrap_or_else(|| call.command(&format!("job show {}", row.job_id)));
        let (about, text) = if more == 0 {
            (qualified_name(row), format!("{what}; next: `{next}`"))
        } else {
            let list = call.command("job list --state paused");
            let rest = match row.provider.as_deref() {
                Some(name) => format!("for all `{}`", call.command(&format!("resume provider:{name}"))),
                None => format!("for each `{}`", next.replace(&row.job_id.to_string(), "JOB")),
            };
            (
                format!(
                    "{} and {}",
                    qualified_name(row),
                    display::count_with_noun(more, "more job")
                ),
                format!("{what}; next: `{list}`, and {rest}"),
            )
        };
        Self {
            about,
            text,
            job_id: Some(row.job_id),
        }
    }

    /// Returns an item for a running job if it is stuck or no process is working on it.
    fn from_stalled_job(job: &JobView, why: &JobExplanation, call: &CliInvocation) -> Option<Self> {
        let needs_person = |reason: &&Reason| {
            matches!(
                reason.kind,
                ReasonKind::Broken | ReasonKind::Left | ReasonKind::Silent
            )
        };
        let reason = why.reasons.iter().find(needs_person)?;
        Some(Self {
            about: qualified_name(&job.row),
            text: format_reason(reason, call),
            job_id: Some(job.row.job_id),
        })
    }
}

/// Returns all items in order of urgency: failed checks, calls, questions, other paused jobs, stalled jobs and
/// warnings.
pub(super) fn attention_items(answers: &PollResponse, call: &CliInvocation) -> Vec<AttentionItem> {
    let checks = answers.report.checks(call, answers.polled_at);
    let found = |verdict: DoctorVerdict| {
        let checks = checks.iter().filter(move |check| check.verdict == verdict);
        checks.map(AttentionItem::from_check)
    };
    let asks = |job: &&JobView| job.row.reason == Some(ReasonCode::Unanswered);
    let lists = [
        (CallState::InDoubt, "effect list --state in_doubt"),
        (CallState::Waiting, "approval list"),
    ];
    let calls = lists.map(|(state, list)| AttentionItem::from_calls(&answers.calls, state, list, call));
    // A job that waits only for its calls is already covered by their items.
    let is_listed = |job: &JobView| ledger::waits_for_person(job.row.reason) && !answers.calls.is_empty();
    let waiting = answers
        .paused
        .iter()
        .filter(|job| waits_for_person(job) && !is_listed(job));
    let (asking, stopped): (Vec<&JobView>, Vec<&JobView>) = waiting.partition(asks);
    let paused = group_by_cause(asking.into_iter().chain(stopped));
    let paused = paused
        .into_iter()
        .map(|(job, more)| AttentionItem::from_paused_jobs(job, more, call));
    let still = answers
        .stalled
        .iter()
        .filter_map(|(job, why)| AttentionItem::from_stalled_job(job, why, call));
    found(DoctorVerdict::Failure)
        .chain(calls.into_iter().flatten())
        .chain(paused)
        .chain(still)
        .chain(found(DoctorVerdict::Warning))
        .collect()
}

/// Whether a paused job needs attention: it waits for a person, or no daemon will resume it automatically. False for a
/// job under an operator's hold, because the hold is reported once instead of for each job.
fn waits_for_person(job: &JobView) -> bool {
    match job.row.reason {
        // These need a person even if they have a deadline, because after the deadline the job continues
        // without an answer.
        Some(ReasonCode::Unanswered | ReasonCode::AwaitingApproval | ReasonCode::EffectInDoubt) => true,
        Some(ReasonCode::Held) => job.row.obstacle.as_ref().is_some_and(|met| met.needs_person()),
        _ => !job.is_led && job.row.until.is_none(),
    }
}

/// Groups jobs by their cause. Returns the first job of each group and the number of others.
fn group_by_cause<'a>(jobs: impl Iterator<Item = &'a JobView>) -> Vec<(&'a JobView, u64)> {
    let mut joined = Vec::<(&JobView, u64)>::new();
    let mut places = BTreeMap::new();
    for job in jobs {
        let place = cause_key(&job.row).map(|cause| *places.entry(cause).or_insert(joined.len()));
        match place.and_then(|place| joined.get_mut(place)) {
            Some((_, more)) => *more += 1,
            None => joined.push((job, 0)),
        }
    }
    joined
}

/// Returns a key for grouping jobs by cause: the error code and the first name in the error's detail, such as
/// a provider or a tenant.
fn cause_key(row: &JobRow) -> Option<(&'static str, &str)> {
    let is_common = matches!(row.reason, Some(ReasonCode::ModelError | ReasonCode::Held));
    let code = row.code().filter(|_| is_common)?;
    let detail = row.detail.as_deref().unwrap_or_default();
    Some((code.id, detail.split('`').nth(1).unwrap_or(detail)))
}

/// Returns a job's name, with its tenant unless that is the default one. Jobs of different tenants may share a name.
pub(super) fn qualified_name(row: &JobRow) -> String {
    if row.tenant == TenantId::default() {
        row.name.clone()
    } else {
        format!("{} of {}", row.name, row.tenant)
    }
}

/// Formats why a job is blocked, with the start and end times and the remedy. Suggested commands are adapted to the
/// current invocation.
pub(super) fn format_reason(reason: &Reason, call: &CliInvocation) -> String {
    let since = reason
        .since
        .map(|since| format!(", since {}", display::timestamp(since)));
    let until = reason
        .until
        .map(|until| format!(", until {}", display::timestamp(until)));
    let remedy = reason.remedy.as_ref().map(|remedy| format!("; {remedy}"));
    let more = [since, until, remedy].into_iter().flatten().collect::<String>();
    call.text(&format!("{}{more}", reason.text))
}
