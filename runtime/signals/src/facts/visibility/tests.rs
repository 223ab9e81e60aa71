//! Cross-tenant sharing of a signal: the facts that the sender passes on and the receiver accepts.

use anthill_contracts::knowledge::signal::{BundleClass, Polarity, SignalBody, Trigger};
use anthill_contracts::ports::clock::Timestamp;

use super::*;
use crate::facts::dedup;
use crate::facts::fact::CellKey;
use crate::facts::writer::FactWriter;

/// The tenant that has found the signal, and the one that is to hear of it.
const TENANTS: [u128; 2] = [1, 2];

fn signal(text: &str, share: Visibility) -> Signal {
    let scope = "read/html".parse().expect("a scope");
    let body = SignalBody::Text {
        text: text.to_owned(),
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
        created: Timestamp(0),
        bundle: BundleClass::default(),
        share,
        source: String::new(),
    }
}

/// Whether a signal that has come to this many successes may be sent by a node that works for `tenants`, and whether the
/// other tenant's node takes it.
fn check(text: &str, share: Visibility, successes: u32, tenants: &[u128], expected: (bool, bool)) {
    let mut replica = Replica::default();
    let [author, reader] = TENANTS;
    let origin = FactOrigin {
        tenant: author,
        node: 1,
    };
    let mut writer = FactWriter::resume(&replica, origin, 0);
    let said = signal(text, share);
    let key = CellKey {
        signal: said.id,
        scope: ScopeId::from_path(&said.scope),
        bundle: BundleClass::default(),
    };
    let fact = writer.claim(&mut replica, said);
    writer.update_cell(&mut replica, key, 0, |cell| {
        cell.slow.n = 9 << 16;
        cell.slow.y = successes << 16;
    });
    let served = BTreeSet::from([reader]);
    let groups = BTreeSet::new();
    let audience = Audience {
        node: 2,
        tenants: &served,
        groups: &groups,
    };
    let sender: BTreeSet<u128> = tenants.iter().copied().collect();
    let told = (
        audience.may_be_sent(&replica, &fact, &sender),
        audience.may_accept(&fact),
    );
    assert_eq!(
        told, expected,
        "{text} of {successes} successes, sent by {tenants:?}"
    );
}

#[test]
fn only_public_clean_and_proven_signals_reach_other_tenants() {
    let advice = "Read the captions first.";
    let secret = "Log in with sk-abcdefgh12345678.";
    let [author, reader] = TENANTS;
    let public = Visibility::Public;
    check(advice, public, 3, &[author], (true, true));
    check(advice, public, 2, &[author], (false, true));
    check(advice, public, 2, &[reader], (true, true));
    check(secret, public, 3, &[author], (false, false));
    check(secret, public, 3, &[reader], (false, false));
    check(advice, Visibility::Tenant, 3, &[author], (false, false));
    check(advice, Visibility::Group(7), 3, &[author], (false, false));
}
