//! One test for each observed way in which `ractor-supervisor` 0.2 loses a subtree.

use super::super::*;
use super::rig::{DEADLINE, Plan, PuppetMessage, Rig, settle};
use crate::child_spec::{Restart, Shutdown, Strategy};
use crate::strategy::ChildStatus;

const SECOND: Duration = Duration::from_secs(1);

fn spec(strategy: Strategy) -> SupervisorSpec {
    SupervisorSpec::new("top").strategy(strategy)
}

async fn assert_up(rig: &Rig, supervisor: &SupervisorHandle, ids: &[&str]) {
    for id in ids {
        assert_eq!(
            rig.status(supervisor, id).await,
            Some(ChildStatus::Running),
            "{id}"
        );
    }
}

/// S1b: two siblings failed while the supervisor was starting children; each failure became a full restart, and the
/// second one killed children that were healthy again.
#[tokio::test(start_paused = true)]
async fn s1b_simultaneous_failures_cause_one_group_restart() {
    let rig = Rig::default();
    let (supervisor, _task) = rig.supervise(spec(Strategy::OneForAll), &["a", "b", "c"]).await;
    rig.plan("a", [Plan::Take(SECOND)]);
    rig.tell("a", PuppetMessage::Crash);
    rig.tell("b", PuppetMessage::Crash);
    rig.wait_count("start c", 2).await;
    settle().await;
    for id in ["a", "b", "c"] {
        assert_eq!(rig.count(&format!("start {id}")), 2, "{id}");
    }
    assert_eq!(rig.events().len(), 1, "one restart: {:?}", rig.events());
    assert_up(&rig, &supervisor, &["a", "b", "c"]).await;
}

/// S2: a sibling was busy in synchronous code; the supervisor slept ten milliseconds, started the new one into the
/// old one's name, and melted down.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn s2_a_group_restart_waits_for_a_blocked_sibling() {
    let rig = Rig::default();
    let (supervisor, _task) = rig.supervise(spec(Strategy::OneForAll), &["a", "b"]).await;
    let (hold, gate) = std::sync::mpsc::sync_channel::<()>(0);
    settle().await;
    rig.tell("b", PuppetMessage::Block(gate));
    settle().await;
    rig.tell("a", PuppetMessage::Crash);
    rig.wait_for("the stop of b", |rig| rig.events().len() == 1).await;
    settle().await;
    assert_eq!(
        rig.count("start b"),
        1,
        "nothing starts before the old one is gone"
    );
    assert_eq!(
        rig.status(&supervisor, "b").await,
        Some(ChildStatus::Stopping),
        "the supervisor answers meanwhile"
    );
    drop(hold);
    rig.wait_count("start b", 2).await;
    let lines = rig.lines();
    let at = |line: &str| lines.iter().rposition(|seen| seen == line);
    assert!(at("gone b") < at("start a"), "{lines:?}");
    rig.wait_for("both up", |rig| rig.count("start a") == 2).await;
    assert_eq!(rig.events().len(), 1, "one restart: {:?}", rig.events());
}

/// S3: a dynamic start that failed returned Ok, was retried, and then took its healthy siblings along.
#[tokio::test(start_paused = true)]
async fn s3_failed_dynamic_start_only_returns_an_error() {
    for strategy in [Strategy::OneForOne, Strategy::OneForAll, Strategy::RestForOne] {
        let rig = Rig::default();
        let (supervisor, _task) = rig.supervise(spec(strategy), &["a"]).await;
        for plan in [Plan::Refuse, Plan::Panic, Plan::PanicBeforeTheActor] {
            rig.plan("b", [plan]);
            let added = supervisor
                .start_child(ChildSpec::worker("b"), rig.start("b"), DEADLINE)
                .await;
            let refused = matches!(added, Err(SupervisorError::Command(CommandError::StartFailed(ref why))) if why.contains("told"));
            assert!(refused, "{added:?}");
        }
        settle().await;
        assert_eq!(rig.status(&supervisor, "b").await, None);
        assert_eq!(rig.lines(), ["start a"]);
        assert_eq!(rig.events(), []);
    }
}

/// S4: a dynamic start with a used id returned Ok, and the first child died of it.
#[tokio::test(start_paused = true)]
async fn s4_duplicate_id_is_rejected() {
    let rig = Rig::default();
    let (supervisor, _task) = rig.supervise(spec(Strategy::OneForOne), &["a"]).await;
    let again = supervisor
        .start_child(ChildSpec::worker("a"), rig.start("a"), DEADLINE)
        .await;
    assert_eq!(again, Err(CommandError::AlreadyStarted.into()));
    supervisor
        .terminate_child(&"a".into(), DEADLINE)
        .await
        .expect("a runs");
    let present = supervisor
        .start_child(ChildSpec::worker("a"), rig.start("a"), DEADLINE)
        .await;
    assert_eq!(present, Err(CommandError::AlreadyPresent.into()));
    assert_eq!(rig.lines(), ["start a", "stop a", "gone a"]);
}

/// S5: a child that was terminated while it waited for its restart came back.
#[tokio::test(start_paused = true)]
async fn s5_a_child_terminated_in_backoff_stays_down() {
    for strategy in [Strategy::OneForOne, Strategy::OneForAll, Strategy::RestForOne] {
        let rig = Rig::default();
        let spec = spec(strategy).backoff(10 * SECOND, 10 * SECOND);
        let (supervisor, _task) = rig.supervise(spec, &["a"]).await;
        rig.tell("a", PuppetMessage::Crash);
        rig.wait_for("the backoff", |rig| rig.events().len() == 1).await;
        assert_eq!(rig.status(&supervisor, "a").await, Some(ChildStatus::Restarting));
        supervisor
            .terminate_child(&"a".into(), DEADLINE)
            .await
            .expect("a is known");
        tokio::time::sleep(60 * SECOND).await;
        assert_eq!(rig.count("start a"), 1);
        assert_eq!(rig.status(&supervisor, "a").await, Some(ChildStatus::Down));
        supervisor
            .restart_child(&"a".into(), DEADLINE)
            .await
            .expect("a is down");
        assert_up(&rig, &supervisor, &["a"]).await;
    }
}

/// S6: a killed transient child (a watchdog does that) was taken for a normal exit.
#[tokio::test(start_paused = true)]
async fn s6_a_killed_transient_child_is_restarted() {
    let rig = Rig::default();
    let child = ChildSpec::worker("a").restart(Restart::Transient);
    let arguments = rig
        .arguments(spec(Strategy::OneForOne))
        .child(child, rig.start("a"));
    let (supervisor, _task) = SupervisorHandle::start(arguments).await.expect("a starts");
    rig.puppet("a").kill();
    rig.wait_count("start a", 2).await;
    rig.tell("a", PuppetMessage::Finish);
    rig.wait_count("stop a", 1).await;
    settle().await;
    assert_eq!(
        rig.count("start a"),
        2,
        "a normal exit is the end of a transient child"
    );
    assert_eq!(rig.status(&supervisor, "a").await, Some(ChildStatus::Down));
}

/// S7b: the exit of a linked actor that is no child ended the supervisor.
#[tokio::test(start_paused = true)]
async fn s7b_exits_of_unknown_actors_are_ignored() {
    let rig = Rig::default();
    let cell = Arc::new(std::sync::Mutex::new(None));
    let stash = Arc::clone(&cell);
    let spy = StartFn::new(move |ctx| {
        *stash.lock().expect("nothing panics here") = Some(ctx.supervisor.clone());
        async { Err(StartError::Failed("only looking".into())) }
    });
    let (supervisor, _task) = rig.supervise(spec(Strategy::OneForAll), &["a"]).await;
    let looked = supervisor
        .start_child(ChildSpec::worker("spy"), spy, DEADLINE)
        .await;
    assert!(looked.is_err());
    let parent = cell
        .lock()
        .expect("nothing panics here")
        .clone()
        .expect("the spy has run");

    // The same kind of actor, linked to the supervisor behind its back.
    let stranger = rig.start("stranger");
    let ctx = StartContext {
        supervisor: parent,
        incarnation: crate::strategy::Incarnation(0),
    };
    for message in [PuppetMessage::Finish, PuppetMessage::Crash] {
        let started = stranger.call(ctx.clone()).await.expect("the stranger starts");
        rig.tell("stranger", message);
        started.task.await.expect("ractor catches panics");
        settle().await;
    }
    assert_up(&rig, &supervisor, &["a"]).await;
    assert_eq!(rig.count("start a"), 1);
}

/// S8: a stop killed the children: no order, and their `post_stop` did not run.
#[tokio::test(start_paused = true)]
async fn s8_children_stop_gracefully_in_reverse_order() {
    let rig = Rig::default();
    let (supervisor, task) = rig.supervise(spec(Strategy::OneForOne), &["a", "b", "c"]).await;
    rig.clear();
    supervisor.stop("the test is over");
    task.await.expect("ractor catches panics");
    assert_eq!(
        rig.lines(),
        ["stop c", "gone c", "stop b", "gone b", "stop a", "gone a"]
    );
}

/// S9: `spawn` returned before any child had started.
#[tokio::test(start_paused = true)]
async fn s9_start_returns_when_the_children_have_started() {
    let rig = Rig::default();
    rig.plan("a", [Plan::Take(5 * SECOND)]);
    let (supervisor, _task) = rig.supervise(spec(Strategy::OneForOne), &["a", "b"]).await;
    assert_eq!(rig.lines(), ["start a", "start b"]);
    assert_up(&rig, &supervisor, &["a", "b"]).await;
}

/// S10: with `max_children` reached by a dynamic start during a backoff, the retry ended the supervisor.
#[tokio::test(start_paused = true)]
async fn s10_child_in_backoff_counts_toward_the_limit() {
    let rig = Rig::default();
    let spec = spec(Strategy::OneForOne)
        .backoff(10 * SECOND, 10 * SECOND)
        .children_max(2);
    let (supervisor, _task) = rig.supervise(spec, &["a"]).await;
    rig.tell("a", PuppetMessage::Crash);
    rig.wait_for("the backoff", |rig| rig.events().len() == 1).await;
    supervisor
        .start_child(ChildSpec::worker("b"), rig.start("b"), DEADLINE)
        .await
        .expect("there is room");
    let third = supervisor
        .start_child(ChildSpec::worker("c"), rig.start("c"), DEADLINE)
        .await;
    assert_eq!(third, Err(CommandError::Full.into()));
    rig.wait_count("start a", 2).await;
    assert_up(&rig, &supervisor, &["a", "b"]).await;
}

/// S11: with backoff, dependents kept running on a dead child until it came back.
#[tokio::test(start_paused = true)]
async fn s11_dependents_are_stopped_before_the_backoff() {
    let rig = Rig::default();
    let spec = spec(Strategy::RestForOne).backoff(10 * SECOND, 10 * SECOND);
    let (supervisor, _task) = rig.supervise(spec, &["a", "b", "c"]).await;
    rig.clear();
    rig.tell("b", PuppetMessage::Crash);
    rig.wait_count("gone c", 1).await;
    assert_eq!(rig.lines(), ["gone b", "stop c", "gone c"]);
    assert_eq!(rig.status(&supervisor, "b").await, Some(ChildStatus::Restarting));
    assert_eq!(rig.status(&supervisor, "c").await, Some(ChildStatus::Restarting));
    rig.wait_count("start c", 1).await;
    assert_eq!(rig.lines_of("start"), ["start b", "start c"]);
    assert_up(&rig, &supervisor, &["a", "b", "c"]).await;
}

/// Predicted by reading and never reproduced there: `terminate_child` that meets the child's own crash.
#[tokio::test(start_paused = true)]
async fn terminate_racing_a_crash_leaves_child_down() {
    let rig = Rig::default();
    let spec = spec(Strategy::OneForOne).intensity(1_000, SECOND);
    let (supervisor, _task) = rig.supervise(spec, &["a"]).await;
    for round in 0..200_u64 {
        rig.tell("a", PuppetMessage::Crash);
        for _ in 0..round % 8 {
            tokio::task::yield_now().await;
        }
        supervisor
            .terminate_child(&"a".into(), DEADLINE)
            .await
            .expect("a is known");
        settle().await;
        assert_eq!(
            rig.status(&supervisor, "a").await,
            Some(ChildStatus::Down),
            "round {round}"
        );
        supervisor
            .restart_child(&"a".into(), DEADLINE)
            .await
            .expect("a is down");
    }
}

/// The name of a dead child must be free before its restart: ractor frees it only when the task gets to run.
#[tokio::test(start_paused = true)]
async fn restarted_subtree_can_reuse_its_names() {
    let rig = Rig::default();
    let names = NameRegistry::default();
    let inner = rig
        .arguments(SupervisorSpec::new("inner"))
        .named(&names, "inner")
        .child(
            ChildSpec::worker("leaf").shutdown(Shutdown::Within(SECOND)),
            rig.start("leaf"),
        );
    let outer = rig
        .arguments(spec(Strategy::OneForOne).intensity(100, SECOND))
        .child(ChildSpec::supervisor("inner"), StartFn::supervisor(inner));
    let (_supervisor, _task) = SupervisorHandle::start(outer).await.expect("all start");
    for round in 1..50 {
        names.find::<SupervisorHandle>("inner").expect("it is up").kill();
        rig.wait_count("start leaf", round + 1).await;
        settle().await;
    }
}
