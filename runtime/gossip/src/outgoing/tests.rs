//! Tests that outgoing messages wait, in order and in a bounded queue, until the facts that they may refer to are
//! durable.

use anthill_contracts::knowledge::signal::FactOrigin;
use anthill_signals::facts::fact::Stamp;

use super::*;

const NODE: u64 = 7;

fn fact(node: u64) -> Fact {
    Fact::Scope {
        origin: FactOrigin { tenant: 1, node },
        stamp: Stamp { inc: 1, seq: 1 },
        path: "read".parse().expect("a path"),
    }
}

fn message(number: u8) -> Vec<GossipMessage> {
    let bytes = vec![number];
    vec![GossipMessage { to: 1, bytes }]
}

fn numbers(sends: &[GossipMessage]) -> Vec<u8> {
    sends.iter().map(|sent| sent.bytes[0]).collect()
}

#[test]
fn messages_wait_until_local_facts_are_durable() {
    let mut outgoing = DurabilityBarrier::default();
    outgoing.record_facts(&[fact(3)], NODE);
    assert_eq!(
        numbers(&outgoing.release_or_buffer(message(1))),
        [1],
        "others have written it"
    );

    outgoing.record_facts(&[fact(NODE)], NODE);
    assert!(outgoing.release_or_buffer(message(2)).is_empty());
    let first = outgoing.start_batch();
    assert!(outgoing.release_or_buffer(message(3)).is_empty());
    let first = outgoing.finish_batch(first);
    assert_eq!(
        (numbers(&first.messages), first.local_facts.len()),
        (vec![2, 3], 1)
    );
    assert_eq!(numbers(&outgoing.release_or_buffer(message(4))), [4]);
}

#[test]
fn message_waits_for_a_later_batch_with_local_facts() {
    let mut outgoing = DurabilityBarrier::default();
    outgoing.record_facts(&[fact(NODE)], NODE);
    let first = outgoing.start_batch();
    outgoing.record_facts(&[fact(NODE)], NODE);
    outgoing.release_or_buffer(message(1));
    assert!(outgoing.finish_batch(first).messages.is_empty());
    let second = outgoing.start_batch();
    assert_eq!(numbers(&outgoing.finish_batch(second).messages), [1]);
}

#[test]
fn buffered_messages_are_limited() {
    let mut outgoing = DurabilityBarrier::default();
    outgoing.record_facts(&[fact(NODE)], NODE);
    for _ in 0..MESSAGES_MAX + 5 {
        outgoing.release_or_buffer(message(1));
    }
    assert_eq!(outgoing.start_batch().messages.len(), MESSAGES_MAX);
}
