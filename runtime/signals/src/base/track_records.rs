//! Track records of the options that are chosen when a job is submitted, such as its shape.
//!
//! They are stored as measurements, like the token counts of a routed model. They decay, merge and replicate like
//! evidence, but belong to no signal, so they are never shown to an agent and affect no baseline.

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::job::choice::TrackRecord;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin};

use super::fact_store::FactStore;
use crate::beliefs::credit;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::choice::route::{self, RunUsage};
use crate::facts::fact::{CellKey, Fact, ScopeId};
use crate::facts::fixed;

const SUCCESS: &str = "success";

/// Records the outcome and the token usage of a job that used an option.
pub(super) fn record_outcome(held: &mut FactStore, option: SignalId, run: &RunReport, now: u64) -> Vec<Fact> {
    let Some((outcome, spent)) = credit::most_reliable_outcome(&run.outcomes).zip(run.spent) else {
        return Vec::new();
    };
    let scope = ScopeId::from_path(&run.receipt.scope);
    let bundle = BundleClass::default();
    let (writer, replica) = held.writer_for(FactOrigin::tenant_number(&run.receipt.tenant));
    let measured = RunUsage {
        signal: option,
        bundle,
        spent,
        rejected: false,
        now,
    };
    let mut facts = route::record_usage(replica, writer, &[scope], &measured);
    let success = fixed::from_f64(f64::from(outcome.score_milli.min(1000)) / 1000.0);
    let key = CellKey {
        signal: option.measure(SUCCESS),
        scope,
        bundle,
    };
    facts.push(writer.update_cell(replica, key, now, |cell| {
        cell.slow = cell.slow.with_run(success, 0);
        cell.total = cell.total.saturating_add(1);
    }));
    facts
}

/// Returns the track record of an option.
pub(super) fn track_record(
    held: &FactStore,
    view: &BeliefCache,
    option: SignalId,
    scope: &ScopePath,
    now: u64,
) -> TrackRecord {
    let reader = ReadContext {
        view,
        bundle: BundleClass::default(),
        now,
        params: &held.params,
    };
    let reading = reader.reader(&held.replica);
    let outcomes = reading.slow_evidence(option.measure(SUCCESS), ScopeId::from_path(scope));
    TrackRecord {
        jobs: outcomes.n,
        successes: outcomes.y,
        tokens: route::expected_tokens(&reading, option, scope)
            .map_or([0.0; 2], |tokens| [tokens.input, tokens.output]),
    }
}
