//! Track records of the options that are chosen when a job is submitted, such as its shape.
//!
//! They are stored as measurements, like the token counts of a routed model. They decay, merge and replicate like
//! evidence, but belong to no signal, so they are never shown to an agent and affect no baseline.

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::job::choice::TrackRecord;
use anthill_contracts::knowledge::recall::RunReport;
use anthill_contracts::knowledge::signal::{BundleClass, Origin};

use super::holdings::Holdings;
use crate::beliefs::credit;
use crate::beliefs::view::{BeliefCache, ReadContext};
use crate::choice::route::{self, Measured};
use crate::facts::fact::{CellKey, Fact, ScopeId};
use crate::facts::fixed;

const SUCCESS: &str = "success";

/// Records the outcome and the token usage of a job that used an option.
pub(super) fn measure(held: &mut Holdings, option: SignalId, run: &RunReport, now: u64) -> Vec<Fact> {
    let Some((outcome, spent)) = credit::surest(&run.outcomes).zip(run.spent) else {
        return Vec::new();
    };
    let scope = ScopeId::of(&run.receipt.scope);
    let bundle = BundleClass::default();
    let (writer, replica) = held.writer_for(Origin::tenant_number(&run.receipt.tenant));
    let measured = Measured {
        signal: option,
        bundle,
        spent,
        refused: false,
        now,
    };
    let mut facts = route::measure(replica, writer, &[scope], &measured);
    let success = fixed::from_f64(f64::from(outcome.score_milli.min(1000)) / 1000.0);
    let key = CellKey {
        signal: option.measure(SUCCESS),
        scope,
        bundle,
    };
    facts.push(writer.cell(replica, key, now, |cell| {
        cell.slow = cell.slow.with(success, 0);
        cell.total = cell.total.saturating_add(1);
    }));
    facts
}

/// Returns the track record of an option.
pub(super) fn record(
    held: &Holdings,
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
    let reading = reader.of(&held.replica);
    let outcomes = reading.slow(option.measure(SUCCESS), ScopeId::of(scope));
    TrackRecord {
        jobs: outcomes.n,
        successes: outcomes.y,
        tokens: route::tokens(&reading, option, scope)
            .map_or([0.0; 2], |tokens| [tokens.input, tokens.output]),
    }
}
