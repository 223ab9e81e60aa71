//! A pinned version reads like a full copy made at the same moment, and the undo log keeps no more than that needs.

use anthill_contracts::knowledge::signal::BundleClass;
use proptest::prelude::*;

use super::*;
use crate::facts::fact::{CellKey, Stamp};
use crate::params::Params;

const ORIGIN: FactOrigin = FactOrigin { tenant: 1, node: 1 };

fn key(number: u8) -> CellKey {
    CellKey {
        signal: SignalId::from_bytes([number; 16]),
        scope: ScopeId(1),
        bundle: BundleClass::default(),
    }
}

fn write(replica: &mut Replica, number: u8, seq: u32) {
    let cell = EvidenceCell {
        stamp: Stamp {
            inc: 1,
            seq: seq.into(),
        },
        total: seq,
        ..EvidenceCell::default()
    };
    let origin = ORIGIN;
    let key = key(number);
    replica.write(Fact::Cell { origin, key, cell }, 0);
}

fn read(replica: &mut Replica, version: Option<u64>) -> BTreeMap<CellKey, u32> {
    replica.history.select(version);
    let totals = replica
        .keys()
        .map(|key| (*key, replica.cells(key).map(|(_, cell)| cell.total).sum()));
    let totals = totals.collect();
    replica.history.select(None);
    totals
}

proptest! {
    #[test]
    fn every_pinned_version_reads_like_a_copy(steps in prop::collection::vec((0_u8..6, 0_u8..4), 1..80)) {
        let mut replica = Replica::new(&Params::default());
        let mut copies: BTreeMap<u64, BTreeMap<CellKey, u32>> = BTreeMap::new();
        let mut stored = BTreeMap::new();
        for (seq, (action, number)) in (1..).zip(steps) {
            match action {
                0 => {
                    let version = replica.history.new_version();
                    replica.history.pin(version);
                    copies.insert(version, read(&mut replica, None));
                }
                1 => {
                    if let Some(version) = copies.keys().nth(number.into()).copied() {
                        replica.history.unpin(version);
                        copies.remove(&version);
                    }
                }
                2 => {
                    // A restart.
                    replica.history = UndoLog::default();
                    for version in copies.keys() {
 replica.history.pin(*version);
 }
                    replica.history.restore(stored.clone().into_iter().collect());
                }
                _ => write(&mut replica, number, seq),
            }
            for (key, earlier) in replica.history.take_unsaved() {
                match earlier {
                    Some(earlier) => stored.insert(key, earlier),
                    None => stored.remove(&key),
                };
            }
            for (version, copy) in &copies {
                prop_assert_eq!(&read(&mut replica, Some(*version)), copy);
            }
            prop_assert!(stored.len() <= copies.len() * 4, "at most one record per version and entry");
            prop_assert_eq!(stored.len(), replica.history.record_count());
            let mut reopened = Replica::new(&Params::default());
            reopened.restore(replica.facts(), &replica.versions(), 0);
            prop_assert_eq!(replica.fingerprint(), reopened.fingerprint());
        }
    }
}

#[test]
fn removed_entry_disappears_from_every_version() {
    let mut replica = Replica::new(&Params::default());
    write(&mut replica, 0, 1);
    replica.history.pin(1);
    write(&mut replica, 0, 2);
    replica.remove(EntryKey::Cell(key(0), ORIGIN));
    assert_eq!(read(&mut replica, Some(1)), BTreeMap::new());
    assert_eq!(replica.history.record_count(), 0);
}

#[test]
fn full_copies_become_versions() {
    let mut replica = Replica::new(&Params::default());
    let mut copies = Vec::new();
    for (seq, number) in (1..).zip([0, 1, 0, 2]) {
        copies.push((replica.facts().collect::<Vec<_>>(), read(&mut replica, None)));
        write(&mut replica, number, seq);
    }
    for (version, (facts, _)) in copies.iter().enumerate().rev() {
        replica.record_copy(version as u64 + 1, facts.clone());
    }
    for (version, (_, totals)) in (1..).zip(copies) {
        assert_eq!(read(&mut replica, Some(version)), totals);
    }
}
