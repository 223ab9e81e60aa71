//! Counts of the situations that histories have reached, so that a run that exercises too little fails.

use std::collections::BTreeMap;

/// Situations that every full run must reach. Journal events count under their kind, and final states of calls under `call STATE`.
const REQUIRED: &[&str] = &[
    "applied idempotent_write",
    "applied probeable_write",
    "applied irreversible",
    "applied undo",
    "sent with approval",
    "sent with a quorum",
    "applied with edited arguments",
    "applied after its sender was gone",
    "resend deduplicated",
    "key forgotten while in doubt",
    "probe found the write",
    "probe missed a late write",
    "request lost",
    "response lost",
    "request rejected",
    "receiver down",
    "crash lost a frame",
    "crash with a write in flight",
    "agent crashed with a write in flight",
    "kill with a write in flight",
    "cancel",
    "interrupt",
    "invalidation",
    "program deviated",
    "program repeated a write",
    "approval requested again",
    "answer refused",
    "answer without a lead",
    "resolved as done",
    "resolved as failed",
    "resolved as allowed",
    "compensation on failure",
    "compensation on request",
    "task_parked",
    "task_resumed",
    "task_retried",
    "task_escalated",
    "call done",
    "call failed",
    "call denied",
    "call expired",
    "call withdrawn",
    "call drafted",
    "call replayed",
    "call compensated",
];

/// How often each situation was reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Occasions(BTreeMap<String, u64>);

impl Occasions {
    pub(super) fn note(&mut self, occasion: &str) {
        *self.0.entry(occasion.to_owned()).or_default() += 1;
    }

    pub(super) fn note_if(&mut self, has_happened: bool, occasion: &str) {
        if has_happened {
            self.note(occasion);
        }
    }

    pub(super) fn add(&mut self, other: &Self) {
        for (occasion, times) in &other.0 {
            *self.0.entry(occasion.clone()).or_default() += times;
        }
    }

    fn times(&self, occasion: &str) -> u64 {
        self.0.get(occasion).copied().unwrap_or_default()
    }

    /// Asserts that the run proves something, if it had at least this many histories.
    pub(super) fn assert_coverage(&self, histories_min: u64) {
        let histories = self.times("job_submitted");
        if histories < histories_min {
            return;
        }
        let missed: Vec<_> = REQUIRED
            .iter()
            .filter(|occasion| self.times(occasion) == 0)
            .collect();
        assert!(missed.is_empty(), "void: no history has reached {missed:?}");
        assert!(
            self.times("ended succeeded") * 2 >= histories,
            "void: most jobs did not succeed"
        );
        assert!(
            self.times("call done") >= histories * 2,
            "void: too few writes took effect"
        );
    }
}
