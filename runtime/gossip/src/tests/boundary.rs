//! Tests of a node's boundary: the facts that it sends, accepts and counts.

use super::*;

fn peer(node: u64, tenants: &[u128], groups: &[u32]) -> GossipPeer {
    GossipPeer {
        node,
        tenants: tenants.iter().copied().collect(),
        groups: groups.iter().copied().collect(),
    }
}

struct Side {
    replica: Replica,
    gossip: Gossip,
}

fn side(me: GossipPeer, other: GossipPeer) -> Side {
    let mut gossip = Gossip::new(GossipConfig::new(me, 1));
    gossip.add_peer(other);
    Side {
        replica: Replica::new(&Params::default()),
        gossip,
    }
}

/// Lets two machines talk until neither has anything to say; the facts that the second got.
fn talk(left: &mut Side, right: &mut Side, rounds: usize) {
    for _ in 0..rounds {
        let now = START_MS;
        let mut to_right: Vec<GossipMessage> = left.gossip.on_tick(&left.replica).messages;
        let mut to_left: Vec<GossipMessage> = right.gossip.on_tick(&right.replica).messages;
        while !to_right.is_empty() || !to_left.is_empty() {
            for sent in std::mem::take(&mut to_right) {
                let from = left.gossip.config.me.node;
                to_left.extend(
                    right
                        .gossip
                        .on_message(&mut right.replica, from, &sent.bytes, now)
                        .messages,
                );
            }
            for sent in std::mem::take(&mut to_left) {
                let from = right.gossip.config.me.node;
                to_right.extend(
                    left.gossip
                        .on_message(&mut left.replica, from, &sent.bytes, now)
                        .messages,
                );
            }
        }
    }
}

/// The first machine pushes facts that are fresh, and they arrive.
fn push(left: &mut Side, right: &mut Side, facts: &[Fact]) {
    for sent in left.gossip.on_local_facts(&left.replica, facts).messages {
        right
            .gossip
            .on_message(&mut right.replica, 1, &sent.bytes, START_MS);
    }
}

fn write_other(writer: &mut FactWriter, replica: &mut Replica, kind: u8, about: Option<SignalId>) {
    let other = ExtensionFact {
        kind,
        at: 0,
        about,
        key: vec![1],
        content: vec![2],
    };
    writer.write_extension(replica, other, START_MS).expect("small");
}

/// A replica's writer with a signal of each reach, and a cell of twenty good and one of two runs for each, and what a newer
/// program says of each and of no signal.
fn fill(left: &mut Side) {
    let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
    for (number, share) in [
        Visibility::Private,
        Visibility::Tenant,
        Visibility::Group(9),
        Visibility::Public,
    ]
    .into_iter()
    .enumerate()
    {
        let signal = signal(u32::try_from(number).expect("small"), share);
        let id = signal.id;
        let scope = ScopeId::from_path(&signal.scope);
        writer.claim_if_new(&mut left.replica, signal);
        for (family, runs) in [(1, 20), (2, 2)] {
            let key = CellKey {
                signal: id,
                scope,
                bundle: BundleClass { family, exact: 0 },
            };
            writer.update_cell(&mut left.replica, key, START_MS, |cell| {
                cell.slow.n = runs << 16;
                cell.slow.y = runs << 16;
            });
        }
        for kind in [7, 200] {
            write_other(&mut writer, &mut left.replica, kind, Some(id));
        }
    }
    write_other(&mut writer, &mut left.replica, 7, None);
    writer.update_scope_cell(&mut left.replica, ScopeId(1), START_MS, |cell| {
        cell.slow.n = 1 << 16;
    });
    let target = TombstoneTarget::Signal(signal(77, Visibility::Tenant).id);
    writer.write_tombstone(&mut left.replica, target, TombstoneReason::Quarantine, START_MS);
}

/// Signals, cells, scope cells, tombstones and facts of unknown kinds that a peer gets.
fn gets(right: GossipPeer) -> (usize, usize, usize, usize, usize) {
    let me = peer(1, &[1], &[]);
    let mut left = side(me.clone(), right.clone());
    let mut right = side(right, me);
    fill(&mut left);
    talk(&mut left, &mut right, 6);
    let mut counts = (0, 0, 0, 0, 0);
    for fact in right.replica.facts() {
        match fact {
            Fact::Signal { .. } => counts.0 += 1,
            Fact::Cell { .. } => counts.1 += 1,
            Fact::ScopeCell { .. } => counts.2 += 1,
            Fact::Tomb { .. } => counts.3 += 1,
            Fact::Other { .. } => counts.4 += 1,
            Fact::Scope { .. } | Fact::Alias { .. } => {}
        }
    }
    let before = left.gossip.stats().facts_sent;
    talk(&mut left, &mut right, 20);
    assert_eq!(
        left.gossip.stats().facts_sent,
        before,
        "what was given is not given again"
    );
    counts
}

#[test]
fn a_peer_receives_only_facts_shared_with_it() {
    assert_eq!(
        gets(peer(2, &[1], &[])),
        (3, 6, 1, 1, 7),
        "its own tenant: all but the private one"
    );
    assert_eq!(
        gets(peer(2, &[2], &[])),
        (1, 1, 0, 1, 1),
        "a stranger: the public one, counts of five runs, and none of a kind that cannot be counted"
    );
    assert_eq!(
        gets(peer(2, &[2], &[9])),
        (2, 2, 0, 1, 2),
        "a member of the group"
    );
    assert_eq!(gets(peer(2, &[1, 2], &[])), (3, 6, 1, 1, 7));
}

#[test]
fn fresh_facts_are_pushed_only_to_authorized_peers() {
    let me = peer(1, &[1], &[]);
    for (tenant, reaches) in [(1, true), (2, false)] {
        let mut left = side(me.clone(), peer(2, &[tenant], &[]));
        let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
        let fact = writer.update_cell(&mut left.replica, key(1), START_MS, |cell| {
            cell.slow.n = 9 << 16;
        });
        let output = left.gossip.on_local_facts(&left.replica, &[fact]);
        assert_eq!(!output.messages.is_empty(), reaches, "tenant {tenant}");
    }
}

#[test]
fn public_signal_is_shared_only_once_proven_useful() {
    let me = peer(1, &[1], &[]);
    let stranger = peer(2, &[2], &[]);
    let mut left = side(me.clone(), stranger.clone());
    let mut right = side(stranger, me);
    let shared = signal(1, Visibility::Public);
    let key = CellKey {
        signal: shared.id,
        scope: ScopeId::from_path(&shared.scope),
        bundle: BundleClass::default(),
    };
    let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
    writer.claim_if_new(&mut left.replica, shared);
    for (runs, successes, is_told) in [(0, 0, false), (9, 2, false), (10, 3, true)] {
        writer.update_cell(&mut left.replica, key, START_MS, |cell| {
            cell.slow.n = runs << 16;
            cell.slow.y = successes << 16;
        });
        talk(&mut left, &mut right, 3);
        let told = (right.replica.signals().count(), right.replica.cell_count());
        let expected = usize::from(is_told);
        assert_eq!(told, (expected, expected), "{successes} successes in {runs} runs");
    }
}

#[test]
fn unauthorized_facts_from_a_peer_are_dropped() {
    let mut left = side(peer(1, &[1], &[]), peer(2, &[1], &[]));
    fill(&mut left);
    // The sender believes that the other one works for its tenant.
    let mut right = side(peer(2, &[2], &[]), peer(1, &[1], &[]));
    let facts: Vec<Fact> = left.replica.facts().collect();
    push(&mut left, &mut right, &facts);
    let kept: Vec<Fact> = right.replica.facts().collect();
    assert!(right.gossip.stats().rejected_facts > 0 && !kept.is_empty());
    let shares = right.replica.signals().map(|signal| signal.share);
    assert_eq!(shares.collect::<Vec<_>>(), [Visibility::Public]);
    let is_small = |fact: &Fact| matches!(fact, Fact::Cell { cell, .. } if cell.slow.n < 5 << 16);
    assert!(!kept.iter().any(is_small), "{kept:?}");
}

#[test]
fn builtin_signal_evidence_stays_within_its_tenant() {
    for (tenant, reaches) in [(1, true), (2, false)] {
        let me = peer(1, &[1], &[]);
        let mut left = side(me.clone(), peer(2, &[tenant], &[]));
        let mut right = side(peer(2, &[tenant], &[]), me);
        let builtin = Signal {
            author: FactOrigin::BUILTIN,
            created: Timestamp(0),
            ..signal(1, Visibility::Private)
        };
        let key = CellKey {
            signal: builtin.id,
            scope: ScopeId(1),
            bundle: BundleClass::default(),
        };
        let planted = Fact::Signal {
            stamp: Stamp::default(),
            signal: Box::new(builtin),
        };
        left.replica.merge(planted, START_MS);
        let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
        writer.update_cell(&mut left.replica, key, START_MS, |cell| cell.slow.n = 9 << 16);
        talk(&mut left, &mut right, 6);
        assert_eq!(
            right.replica.cell_count(),
            usize::from(reaches),
            "tenant {tenant}"
        );
        assert_eq!(right.replica.signals().count(), 0, "the signal itself stays");
    }
}

#[test]
fn corrupt_messages_are_counted_and_tolerated() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    fill(&mut left);
    let mut chance = fastrand::Rng::with_seed(3);
    let mut sent: Vec<Vec<u8>> = left
        .gossip
        .on_tick(&left.replica)
        .messages
        .into_iter()
        .map(|send| send.bytes)
        .collect();
    let facts: Vec<Fact> = left.replica.facts().collect();
    sent.extend(
        left.gossip
            .on_local_facts(&left.replica, &facts)
            .messages
            .into_iter()
            .map(|send| send.bytes),
    );
    let mut tree = GossipOutput::default();
    left.gossip.start_repair(&left.replica, 2, &mut tree);
    sent.extend(tree.messages.into_iter().map(|send| send.bytes));
    for case in 0..30_000 {
        let mut bytes = sent[case % sent.len()].clone();
        for _ in 0..=chance.usize(..3) {
            let place = chance.usize(..bytes.len());
            match chance.usize(..3) {
                0 => bytes[place] = chance.u64(..).to_le_bytes()[0],
                1 => bytes.truncate(place.max(1)),
                _ => bytes.insert(place, 0xff),
            }
        }
        right.gossip.on_message(&mut right.replica, 1, &bytes, START_MS);
    }
    let stats = *right.gossip.stats();
    assert!(stats.rejected_messages > 1000, "{stats:?}");
    assert!(stats.quarantined > 100, "{stats:?}");
    right
        .gossip
        .on_message(&mut right.replica, 99, &sent[0], START_MS);
    right
        .gossip
        .on_message(&mut right.replica, 1, &vec![0; MESSAGE_BYTES_MAX + 1], START_MS);
    assert_eq!(
        right.gossip.stats().rejected_messages,
        stats.rejected_messages + 2,
        "an unknown node, and too long"
    );
}

#[test]
fn a_fast_origin_is_throttled_without_loss() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    let bytes = encoded_size_bound(&Fact::Cell {
        origin: FactOrigin { tenant: 1, node: 1 },
        key: key(0),
        cell: EvidenceCell::default(),
    });
    right.gossip.config.burst_bytes = 50 * bytes;
    right.gossip.config.origin_bytes = 10 * bytes;
    let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
    for number in 0..200 {
        writer.update_cell(&mut left.replica, key(number), START_MS, |cell| cell.total = 1);
    }
    talk(&mut left, &mut right, 1);
    let after_one = right.replica.facts().count();
    assert!(after_one <= 50, "{after_one} at once");
    assert!(right.gossip.stats().rate_limited > 0);
    talk(&mut left, &mut right, 40);
    assert!(
        rows(&left.replica) == rows(&right.replica),
        "{} and {} facts",
        left.replica.facts().count(),
        right.replica.facts().count()
    );
}

#[test]
fn lagging_node_catches_up_in_bounded_messages() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    left.gossip.config.message_bytes = 2000;
    let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
    for number in 0..500 {
        writer.update_cell(&mut left.replica, key(number), START_MS, |cell| cell.total = 1);
    }
    let ask = right.gossip.on_tick(&right.replica).messages.remove(0);
    let answer = left
        .gossip
        .on_message(&mut left.replica, 2, &ask.bytes, START_MS)
        .messages
        .remove(0);
    assert!(answer.bytes.len() < 2300, "{} bytes", answer.bytes.len());
    talk(&mut left, &mut right, 40);
    assert!(
        rows(&left.replica) == rows(&right.replica),
        "{} and {} facts",
        left.replica.facts().count(),
        right.replica.facts().count()
    );
    assert_eq!(left.gossip.stats().lag, 0);
}

#[test]
fn a_node_that_joins_has_everything_within_two_rounds() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
    let mut write = |left: &mut Side, numbers: std::ops::Range<usize>| {
        for number in numbers {
            writer.update_cell(&mut left.replica, key(number), START_MS, |cell| cell.total = 1);
        }
    };
    write(&mut left, 0..4_000);
    talk(&mut left, &mut right, 2);
    assert_eq!(right.replica.cell_count(), 4_000);
    assert!(right.gossip.lags(&right.replica).values().all(|lag| *lag == 0));

    // Of what is written now the other one has heard, and has none of it.
    write(&mut left, 4_000..4_007);
    let ask = left.gossip.on_tick(&left.replica).messages.remove(0);
    right
        .gossip
        .on_message(&mut right.replica, 1, &ask.bytes, START_MS);
    assert_eq!(right.gossip.lags(&right.replica), BTreeMap::from([(1, 7)]));
}

/// A peer that had missed a write was told that nothing lay there, because a later one had replaced it. The disk never took the
/// later one, and the node went on with the one that its peer did not ask for.
#[test]
fn write_superseded_by_a_lost_write_is_fetched() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    let origin = FactOrigin { tenant: 1, node: 1 };
    let mut writer = FactWriter::resume(&left.replica, origin, 0);
    let mut write = |left: &mut Side, number| {
        writer.update_cell(&mut left.replica, key(number), START_MS, |cell| cell.total += 1)
    };
    let durable = [write(&mut left, 0), write(&mut left, 1)];
    let versions = left.replica.versions();
    write(&mut left, 0);
    push(&mut left, &mut right, &durable[1..]);
    left.replica = Replica::new(&Params::default());
    left.replica.restore(durable, &versions, START_MS);
    talk(&mut left, &mut right, 1);
    assert_eq!(rows(&left.replica), rows(&right.replica));

    // The counts that a start leaves out are no gap: nothing has to be asked for.
    let mut next = FactWriter::resume(&left.replica, origin, 0).with_seq_floor(seq_at_start(START_MS));
    let first = next.update_cell(&mut left.replica, key(2), START_MS, |cell| cell.total = 1);
    push(&mut left, &mut right, &[first]);
    assert_eq!(right.replica.versions(), left.replica.versions());
}

/// A node had lost what its versions said that it had. For a minute it missed that, and gave it to no other node.
#[test]
fn lost_facts_are_repaired_soon_after_a_restart() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    fill(&mut left);
    talk(&mut left, &mut right, 6);
    let facts = rows(&right.replica);
    let versions = right.replica.versions();
    right.replica = Replica::new(&Params::default());
    right.replica.restore([], &versions, START_MS);
    let is_whole = |right: &Side| rows(&right.replica) == facts;
    talk(&mut left, &mut right, 2);
    assert!(!is_whole(&right), "versions alone do not show it");
    talk(&mut left, &mut right, 10);
    assert!(is_whole(&right));
}

/// Each of sixty-three nodes had one that came back make a tree of hashes at once.
#[test]
fn only_neighbors_check_a_joining_node() {
    let mut left = side(peer(62, &[1], &[]), peer(1, &[1], &[]));
    for node in 2..=64 {
        // Those with odd numbers work for another tenant, and hold nothing of the first one.
        left.gossip.add_peer(peer(node, &[1 + u128::from(node % 2)], &[]));
    }
    let mut checked = Vec::new();
    for _ in 0..200 {
        for sent in left.gossip.on_tick(&left.replica).messages {
            let message = MessageReader::new(&sent.bytes).expect("a message of this program");
            if message.kind == GossipMessageKind::Repair {
                checked.push(sent.to);
            }
        }
    }
    assert_eq!(checked, [64, 1, 2, 4]);
}

#[test]
fn bytes_per_round_are_limited_per_peer() {
    let me = peer(1, &[1], &[]);
    let mut left = side(me, peer(2, &[1], &[]));
    left.gossip.add_peer(peer(3, &[1], &[]));
    left.gossip.config.peer_bytes = 2_000;
    let mut writer = FactWriter::resume(&left.replica, FactOrigin { tenant: 1, node: 1 }, 0);
    let mut sent: BTreeMap<u64, usize> = BTreeMap::new();
    for number in 0..500 {
        let fact = writer.update_cell(&mut left.replica, key(number), START_MS, |cell| cell.total = 1);
        for push in left.gossip.on_local_facts(&left.replica, &[fact]).messages {
            *sent.entry(push.to).or_default() += push.bytes.len();
        }
    }
    assert_eq!(sent.len(), 2, "fresh facts go to every peer");
    assert!(
        sent.values().all(|bytes| (1_900..2_200).contains(bytes)),
        "{sent:?}"
    );
}

/// A message that says of streams how far they have come, and brings nothing of them.
fn claim(streams: impl Iterator<Item = OriginStream>, upto: u64) -> Vec<u8> {
    let pieces = streams.map(|stream| MessageSpan {
        span: VersionSpan {
            stream,
            after: 0,
            upto,
        },
        is_partial: false,
    });
    let mut writing = MessageWriter::new(GossipMessageKind::Push);
    writing.write_facts(&pieces.collect::<Vec<_>>(), SignedBatchEncoder::new(&[]), &[]);
    writing.finish()
}

/// One message of a liar was enough: the node had no count left to write under, and after its next start all that it wrote was
/// older than what others held.
#[test]
fn a_peer_cannot_exhaust_a_nodes_sequence_numbers() {
    let mut side = side(peer(1, &[1], &[]), peer(2, &[1], &[]));
    fill(&mut side);
    let origin = FactOrigin { tenant: 1, node: 1 };
    let head = side.replica.head(origin);
    let stream = OriginStream {
        origin,
        inc: head.inc,
    };
    let latest = seq_at_start(START_MS + SEQ_AHEAD_MS_MAX);
    for (upto, is_believed) in [(u64::MAX, false), (latest + 1, false), (latest, true)] {
        let lie = claim([stream].into_iter(), upto);
        side.gossip.on_message(&mut side.replica, 2, &lie, START_MS);
        assert_eq!(side.replica.head(origin).seq == upto, is_believed, "{upto}");
    }
}

#[test]
fn invented_streams_use_bounded_memory() {
    let mut side = side(peer(1, &[1], &[]), peer(2, &[2], &[]));
    for tenant in [2, 3] {
        let streams = (0..).map(|inc| OriginStream {
            origin: FactOrigin { tenant, node: 2 },
            inc,
        });
        let lie = claim(streams.take(PARTIAL_STREAMS_MAX), 1);
        side.gossip.on_message(&mut side.replica, 2, &lie, START_MS);
        assert_eq!(side.gossip.partial.len(), PARTIAL_STREAMS_MAX);
    }
    assert_eq!(side.gossip.stats().rejected_messages, 0, "both were read");
}

#[test]
fn two_values_under_one_stamp_expose_an_offender() {
    let a = peer(1, &[1], &[]);
    let b = peer(2, &[1], &[]);
    let mut left = side(a.clone(), b.clone());
    let mut right = side(b, a);
    let liar = FactOrigin { tenant: 1, node: 7 };
    for (side, total) in [(&mut left, 1), (&mut right, 2)] {
        let mut writer = FactWriter::new(liar, Stamp { inc: 0, seq: 0 });
        writer.update_cell(&mut side.replica, key(1), START_MS, |cell| cell.total = total);
    }
    let facts: Vec<Fact> = left.replica.facts().collect();
    let push = left
        .gossip
        .on_local_facts(&left.replica, &facts)
        .messages
        .remove(0);
    let output = right
        .gossip
        .on_message(&mut right.replica, 1, &push.bytes, START_MS);
    assert_eq!(output.offenders, BTreeSet::from([liar]));
}
