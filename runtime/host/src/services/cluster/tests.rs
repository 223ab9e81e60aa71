//! Tests of cluster nodes on in-memory tables, with a paused clock.

use std::sync::atomic::AtomicBool;

use anthill_contracts::codes;
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::cluster::Poll;
use anthill_contracts::ports::control::ControlSpace;
use tokio::time::{Instant, sleep};

use super::*;

const LEASE: Duration = Duration::from_secs(2);

struct PausedClock(Instant);

impl PausedClock {
    #[expect(clippy::disallowed_methods, reason = "this is the clock of the test")]
    fn new() -> Self {
        Self(Instant::now())
    }
}

impl Clock for PausedClock {
    fn now(&self) -> Timestamp {
        Timestamp(0)
    }

    fn mono(&self) -> Duration {
        self.0.elapsed()
    }
}

struct Rig {
    store: Arc<MemoryCoordinator>,
    clock: Arc<dyn Clock>,
}

impl Rig {
    fn new() -> Self {
        Self {
            store: Arc::default(),
            clock: Arc::new(PausedClock::new()),
        }
    }

    async fn join(&self, name: &str) -> Cluster {
        let arguments = ClusterArguments {
            node_id: crate::boot::new_node_id(&*self.clock),
            card: NodeCard {
                name: name.to_owned(),
                lease_ms: 2_000,
                ..NodeCard::default()
            },
            prompt: Arc::clone(&self.store) as _,
            patient: Arc::clone(&self.store) as _,
            clock: Arc::clone(&self.clock),
        };
        Cluster::join(arguments).await.expect("it joins")
    }
}

fn freeze(node: &Cluster) {
    lock(&node.0.tasks).abort_all();
}

#[tokio::test(start_paused = true)]
async fn a_kill_waits_until_a_silent_node_has_lost_its_lease() {
    let rig = Rig::new();
    let one = rig.join("one").await;
    let two = rig.join("two").await;
    two.update_card(|card| card.jobs_max = 5).await.expect("a card");
    sleep(3 * LEASE).await;
    assert_eq!(one.cards()[&two.node_id()].jobs_max, 5);
    assert!(one.is_leader() && !two.is_leader() && two.is_responsive(one.node_id()));

    freeze(&one);
    let frozen_at = rig.clock.mono();
    rig.store.tables().bump_version(ControlSpace::Holds);
    two.wait_until_applied().await.expect("the other node is expired");
    assert!(rig.clock.mono() < frozen_at + LEASE + Duration::from_secs(1));
    assert!(!one.is_lease_valid() && !one.is_leader() && two.is_leader());

    one.spawn(one.clone().poll_loop());
    one.wait_until_lost().await;
    assert!(!one.is_lease_valid() && !two.is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_apply_a_change_stops_trusting_its_lease() {
    let rig = Rig::new();
    let one = rig.join("one").await;
    let two = rig.join("two").await;
    let calls = Arc::new(AtomicU64::new(0));
    let fails = Arc::new(AtomicBool::new(false));
    let counted = Arc::clone(&calls);
    let failing = Arc::clone(&fails);
    two.on_change(&[ControlSpace::Holds], move || {
        counted.fetch_add(1, Ordering::Relaxed);
        let failure = failing
            .load(Ordering::Relaxed)
            .then(|| UserError::new(&codes::DEFECT, "no"));
        async move { failure.map_or(Ok(()), Err) }.boxed()
    });
    for (space, expected) in [
        (ControlSpace::Keys, 1),
        (ControlSpace::Keys, 1),
        (ControlSpace::Holds, 2),
    ] {
        rig.store.tables().bump_version(space);
        one.wait_until_applied().await.expect("it is applied");
        assert_eq!(calls.load(Ordering::Relaxed), expected);
    }

    fails.store(true, Ordering::Relaxed);
    rig.store.tables().bump_version(ControlSpace::Holds);
    let error = one.wait_until_applied().await.expect_err("one node is behind");
    assert!(error.message.contains("but `two` did not confirm"), "{error}");
    assert!(one.is_lease_valid() && !two.is_lease_valid() && !two.is_lost());
    fails.store(false, Ordering::Relaxed);
    two.wait_for_valid_lease().await;
}

#[tokio::test(start_paused = true)]
async fn a_command_is_handled_once_and_fails_when_its_recipient_departs() {
    let rig = Rig::new();
    let one = rig.join("one").await;
    let two = rig.join("two").await;
    let calls = Arc::new(AtomicU64::new(0));
    let serve_late = async {
        sleep(LEASE).await;
        two.serve("count", move |step: u64| {
            let before = calls.fetch_add(step, Ordering::Relaxed);
            assert_ne!(step, 0, "a handler that panics");
            sleep(LEASE).map(move |()| Ok(before + step)).boxed()
        });
    };
    let count = async |step: u64| one.request::<_, u64>(two.node_id(), "count", &step).await;
    assert_eq!(tokio::join!(count(1), serve_late).0, Ok(1));
    assert_eq!(count(0).await.map_err(|error| error.code), Err(&codes::DEFECT));
    assert_eq!(count(1).await, Ok(2));
    assert_eq!(two.request(two.node_id(), "count", &1).await, Ok(3));
    let unknown = one.request::<_, ()>(two.node_id(), "other", &()).await;
    assert!(unknown.is_err_and(|error| error.message.contains("no handler for `other`")));

    let (asked, ()) = tokio::join!(count(1), sleep(LEASE / 2).then(|()| two.leave()));
    assert_eq!(asked.map_err(|error| error.code), Err(&codes::OWNER_CHANGED));
    sleep(LEASE).await;
    let node_id = two.node_id();
    let renewal = None;
    let poll = Poll { node_id, renewal };
    assert_eq!(rig.store.tables().poll(poll).commands, []);
}

#[tokio::test(start_paused = true)]
async fn idle_nodes_poll_rarely_and_single_daemons_never() {
    let rig = Rig::new();
    let alone = Cluster::standalone(NodeId::new(1, 1), Arc::clone(&rig.clock));
    let node = rig.join("one").await;
    let own_polls = alone.subscribe_to_polls();
    let mut polls = node.subscribe_to_polls();
    let mut count = 0;
    while rig.clock.mono() < Duration::from_secs(10) {
        polls.changed().await.expect("it polls");
        count += 1;
    }
    assert!((30..40).contains(&count), "{count}");
    assert!(alone.is_leader() && own_polls.has_changed().is_ok_and(|has_changed| !has_changed));
}

#[tokio::test(start_paused = true)]
async fn direct_command_is_handled_once_despite_message_loss() {
    // A request's delay, whether the reply arrives, the handler's time, and the most seconds in all.
    for (delay, is_replied, work, most) in [
        (0, true, 0, 0),
        (0, false, 0, 3),
        (0, true, 100, 100),
        (0, false, 100, 101),
        (9, true, 0, 3),
    ] {
        let rig = Rig::new();
        let one = rig.join("one").await;
        let two = rig.join("two").await;
        sleep(LEASE).await;
        let calls = Arc::new(AtomicU64::default());
        let count = Arc::clone(&calls);
        two.serve("count", move |(): ()| {
            let before = count.fetch_add(1, Ordering::Relaxed);
            Box::pin(sleep(Duration::from_secs(work)).map(move |()| Ok(before)))
        });
        for (from, to, delay) in [
            (&one, two.clone(), delay),
            (&two, one.clone(), if is_replied { 0 } else { 9999 }),
        ] {
            let in_flight = Mutex::new(JoinSet::new());
            from.set_relay_link(Box::new(move |number, message| {
                let to = to.clone();
                lock(&in_flight)
                    .spawn(sleep(Duration::from_secs(delay)).map(move |()| to.on_relayed(number, &message)));
                true
            }));
        }
        let asking = one.request_directly(two.node_id(), "count", &());
        assert_eq!(
            timeout(Duration::from_millis(most * 1000 + 5), asking).await,
            Ok(Ok(0))
        );
        sleep(Duration::from_secs(20)).await;
        assert_eq!(calls.load(Ordering::Relaxed), 1);
    }
}
