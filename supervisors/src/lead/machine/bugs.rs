//! Decisions that are wrong on purpose, so that the simulator can show that it would find them.
//!
//! The lead carries them as a type: the one that ships carries [`NoBugs`], and nothing of this is in the program.

use std::fmt;

/// Which decisions of a lead are wrong.
pub trait Bugs: fmt::Debug + Clone {
    /// The bugs that are planted.
    fn planted(&self) -> LeadBugs;
}

/// No decision is wrong that anybody knows of.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoBugs;

impl Bugs for NoBugs {
    #[inline]
    fn planted(&self) -> LeadBugs {
        LeadBugs::default()
    }
}

impl Bugs for LeadBugs {
    fn planted(&self) -> LeadBugs {
        *self
    }
}

/// Bugs to plant, each on or off.
#[derive(Debug, Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each bug is on or off by itself")]
pub struct LeadBugs {
    /// Lets held steps go before their frame is durable.
    pub acknowledge_before_sync: bool,
    /// Lets steps go that wait for the next frame when the one before it is durable.
    pub acknowledges_ahead: bool,
    /// Forgets what earlier leads have asked the knowledge.
    pub recall_again: bool,
    /// Asks for what is known now, whatever was known when the job began.
    pub recall_past_cut: bool,
    /// Draws for a task by its id.
    pub seed_by_task_id: bool,
    /// Calls a job a success of which documents could not be read.
    pub succeeds_in_part: bool,
    /// Does not write anew what was built on documents that have changed.
    pub keeps_outdated: bool,
    /// Gives a writer all reports but one.
    pub forgets_input: bool,
    /// Does not tell a writer what was covered.
    pub forgets_coverage: bool,
    /// Starts agents without the steps that they have taken.
    pub forgets_steps: bool,
    /// Starts a blackboard without the last version that it should know.
    pub forgets_version: bool,
    /// Has the first version of an artifact reviewed, and not the newest.
    pub reviews_first_version: bool,
    /// Asks what others have learned of some other kind of document.
    pub recalls_for_other_kind: bool,
    /// Looks earlier work up by what its document is called, whatever is in it.
    pub memo_without_content: bool,
    /// Puts into a partial result what was built on documents that have changed.
    pub shows_outdated: bool,
    /// Sets the worst case of an unfinished step aside once more when it is asked for again, and never gives that back.
    pub leaks_reservation: bool,
    /// Takes a stalled attempt for one that crashed: the next agent reads the steps back that led nowhere.
    pub keeps_stalled_steps: bool,
    /// Has a larger model take a task over for any failure, also one that says nothing of the work.
    pub climbs_unrefused: bool,
    /// Has the usual model work on a task again that a larger one has taken over.
    pub steps_down: bool,
    /// Lets searches begin for which the budget has no room.
    pub overshoots_searches: bool,
    /// Tells people that their answers are taken in before that is durable.
    pub replies_at_once: bool,
    /// Goes on leading a job that waits for nothing but answers.
    pub leads_while_waiting: bool,
    /// Does not book what a model may have cost that was asked for an agent which has crashed.
    pub forgets_calls: bool,
    /// Has a write sent before its preparation is durable.
    pub sends_before_prepare: bool,
    /// Resends a write with another key.
    pub new_key_on_retry: bool,
    /// Accepts an approval that was given under another rule.
    pub approval_not_bound: bool,
    /// Keeps the reservations of a cancelled attempt.
    pub keeps_cancelled_budget: bool,
    /// Grants a lock that another task holds.
    pub shares_locks: bool,
}
