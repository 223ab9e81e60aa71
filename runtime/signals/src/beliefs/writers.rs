//! The reach of an unproven lesson: the share of recalls that may show it, depending on its writer.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{BundleClass, FactOrigin, Signal};

use super::evidence;
use super::view::EvidenceReader;
use crate::facts::fact::{CellKey, ScopeId};
use crate::facts::fixed;
use crate::facts::replica::notes;

/// The share of recalls that may show a lesson that is unchecked, or that only other tenants have claimed.
const LIMITED_SHARE: f64 = 0.5;

/// A writer is discredited if its lessons ranked first in at least this many runs and almost never succeeded, while
/// other writers' lessons did.
const RUNS_MIN: f64 = 16.0;
const OWN_SUCCESS_MAX: f64 = 0.1;
const OTHERS_SUCCESS_MIN: f64 = 0.4;

/// Returns the keys of two evidence cells. The first counts the runs whose top-ranked lesson has the same `source` as
/// `lesson`. The second counts the runs with a top-ranked lesson from any source.
pub fn evidence_keys(lesson: &Signal) -> [CellKey; 2] {
    let all = SignalId::from_bytes([0; 16]).measure("writers");
    let scope = ScopeId::for_tree(&lesson.scope);
    [all.measure(&lesson.source), all].map(|signal| CellKey {
        signal,
        scope,
        bundle: BundleClass::default(),
    })
}

/// Returns whether the origin that wrote a lesson is distrusted. Also returns `true` if, in the local origin's runs, lessons
/// with the same `source` almost never succeeded while other lessons did.
pub fn is_discredited(reader: &EvidenceReader<'_>, lesson: &Signal) -> bool {
    let by = reader.context;
    let is_own = |origin| fixed::ONE * i64::from(origin == by.view.origin());
    let [own, all] =
        evidence_keys(lesson).map(|key| evidence::read_at(reader.replica, &key, by.now, by.params, is_own));
    let others = all.without(own);
    !by.view.is_trusted(lesson.author)
        || (own.n.min(others.n) >= RUNS_MIN
            && own.y < OWN_SUCCESS_MAX * own.n
            && others.y >= OTHERS_SUCCESS_MIN * others.n)
}

/// Returns the share of recalls that may show a lesson, assuming that its writer is not discredited.
pub fn reach(reader: &EvidenceReader<'_>, lesson: &Signal) -> f64 {
    let tenants = [reader.context.view.origin().tenant, FactOrigin::BUILTIN.tenant];
    let is_foreign = !reader
        .replica
        .claims(lesson.id)
        .any(|claim| tenants.contains(&claim.author.tenant));
    if is_foreign || notes::is_unchecked(reader.replica, lesson.id, tenants[0]) {
        LIMITED_SHARE
    } else {
        1.0
    }
}
