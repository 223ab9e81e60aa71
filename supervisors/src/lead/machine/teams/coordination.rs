//! Coordination primitives: the outcomes of locks, leader elections, barriers, votes and subscriptions, as pure
//! functions of the journal and the time.

use std::collections::BTreeMap;

use anthill_actors::blackboard::edits::ArtifactText;
use anthill_actors::worker::describe_verification;
use anthill_bundle::roles::Roles;
use anthill_contracts::id::TaskId;
use anthill_contracts::job::plan::NodeKind;
use anthill_contracts::job::state::{Ballots, JobState};
use anthill_contracts::job::task::TaskStatus;
use anthill_contracts::job::wait::{Wait, WaitOutcome, WaitRequest};
use anthill_contracts::ports::clock::Timestamp;
use serde_json::{Value, json};

use crate::lead::machine::mutants::LeadMutants;
use crate::lead::machine::plan::parts::producer_task;

fn granted_outcome(result: &Value, held_until: Option<Timestamp>) -> WaitOutcome {
    WaitOutcome {
        is_granted: true,
        text: result.to_string(),
        held_until,
        ..WaitOutcome::default()
    }
}

fn denied_outcome(text: String) -> WaitOutcome {
    WaitOutcome {
        text,
        ..WaitOutcome::default()
    }
}

/// Returns the outcome of a waiting call, or `None` if it must keep waiting.
pub(crate) fn wait_outcome(
    job: &JobState,
    roles: &Roles,
    wait: &Wait,
    now: Timestamp,
    planted: LeadMutants,
) -> Option<WaitOutcome> {
    let grant = job
        .waits
        .grant(&wait.wanted)
        .filter(|grant| grant.is_held(&job.tasks, now) && !planted.shares_locks);
    let other = grant.filter(|grant| grant.task_id != wait.task_id);
    let token = job.waits.next_token(wait, &job.tasks);
    let after = |hold_ms: &u64| Some(Timestamp(now.0.saturating_add(*hold_ms)));
    let timed_out = |what: &dyn Fn() -> String| {
        wait.until
            .filter(|until| *until <= now)
            .map(|_| denied_outcome(format!("timed out: {}", what())))
    };
    match (&wait.wanted, other) {
        (WaitRequest::Lock { hold_ms, .. }, None) => Some(granted_outcome(
            &json!({ "locked": true, "token": token }),
            after(hold_ms),
        )),
        (WaitRequest::Lock { .. }, Some(other)) => {
            timed_out(&|| format!("`{}` holds the lock", display_name(job, other.task_id)))
        }
        (WaitRequest::Unlock { .. }, None) if grant.is_some() => {
            Some(granted_outcome(&json!({ "locked": false }), Some(Timestamp(0))))
        }
        (WaitRequest::Unlock { .. }, _) => Some(denied_outcome(
            "you do not hold the lock; it may have expired".to_owned(),
        )),
        (WaitRequest::Leader { hold_ms, .. }, None) => Some(granted_outcome(
            &json!({ "is_leader": true, "leader": display_name(job, wait.task_id), "token": token }),
            after(hold_ms),
        )),
        (WaitRequest::Leader { .. }, Some(other)) => Some(granted_outcome(
            &json!({ "is_leader": false, "leader": display_name(job, other.task_id), "token": other.token }),
            None,
        )),
        (WaitRequest::Barrier { parties, .. }, _) => {
            timed_out(&|| format!("fewer than {parties} agents have reached the barrier"))
        }
        (WaitRequest::Vote { name, .. }, _) => {
            let ballots = job.waits.ballots(name)?;
            tally_votes(ballots).or_else(|| {
                timed_out(&|| {
                    format!(
                        "only {} of {} agents have voted",
                        ballots.cast.len(),
                        ballots.voters
                    )
                })
            })
        }
        (WaitRequest::Version { of, after }, _) => newer_version(job, roles, *of, *after)
            .or_else(|| timed_out(&|| "there is no newer version yet".to_owned())),
        (WaitRequest::Artifact { name, after, offset }, _) => match shared_artifact(job, name) {
            artifact if artifact.version > *after => Some(WaitOutcome {
                is_granted: true,
                text: artifact.page(*offset),
                ..WaitOutcome::default()
            }),
            artifact => timed_out(&|| format!("`{name}` is still at version {}", artifact.version)),
        },
        (WaitRequest::Subtask { .. } | WaitRequest::Parent(_) | WaitRequest::EarlierChange { .. }, _) => None,
    }
}

/// Returns the outcomes for the tasks that pass a barrier together. `tasks` must be in arrival order.
pub(crate) fn pass_barrier(tasks: Vec<TaskId>) -> impl Iterator<Item = (TaskId, WaitOutcome)> {
    (1_u32..).zip(tasks).map(|(arrival, task_id)| {
        (
            task_id,
            granted_outcome(&json!({ "passed": true, "arrival": arrival }), None),
        )
    })
}

/// Returns the result of a vote once further ballots cannot change it.
fn tally_votes(ballots: &Ballots) -> Option<WaitOutcome> {
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for choice in ballots.cast.values() {
        *votes.entry(choice).or_default() += 1;
    }
    let electorate = ballots.voters as usize;
    let most = *votes.values().max()?;
    let best: Vec<&str> = votes
        .iter()
        .filter(|(_, count)| **count == most)
        .map(|(choice, _)| *choice)
        .collect();
    let winner = best.first().filter(|_| best.len() == 1);
    (most > electorate / 2 || ballots.cast.len() >= electorate)
        .then(|| granted_outcome(&json!({ "winner": winner, "votes": votes }), None))
}

/// Returns a task's newest version if it is later than `after`, or a denial if there will never be one.
fn newer_version(job: &JobState, roles: &Roles, of: TaskId, after: u32) -> Option<WaitOutcome> {
    let task = job.tasks.get(&of)?;
    let name = display_name(job, of);
    let posted = task
        .versions
        .last()
        .map(|version| (version.version, version.body));
    if let Some((number, body)) = posted
        .or_else(|| Some((1, task.output?)))
        .filter(|(number, _)| *number > after)
    {
        let maker = producer_task(job, of);
        let role = job
            .node_of(maker)
            .and_then(|(_, node)| roles.get(node.role.as_ref()?));
        let standing = describe_verification(
            role.map(|role| &*role.spec),
            job.tasks[&maker]
                .reviews
                .iter()
                .rfind(|review| maker != of || review.version == number),
        );
        let text = format!("Version {number} of `{name}` ({standing}):");
        return Some(WaitOutcome {
            is_granted: true,
            text,
            body: Some(body),
            ..WaitOutcome::default()
        });
    }
    let may_change = task.status == TaskStatus::Succeeded
        && roles.bundle().roles.values().any(|role| role.changes_artifacts());
    (task.status.is_terminal() && !may_change)
        .then(|| denied_outcome(format!("`{name}` has ended, and has no newer version")))
}

/// Resolves the task that a subscription refers to. Inside a subplan, that subplan's own nodes take precedence.
pub(crate) fn subscription_target(
    job: &JobState,
    by: TaskId,
    name: &str,
    item: Option<&str>,
) -> Result<TaskId, String> {
    let around = job
        .plan
        .iter()
        .zip(job.node_of(by))
        .flat_map(|(plan, (_, node))| plan.subplans_around(node));
    let mut names = around
        .map(|subplan| format!("{}-{name}", subplan.id))
        .chain([name.to_owned()]);
    let index = names
        .find_map(|name| job.node_index(&name))
        .ok_or_else(|| format!("the plan has no node `{name}`"))?;
    let is_map = job
        .plan
        .as_ref()
        .is_some_and(|plan| plan.nodes[index].kind == NodeKind::Map);
    let has_label = |task_id: &&TaskId| {
        !is_map || job.tasks[*task_id].item.as_ref().map(|item| item.label.as_str()) == item
    };
    let found = job.nodes[index].tasks.iter().find(has_label);
    found
        .copied()
        .ok_or_else(|| format!("`{name}` is a map: set `item` to one of the items that it has listed"))
}

/// Returns a task's name as shown to agents.
fn display_name(job: &JobState, task_id: TaskId) -> String {
    let node = job.node_of(task_id).map_or("", |(_, node)| &node.id);
    let item = job.tasks.get(&task_id).and_then(|task| task.item.as_ref());
    item.map_or_else(|| node.to_owned(), |item| format!("{node}: {}", item.name()))
}

/// Returns the waiting calls that have no outcome yet, including queued delegations.
pub(crate) fn open_waits(job: &JobState) -> impl Iterator<Item = &Wait> {
    job.waits
        .open(&job.tasks)
        .into_iter()
        .chain(job.waits.queued(&job.tasks))
}

/// Returns the open waits that can still time out.
pub(crate) fn timed_waits(job: &JobState) -> impl Iterator<Item = &Wait> {
    open_waits(job)
        .filter(|wait| wait.until.is_some())
        .filter(|wait| {
            let subtask = wait.subtask().and_then(|name| job.node_index(name));
            subtask.is_none_or(|index| !job.nodes[index].is_complete())
        })
}

/// Returns the earliest time at which a waiting call ends by itself, either because its deadline passes or because the lock
/// that it wants expires.
pub(crate) fn next_deadline(job: &JobState) -> Option<Timestamp> {
    // A subtask with a write in doubt outlives its deadline until a person resolves the write.
    let has_doubt = job.calls.counts().in_doubt > 0;
    timed_waits(job)
        .filter(|wait| !(has_doubt && wait.subtask().is_some()))
        .flat_map(|wait| [wait.until, job.waits.grant(&wait.wanted).map(|grant| grant.until)])
        .chain(
            job.children
                .open
                .iter()
                .map(|task_id| job.children.deadline(*task_id)),
        )
        .flatten()
        .min()
}

/// Returns a shared artifact, which is empty until its first change.
pub(crate) fn shared_artifact<'a>(job: &'a JobState, name: &'a str) -> ArtifactText<'a> {
    let artifact = job.shared.named.get(name);
    ArtifactText {
        name,
        version: artifact
            .and_then(|artifact| artifact.versions.last())
            .map_or(0, |newest| newest.version),
        text: artifact.map_or("", |artifact| &artifact.text),
        schema: None,
    }
}
