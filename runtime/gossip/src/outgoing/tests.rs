//! Tests that outgoing messages wait, in order and in a bounded queue, until the facts that they may refer to are
//! durable.

use anthill_contracts::knowledge::signal::Origin;
use anthill_signals::facts::fact::Stamp;

use super::*;

const NODE: u64 = 7;

fn fact(node: u64) -> Fact {
    Fact::Scope {
        origin: Origin { tenant: 1, node },
        stamp: Stamp { inc: 1, seq: 1 },
        path: "read".parse().expect("a path"),
    }
}

fn message(number: u8) -> Vec<Send> {
    let bytes = vec![number];
    vec![Send { to: 1, bytes }]
}

fn numbers(sends: &[Send]) -> Vec<u8> {
    sends.iter().map(|sent| sent.bytes[0]).collect()
}

#[test]
fn messages_wait_until_the_facts_of_their_node_are_durable() {
    let mut outgoing = Outgoing::default();
    outgoing.note(&[fact(3)], NODE);
    assert_eq!(numbers(&outgoing.pass(message(1))), [1], "others have written it");

    outgoing.note(&[fact(NODE)], NODE);
    assert!(outgoing.pass(message(2)).is_empty());
    let first = outgoing.begin();
    assert!(outgoing.pass(message(3)).is_empty());
    let first = outgoing.end(first);
    assert_eq!((numbers(&first.sends), first.fresh.len()), (vec![2, 3], 1));
    assert_eq!(numbers(&outgoing.pass(message(4))), [4]);
}

#[test]
fn a_message_waits_for_the_next_batch_where_that_has_facts_of_its_node() {
    let mut outgoing = Outgoing::default();
    outgoing.note(&[fact(NODE)], NODE);
    let first = outgoing.begin();
    outgoing.note(&[fact(NODE)], NODE);
    outgoing.pass(message(1));
    assert!(outgoing.end(first).sends.is_empty());
    let second = outgoing.begin();
    assert_eq!(numbers(&outgoing.end(second).sends), [1]);
}

#[test]
fn no_more_messages_wait_for_a_disk_than_the_bound_allows() {
    let mut outgoing = Outgoing::default();
    outgoing.note(&[fact(NODE)], NODE);
    for _ in 0..MESSAGES_MAX + 5 {
        outgoing.pass(message(1));
    }
    assert_eq!(outgoing.begin().sends.len(), MESSAGES_MAX);
}
