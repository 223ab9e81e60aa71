//! Tests that replicas converge over a network that loses, duplicates and delays messages.
//!
//! Every schedule is derived from a seed, which is printed on failure.

use std::collections::BTreeSet;

use anthill_contracts::id::{ScopePath, SignalId};
use anthill_contracts::knowledge::signal::{BundleClass, Polarity, Signal, SignalBody, Trigger, Visibility};
use anthill_contracts::ports::clock::Timestamp;
use anthill_signals::facts::fact::{CellKey, ScopeId, TombstoneReason, TombstoneTarget};
use anthill_signals::facts::{codec, dedup, fixed};

use super::*;

mod schedules;

/// Some signal that may travel so far.
fn signal(number: u32, share: Visibility) -> Signal {
    let scope: ScopePath = "read/html".parse().expect("a path");
    let body = SignalBody::Text {
        text: format!("Read section {number} first."),
    };
    Signal {
        id: dedup::signal_id(&scope, Polarity::Do, &body),
        scope,
        polarity: Polarity::Do,
        body,
        tokens: 9,
        trigger: Trigger::default(),
        parents: Vec::new(),
        author: FactOrigin::default(),
        born_in: None,
        created: Timestamp(START_MS),
        bundle: BundleClass::default(),
        share,
        source: "a test".to_owned(),
    }
}

fn key(number: usize) -> CellKey {
    CellKey {
        signal: SignalId::of_parts(&[&number.to_le_bytes()]),
        scope: ScopeId(7),
        bundle: BundleClass::default(),
    }
}

/// Everything that a replica holds, as sorted rows.
fn rows(replica: &Replica) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows: Vec<_> = replica.facts().map(|fact| codec::encode_row(&fact)).collect();
    rows.sort();
    rows
}
