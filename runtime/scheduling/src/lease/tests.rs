//! Validity of a node's own lease, and expiry of its peers.

use anthill_contracts::ports::cluster::Heartbeat;
use anthill_contracts::ports::control::ControlSpace;

use super::*;

const OWN: NodeId = NodeId::from_bytes([1; 16]);
const PEER: NodeId = NodeId::from_bytes([2; 16]);

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A node with a lease of 10 s, beside a peer with a lease of 3 s.
struct Rig {
    lease: NodeLease,
    polled: ClusterPollResult,
    now: Duration,
}

impl Rig {
    fn new() -> Self {
        let heartbeat = |node_id| Heartbeat {
            node_id,
            rank: 0,
            renewals: 0,
            applied: 0,
            jobs: 0,
            card_version: 1,
        };
        Self {
            lease: NodeLease::new(OWN, ms(10_000)),
            polled: ClusterPollResult {
                nodes: vec![heartbeat(OWN), heartbeat(PEER)],
                ..ClusterPollResult::default()
            },
            now: Duration::ZERO,
        }
    }

    /// Polls for so long, and returns whether the peer is to be expired.
    fn poll(&mut self, took_ms: u64) -> bool {
        let card = NodeCard {
            lease_ms: 3_000,
            ..NodeCard::default()
        };
        let sent = self.now;
        self.now += ms(took_ms);
        let expired = self.lease.on_poll(CompletedPoll {
            poll: self.lease.next_poll(sent, 0),
            sent,
            received: self.now,
            polled: &self.polled,
            cards: &[(PEER, card)].into(),
        });
        !expired.is_empty()
    }

    /// Returns the number of polls of this length until the peer is expired.
    fn polls_until_expiry(&mut self, took_ms: u64) -> Option<u32> {
        (1..100).find(|_| self.poll(took_ms))
    }
}

#[test]
fn validity_starts_when_the_renewal_is_sent() {
    let mut rig = Rig::new();
    assert_eq!(rig.lease.trusted_until(), Duration::ZERO);
    rig.poll(1_500);
    assert_eq!(rig.lease.trusted_until(), ms(9_000));
    rig.poll(500);
    assert_eq!(rig.lease.trusted_until(), ms(9_000), "a read extends nothing");
    rig.poll(100);
    rig.lease.on_failure();
    assert_eq!(rig.lease.trusted_until(), ms(11_000));
}

#[test]
fn state_changes_and_failures_trigger_a_renewal() {
    let mut rig = Rig::new();
    rig.poll(1);
    assert_eq!(rig.lease.next_poll(ms(1), 0).renewal, None);
    assert!(rig.lease.next_poll(ms(1), 1).renewal.is_some());
    let mut failed = rig.lease.clone();
    failed.on_failure();
    assert!(failed.next_poll(ms(1), 0).renewal.is_some());
    rig.lease.on_applied(4);
    assert_eq!(
        rig.lease.next_poll(ms(1), 0).renewal,
        Some(Renewal { applied: 4, jobs: 0 })
    );
}

#[test]
fn a_renewal_is_trusted_once_its_control_version_is_applied() {
    let mut rig = Rig::new();
    for version in [1, 1, 2] {
        rig.polled.versions.insert(ControlSpace::Holds, version);
        rig.poll(2_000);
    }
    assert_eq!(rig.lease.trusted_until(), Duration::ZERO);
    rig.lease.on_applied(1);
    assert_eq!(rig.lease.trusted_until(), ms(11_000));
}

#[test]
fn missing_node_loses_its_lease_permanently() {
    let mut rig = Rig::new();
    rig.poll(1);
    let own = rig.polled.nodes.remove(0);
    rig.poll(1);
    rig.polled.nodes.push(own);
    assert_eq!(rig.polls_until_expiry(300), None);
    assert!(rig.lease.is_over());
    assert_eq!(rig.lease.trusted_until(), Duration::ZERO);
}

#[test]
fn renewal_failure_or_gap_resets_peer_expiry() {
    let interruptions: [fn(&mut Rig); 3] = [
        |rig| rig.polled.nodes[1].renewals += 1,
        |rig| rig.lease.on_failure(),
        |rig| rig.now += ms(60_000),
    ];
    for interrupt in interruptions {
        let mut rig = Rig::new();
        assert!((0..10).all(|_| !rig.poll(300)));
        assert!(rig.lease.is_overdue(PEER));
        interrupt(&mut rig);
        assert!(!rig.poll(300) && !rig.lease.is_overdue(PEER));
        assert_eq!(rig.polls_until_expiry(300), Some(10));
    }
}

#[test]
fn slow_polls_only_delay_expiry() {
    assert_eq!(Rig::new().polls_until_expiry(1_400), Some(5));
    assert_eq!(Rig::new().polls_until_expiry(5_000), Some(6));
}

#[test]
fn an_older_snapshot_confirms_no_version() {
    let mut polled = ClusterPollResult::default();
    assert!(!is_applied_everywhere(&polled, 2));
    polled = Rig::new().polled;
    polled.versions.insert(ControlSpace::Keys, 2);
    polled.nodes[0].applied = 2;
    assert!(!is_applied_everywhere(&polled, 2));
    polled.nodes.pop();
    assert!(is_applied_everywhere(&polled, 2));
}
