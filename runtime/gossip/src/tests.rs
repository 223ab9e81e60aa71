//! Tests of gossip state machines that exchange one message at a time. Whole networks are simulated in the lab.

use anthill_contracts::id::SignalId;
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, Polarity, Signal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::Timestamp;
use anthill_signals::facts::fact::{
    CellKey, EvidenceCell, ExtensionFact, Stamp, TombstoneReason, TombstoneTarget,
};
use anthill_signals::facts::writer::FactWriter;
use anthill_signals::facts::{codec, dedup, fixed};
use anthill_signals::params::Params;

use super::*;

mod boundary;
mod versions;

/// When the tests happen, in milliseconds since 1970.
const START_MS: u64 = 1_790_000_000_000;

/// Milliseconds between two rounds.
const ROUND_MS: u64 = 100;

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

/// Some signal that may travel so far.
fn signal(number: u32, share: Visibility) -> Signal {
    let scope: anthill_contracts::id::ScopePath = "read/html".parse().expect("a path");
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
