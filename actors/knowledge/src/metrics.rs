//! Metrics of the knowledge actor and the guards. Names are constants, and labels have bounded cardinality.

use std::sync::Arc;

use anthill_contracts::knowledge::signal::{Arm, Receipt};
use anthill_signals::base::{Interval, KnowledgeBaseStats, LearningResult};
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};

/// Signals, by state.
pub const KNOWLEDGE_SIGNALS: &str = "anthill_actors_knowledge_signals";

/// Signals selected for runs, by outcome: `shown` or `withheld`.
pub const KNOWLEDGE_EXPOSURES_TOTAL: &str = "anthill_actors_knowledge_exposures_total";

/// Recalls, by arm: `treated` or `control`.
pub const KNOWLEDGE_RECALLS_TOTAL: &str = "anthill_actors_knowledge_recalls_total";

/// Runs whose model was selected by learned routing, by provider. Model names would be an unbounded label.
pub const KNOWLEDGE_ROUTED_RUNS_TOTAL: &str = "anthill_actors_knowledge_routed_runs_total";

/// Lessons proposed by runs, by outcome: `taken` or `refused`.
pub const KNOWLEDGE_PROPOSALS_TOTAL: &str = "anthill_actors_knowledge_proposals_total";

/// The score gain per run from knowledge, by bound of the 95% interval: `mean`, `low` or `high`.
pub const KNOWLEDGE_GAIN_RATIO: &str = "anthill_actors_knowledge_gain_ratio";

/// The score gain, estimated only against the control group.
pub const KNOWLEDGE_CONTROL_DIFFERENCE_RATIO: &str = "anthill_actors_knowledge_control_difference_ratio";

/// The gain relative to the score without knowledge.
pub const KNOWLEDGE_LIFT_RATIO: &str = "anthill_actors_knowledge_lift_ratio";

/// The fraction of recently shown signals that had evidence from few runs.
pub const KNOWLEDGE_NOVELTY_RATIO: &str = "anthill_actors_knowledge_novelty_ratio";

/// The alert threshold for novelty. Below it, the fleet has stopped trying new signals.
pub const KNOWLEDGE_NOVELTY_RATIO_MIN: f64 = 0.01;

/// The number of times that the knowledge about a kind of task was found to be outdated.
pub const KNOWLEDGE_REGIME_BUMPS: &str = "anthill_actors_knowledge_regime_bumps";

/// Tool calls that a guard matched, by verdict: `blocked`, `warned`, `advised` or `probed`.
pub const KNOWLEDGE_GUARDED_CALLS_TOTAL: &str = "anthill_actors_knowledge_guarded_calls_total";

/// Bytes exchanged with other nodes, by direction: `in` or `out`.
pub const KNOWLEDGE_GOSSIP_BYTES_TOTAL: &str = "anthill_actors_knowledge_gossip_bytes_total";

/// New facts received from other nodes.
pub const KNOWLEDGE_GOSSIP_ENTRIES_TOTAL: &str = "anthill_actors_knowledge_gossip_entries_total";

/// Rejected facts and messages from other nodes, by reason; see `anthill_gossip::GossipRejection`.
pub const KNOWLEDGE_GOSSIP_REFUSALS_TOTAL: &str = "anthill_actors_knowledge_gossip_refusals_total";

/// Facts that a peer has written and this node lacks, by the peer's name.
pub const KNOWLEDGE_MISSING_FACTS: &str = "anthill_actors_knowledge_missing_facts";

/// Age of the newest evidence from another node.
pub const KNOWLEDGE_REPLICA_LAG_SECONDS: &str = "anthill_actors_knowledge_replica_lag_seconds";

/// Texts submitted for embedding, by kind (`task` or `signal`) and outcome.
pub const KNOWLEDGE_EMBEDDINGS_TOTAL: &str = "anthill_actors_knowledge_embeddings_total";

/// Rows that were unreadable when the knowledge store was opened.
pub const KNOWLEDGE_DAMAGED_ROWS: &str = "anthill_actors_knowledge_damaged_rows";

/// Failed writes. After the first one, all updates are rejected.
pub const KNOWLEDGE_WRITE_FAILURES_TOTAL: &str = "anthill_actors_knowledge_write_failures_total";

/// Registers the description of each metric.
pub fn describe() {
    describe_knowledge();
    describe_replication();
    init_counters();
}

fn describe_knowledge() {
    describe_gauge!(
        KNOWLEDGE_SIGNALS,
        "Signals, by `state`. Moves when a signal is learned, proven, revoked or forgotten."
    );
    describe_counter!(
        KNOWLEDGE_EXPOSURES_TOTAL,
        "Signals selected for runs, by `outcome` (shown or withheld). Moves when an agent with matching \
         signals starts."
    );
    describe_counter!(
        KNOWLEDGE_RECALLS_TOTAL,
        "Runs that queried the knowledge, by `arm` (treated or control). Moves when an agent starts."
    );
    describe_counter!(
        KNOWLEDGE_ROUTED_RUNS_TOTAL,
        "Runs whose model was selected by learned routing, by `provider`. Moves when an agent starts in a \
         job with `routing`."
    );
    describe_counter!(
        KNOWLEDGE_PROPOSALS_TOTAL,
        "Lessons proposed by runs, by `outcome` (taken or refused). Moves when such a run ends."
    );
    describe_gauge!(
        KNOWLEDGE_GAIN_RATIO,
        "Score gain per run from knowledge, by `bound` of the 95 percent interval. Moves when runs with and \
         without knowledge are scored."
    );
    describe_gauge!(
        KNOWLEDGE_CONTROL_DIFFERENCE_RATIO,
        "Score gain from knowledge over the control group, by `bound` of the 95 percent interval. Moves \
         when a control run is scored."
    );
    describe_gauge!(
        KNOWLEDGE_LIFT_RATIO,
        "Score gain per run from knowledge, as a fraction of the score without it. Moves when runs with and \
         without knowledge are scored."
    );
    describe_gauge!(
        KNOWLEDGE_NOVELTY_RATIO,
        "Fraction of recently shown signals that had evidence from few runs. Moves when agents are shown signals."
    );
    describe_gauge!(
        KNOWLEDGE_REGIME_BUMPS,
        "Times that the knowledge about a kind of task was found to be outdated. Moves when outcomes shift \
         persistently."
    );
    describe_counter!(
        KNOWLEDGE_GUARDED_CALLS_TOTAL,
        "Tool calls matched by a guard, by `verdict`. Moves when an agent makes a call that is known to be bad."
    );
    describe_gauge!(
        KNOWLEDGE_DAMAGED_ROWS,
        "Unreadable knowledge rows. Moves when `knowledge.db` is corrupt."
    );
    describe_counter!(
        KNOWLEDGE_EMBEDDINGS_TOTAL,
        "Texts submitted for embedding, by `of` (task or signal) and `outcome`. Moves when \
         `knowledge.embeddings` is configured and an agent starts."
    );
    describe_counter!(
        KNOWLEDGE_WRITE_FAILURES_TOTAL,
        "Failed knowledge writes. Moves when the disk is full or faulty."
    );
}

fn describe_replication() {
    describe_counter!(
        KNOWLEDGE_GOSSIP_BYTES_TOTAL,
        Unit::Bytes,
        "Bytes exchanged with other nodes, by `direction` (in or out). Moves when the node belongs to a fleet."
    );
    describe_counter!(
        KNOWLEDGE_GOSSIP_ENTRIES_TOTAL,
        "New facts received from other nodes. Moves when another node of the fleet learns something."
    );
    describe_counter!(
        KNOWLEDGE_GOSSIP_REFUSALS_TOTAL,
        "Rejected facts and messages from other nodes, by `why`. Moves when a node sends unauthorized or \
         corrupt data."
    );
    describe_gauge!(
        KNOWLEDGE_MISSING_FACTS,
        "Facts written by another node that this node lacks, by `peer`. Moves when facts are in flight or \
         fail to arrive."
    );
    describe_gauge!(
        KNOWLEDGE_REPLICA_LAG_SECONDS,
        Unit::Seconds,
        "Age of the newest evidence from another node. Moves when time passes without new evidence from other nodes."
    );
}

/// The single-label counters to initialize, each with its label and the label's values.
const LABELED_COUNTERS: [(&str, &str, &[&str]); 6] = [
    (KNOWLEDGE_EXPOSURES_TOTAL, "outcome", &["shown", "withheld"]),
    (KNOWLEDGE_RECALLS_TOTAL, "arm", &["treated", "control"]),
    (KNOWLEDGE_PROPOSALS_TOTAL, "outcome", &["taken", "refused"]),
    (
        KNOWLEDGE_GUARDED_CALLS_TOTAL,
        "verdict",
        &["advised", "warned", "blocked", "probed"],
    ),
    (KNOWLEDGE_GOSSIP_BYTES_TOTAL, "direction", &["in", "out"]),
    (
        KNOWLEDGE_GOSSIP_REFUSALS_TOTAL,
        "why",
        &[
            "unsigned",
            "forged",
            "unproven",
            "zone",
            "tenant",
            "rule",
            "damaged",
            "unreadable",
            "limited",
            "unfit",
        ],
    ),
];

/// Initializes counters to zero. A counter that is created by its first increment shows no increase, so its
/// alert would not fire.
fn init_counters() {
    for name in [KNOWLEDGE_GOSSIP_ENTRIES_TOTAL, KNOWLEDGE_WRITE_FAILURES_TOTAL] {
        counter!(name).increment(0);
    }
    for (name, label, values) in LABELED_COUNTERS {
        for value in values {
            counter!(name, label => *value).increment(0);
        }
    }
    for of in ["task", "signal"] {
        for outcome in ["made", "failed"] {
            counter!(KNOWLEDGE_EMBEDDINGS_TOTAL, "of" => of, "outcome" => outcome).increment(0);
        }
    }
}

/// Initializes the routed-runs counter to zero for a provider that a job may call.
pub fn init_provider(name: &str) {
    counter!(KNOWLEDGE_ROUTED_RUNS_TOTAL, "provider" => name.to_owned()).increment(0);
}

pub(crate) fn record_recall(receipt: &Receipt) {
    let arm = match receipt.arm {
        Arm::Treated => "treated",
        Arm::Control => "control",
    };
    counter!(KNOWLEDGE_RECALLS_TOTAL, "arm" => arm).increment(1);
    for exposure in &receipt.exposures {
        let outcome = if exposure.kept { "shown" } else { "withheld" };
        counter!(KNOWLEDGE_EXPOSURES_TOTAL, "outcome" => outcome).increment(1);
    }
    if let Some(model) = &receipt.model {
        counter!(KNOWLEDGE_ROUTED_RUNS_TOTAL, "provider" => model.provider().to_owned()).increment(1);
    }
}

pub(crate) fn record_conclusion(result: &LearningResult) {
    counter!(KNOWLEDGE_PROPOSALS_TOTAL, "outcome" => "taken").increment(result.signals.len() as u64);
    counter!(KNOWLEDGE_PROPOSALS_TOTAL, "outcome" => "refused").increment(result.rejected.len() as u64);
}

pub(crate) fn record_guarded_call(verdict: &'static str) {
    counter!(KNOWLEDGE_GUARDED_CALLS_TOTAL, "verdict" => verdict).increment(1);
}

pub(crate) fn record_received_facts(facts: usize) {
    counter!(KNOWLEDGE_GOSSIP_ENTRIES_TOTAL).increment(facts as u64);
}

pub(crate) fn record_rejected_facts(why: &'static str, facts: u64) {
    counter!(KNOWLEDGE_GOSSIP_REFUSALS_TOTAL, "why" => why).increment(facts);
}

pub(crate) fn record_gossip_bytes(direction: &'static str, bytes: usize) {
    counter!(KNOWLEDGE_GOSSIP_BYTES_TOTAL, "direction" => direction).increment(bytes as u64);
}

/// Records how many of a peer's facts this node lacks.
pub fn record_missing_facts(peer: Arc<str>, facts: u64) {
    gauge!(KNOWLEDGE_MISSING_FACTS, "peer" => peer).set(facts as f64);
}

pub(crate) fn record_damaged_rows(rows: usize) {
    gauge!(KNOWLEDGE_DAMAGED_ROWS).set(rows as f64);
}

/// Records an embedding request. `of` is `task` or `signal`.
pub(crate) fn record_embeddings<T, E>(of: &'static str, answer: &Result<T, E>, texts: usize) {
    let outcome = if answer.is_ok() { "made" } else { "failed" };
    counter!(KNOWLEDGE_EMBEDDINGS_TOTAL, "of" => of, "outcome" => outcome).increment(texts as u64);
}

pub(crate) fn record_write_failure() {
    counter!(KNOWLEDGE_WRITE_FAILURES_TOTAL).increment(1);
}

pub(crate) fn record_stats(stats: &KnowledgeBaseStats) {
    for (state, count) in &stats.signals {
        gauge!(KNOWLEDGE_SIGNALS, "state" => state.clone()).set(*count as f64);
    }
    record_interval(KNOWLEDGE_GAIN_RATIO, stats.gain);
    record_interval(KNOWLEDGE_CONTROL_DIFFERENCE_RATIO, stats.against_control);
    if let Some(lift) = stats.lift {
        gauge!(KNOWLEDGE_LIFT_RATIO).set(lift);
    }
    if let Some(novelty) = stats.novelty {
        gauge!(KNOWLEDGE_NOVELTY_RATIO).set(novelty);
    }
    if let Some(lag_ms) = stats.lag_ms {
        gauge!(KNOWLEDGE_REPLICA_LAG_SECONDS).set(lag_ms as f64 / 1000.0);
    }
    gauge!(KNOWLEDGE_REGIME_BUMPS).set(stats.regime_bumps as f64);
}

fn record_interval(name: &'static str, interval: Option<Interval>) {
    if let Some(Interval { mean, low, high }) = interval {
        gauge!(name, "bound" => "mean").set(mean);
        gauge!(name, "bound" => "low").set(low);
        gauge!(name, "bound" => "high").set(high);
    }
}

#[cfg(test)]
mod tests;
