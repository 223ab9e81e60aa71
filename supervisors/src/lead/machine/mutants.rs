//! Mutants: deliberately wrong decisions, used to show that the simulator detects them.
//!
//! The lead takes them as a type parameter. Production code uses [`NoMutants`], so they are compiled out.

use std::fmt;

/// Selects which of a lead's mutants are enabled.
pub trait MutantConfig: fmt::Debug + Clone {
    /// Returns the enabled mutants.
    fn enabled(&self) -> LeadMutants;
}

/// The production configuration, with all mutants disabled.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoMutants;

impl MutantConfig for NoMutants {
    #[inline]
    fn enabled(&self) -> LeadMutants {
        LeadMutants::default()
    }
}

impl MutantConfig for LeadMutants {
    fn enabled(&self) -> LeadMutants {
        *self
    }
}

/// A switch for each mutant.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each bug is on or off by itself")]
pub struct LeadMutants {
    /// Issues deferred actions before their frame is durable.
    pub acknowledge_before_sync: bool,
    /// Issues the actions deferred for the next frame as soon as the previous frame is durable.
    pub acknowledges_ahead: bool,
    /// Ignores the recalls that earlier leads made.
    pub recall_again: bool,
    /// Recalls from the current knowledge instead of the job's snapshot.
    pub ignores_snapshot: bool,
    /// Seeds a task's random choices from its ID.
    pub seed_by_task_id: bool,
    /// Reports success even though some documents could not be read.
    pub succeeds_in_part: bool,
    /// Does not redo work that was built on documents that have changed.
    pub keeps_outdated: bool,
    /// Omits one of a writer's inputs.
    pub forgets_input: bool,
    /// Omits the document coverage from a writer's input.
    pub forgets_coverage: bool,
    /// Starts agents without their recorded steps.
    pub forgets_steps: bool,
    /// Starts a blackboard without the last recorded version.
    pub forgets_version: bool,
    /// Reviews the first version of an artifact instead of the newest.
    pub reviews_first_version: bool,
    /// Recalls knowledge for the wrong kind of document.
    pub recalls_for_other_kind: bool,
    /// Looks up earlier work by document name, ignoring the content.
    pub memo_without_content: bool,
    /// Includes work built on changed documents in a partial result.
    pub shows_outdated: bool,
    /// Reserves an unfinished step's worst case again when it is requested again, and never releases it.
    pub leaks_reservation: bool,
    /// Treats a stalled attempt as a crashed one, so the next agent replays the steps that stalled.
    pub keeps_stalled_steps: bool,
    /// Escalates to a larger model on any failure, even one that is unrelated to the quality of the work.
    pub escalates_on_any_failure: bool,
    /// Runs an escalated task on the default model again.
    pub forgets_escalation: bool,
    /// Allows searches that exceed the budget.
    pub overshoots_searches: bool,
    /// Acknowledges a person's answer before it is durable.
    pub replies_before_sync: bool,
    /// Keeps the lead running when the job is only waiting for answers.
    pub leads_while_waiting: bool,
    /// Does not charge the open model calls of a crashed agent.
    pub forgets_calls: bool,
    /// Sends a write before its preparation is durable.
    pub sends_before_prepare: bool,
    /// Resends a write with a different idempotency key.
    pub new_key_on_retry: bool,
    /// Accepts an approval that was given under another rule.
    pub approval_not_bound: bool,
    /// Keeps the reservations of a cancelled attempt.
    pub keeps_cancelled_budget: bool,
    /// Grants a lock that another task holds.
    pub shares_locks: bool,
}
