//! Writes of Rust agents under approvals, holds, cancellations, forks and restarts.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anthill::config::Config;
use anthill::contracts::codes;
use anthill::contracts::job::provenance::ForkRequest;
use anthill::contracts::ports::services::Resumption;
use anthill::{ApprovalVerdict, Context, NoEffect, Result, Runtime, StepEffect, Tool};
use anthill_kit::served::Served;
use futures::future::try_join_all;
use serde_json::json;
use tokio::sync::{Notify, oneshot};

use super::{Order, Shop, builder, failure, submitted};
use crate::cli::workplace;

async fn clerk(context: Context, order: u32) -> Result<Option<u32>> {
    match context.tool("pay", Order { order }).await {
        Err(error) if error.is::<NoEffect>() => Ok(None),
        paid => paid,
    }
}

#[tokio::test]
async fn approval_survives_restart_and_fork_repeats_no_write() {
    let place = workplace();
    let config: Config = toml::from_str("policy.draft_safe = [\"clerk/clerk\"]").expect("a configuration");
    let shop = Shop::default();
    let start = || {
        Runtime::builder(place.path(".anthill"))
            .config(config.clone())
            .tool(shop.tool())
            .agent("clerk", clerk)
            .start()
    };
    let runtime = start().await.expect("it starts");
    let job = submitted(&runtime, "clerk", 1).await;
    assert_eq!(failure(&job).await.code, &codes::JOB_NEEDS_APPROVAL);
    let job_id = job.id();
    runtime.shutdown().await.expect("it stops");
    assert_eq!(place.run(["approval", "list"]).ok().matches("pay").count(), 1);

    let runtime = start().await.expect("it starts");
    let denied = submitted(&runtime, "clerk", 3).await;
    for (job, verdict, expected) in [
        (
            runtime.job(job_id),
            ApprovalVerdict::Edit(Arc::new(json!({ "order": 2 }))),
            Some(2),
        ),
        (denied, ApprovalVerdict::Deny("No.".to_owned()), None),
    ] {
        let call = job.next_approval().await.expect("a list").expect("a call");
        job.decide(&call, verdict, "ann").await.expect("it is recorded");
        assert_eq!(job.output().await, Ok(expected));
    }
    let live = ForkRequest {
        live: true,
        ..ForkRequest::default()
    };
    let fork = runtime.control().fork(job_id, live).await.expect("a fork");
    assert_eq!(runtime.job(fork).output().await, Ok(2));
    assert_eq!(shop.orders(), [2]);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn failed_write_is_in_doubt_unless_keyed_or_no_effect() {
    let place = workplace();
    let fail = |Order { order }| async move {
        match order {
            1 => Err::<u32, _>(NoEffect("declined".to_owned()).into()),
            2 => Err("connection lost".into()),
            _ => panic!("a planted bug"),
        }
    };
    let keys = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&keys);
    let flaky = Tool::idempotent(
        "flaky",
        "Fails once.",
        Duration::from_hours(1),
        move |_: Order, key| {
            let mut keys = seen.lock().expect("a lock");
            keys.push(key);
            std::future::ready(if keys.len() > 1 {
                Ok(true)
            } else {
                Err("connection lost".into())
            })
        },
    );
    let runtime = builder(&place, None)
        .tool(Tool::write("pay", "Fails.", fail))
        .tool(flaky)
        .agent("clerk", clerk)
        .agent("own", move |context: Context, order| async move {
            Ok(context
                .step(StepEffect::Write, "own", Order { order }, fail)
                .await
                .ok())
        })
        .agent("keyed", |context: Context, order| async move {
            context.tool::<bool>("flaky", Order { order }).await
        })
        .start()
        .await
        .expect("it starts");
    for agent in ["clerk", "own"] {
        assert_eq!(
            submitted(&runtime, agent, 1).await.output().await,
            Ok(None::<u32>)
        );
        for order in [2, 3] {
            let error = failure(&submitted(&runtime, agent, order).await).await;
            assert_eq!(error.code, &codes::JOB_IN_DOUBT, "{error}");
        }
    }
    assert_eq!(submitted(&runtime, "keyed", 1).await.output().await, Ok(true));
    let keys = keys.lock().expect("a lock").clone();
    assert_eq!(keys, [&*keys[0]; 2]);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn a_cancel_drops_the_agent() {
    let place = workplace();
    let (alive, dropped) = oneshot::channel::<()>();
    let alive = Mutex::new(Some(alive));
    let started = Arc::new(Notify::new());
    let starting = Arc::clone(&started);
    let agent = move |_: Context, (): ()| {
        let alive = alive.lock().expect("a lock").take();
        starting.notify_one();
        async move {
            let _alive = alive;
            std::future::pending::<Result<()>>().await
        }
    };
    let runtime = builder(&place, None)
        .agent("endless", agent)
        .start()
        .await
        .expect("it starts");
    let job = submitted(&runtime, "endless", ()).await;
    started.notified().await;
    job.cancel().await.expect("it is cancelled");
    assert!(
        tokio::time::timeout(Duration::from_mins(1), dropped)
            .await
            .is_ok()
    );
    assert_eq!(failure(&job).await.code, &codes::JOB_CANCELLED);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn daemon_holds_and_limits_apply_to_an_application() {
    let served = Served::start_in(workplace(), "");
    served.place.run(["kill", "effects"]).ok();
    let (place, _) = served.stop();
    let shop = Shop::default();
    let runtime = builder(&place, None)
        .tool(shop.tool())
        .agent("clerk", clerk)
        .start()
        .await
        .expect("it starts");
    let error = failure(&submitted(&runtime, "clerk", 1).await).await;
    assert!(error.message.contains("effects"), "{error}");
    assert!(shop.orders().is_empty());
    runtime.shutdown().await.expect("it stops");

    let (place, _) = Served::start("budget.day.usd = 5\n").stop();
    let error = builder(&place, None).start().await.err().expect("it is rejected");
    assert!(error.message.contains("budgets"), "{error}");
}

#[tokio::test]
async fn concurrent_writes_keep_their_approvals_in_any_order() {
    let place = workplace();
    let shop = Shop::default();
    let starts = Shop::default();
    let agent = move |context: Context, (): ()| {
        let mut orders = [1, 2, 3];
        orders.rotate_left(starts.note(0) % 3);
        async move {
            let paid = try_join_all(orders.map(|order| context.tool::<u32>("pay", Order { order }))).await?;
            Ok(paid.iter().sum::<u32>())
        }
    };
    let parts = Runtime::builder(place.path(".anthill"))
        .tool(shop.tool())
        .agent("clerk", agent);
    let runtime = parts.start().await.expect("it starts");
    let job = submitted(&runtime, "clerk", ()).await;
    let mut approvals = 0;
    while let Some(call) = job.next_approval().await.expect("a list") {
        job.decide(&call, ApprovalVerdict::Approve, "ann")
            .await
            .expect("it is recorded");
        approvals += 1;
    }
    assert_eq!(job.output().await, Ok(6));
    assert_eq!((approvals, shop.orders().len()), (3, 3));
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn job_approved_by_cli_waits_for_its_application() {
    let place = workplace();
    let shop = Shop::default();
    let start = || {
        Runtime::builder(place.path(".anthill"))
            .tool(shop.tool())
            .agent("clerk", clerk)
            .start()
    };
    let runtime = start().await.expect("it starts");
    let job = submitted(&runtime, "clerk", 1).await;
    let call = job.next_approval().await.expect("a list").expect("a call");
    runtime.shutdown().await.expect("it stops");
    let approval_id = call.row.approval.expect("a request").approval_id;
    let approved = place.run(["approval", "approve", &approval_id.to_string()]);
    assert!(
        approved.stderr().contains("daemon or application"),
        "{approved:?}"
    );

    let runtime = start().await.expect("it starts");
    runtime
        .control()
        .resume(job.id(), Resumption::default())
        .await
        .expect("it resumes");
    assert_eq!(runtime.job(job.id()).output().await, Ok(1));
    assert_eq!(shop.orders(), [1]);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn shutdown_drains_a_write_and_restart_resumes() {
    let place = workplace();
    let shop = Shop::default();
    let writing = Arc::new(Notify::new());
    let start = || {
        let parts = (shop.clone(), Arc::clone(&writing));
        let agent = move |context: Context, (): ()| {
            let (shop, writing) = parts.clone();
            async move {
                for order in 1..=3 {
                    let work = |_| async {
                        writing.notify_one();
                        tokio::time::sleep(Duration::from_millis(300)).await;
                        Ok(shop.note(order))
                    };
                    context
                        .step(StepEffect::Write, "pay", Order { order }, work)
                        .await?;
                }
                Ok(())
            }
        };
        builder(&place, None).agent("clerk", agent).start()
    };
    let runtime = start().await.expect("it starts");
    let job_id = submitted(&runtime, "clerk", ()).await.id();
    writing.notified().await;
    runtime.shutdown().await.expect("it stops");
    assert!(shop.orders().starts_with(&[1]));
    let runtime = start().await.expect("it starts");
    assert_eq!(runtime.job(job_id).output().await, Ok(()));
    assert_eq!(shop.orders(), [1, 2, 3]);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn an_agent_cannot_finish_without_its_approved_write() {
    let place = workplace();
    let starts = Shop::default();
    let fickle = move |context: Context, order: u32| {
        let is_first = starts.note(0) == 1;
        async move {
            if is_first {
                clerk(context, order).await
            } else {
                Ok(None)
            }
        }
    };
    let parts = Runtime::builder(place.path(".anthill"))
        .tool(Shop::default().tool())
        .agent("clerk", fickle);
    let runtime = parts.start().await.expect("it starts");
    let job = submitted(&runtime, "clerk", 1).await;
    let call = job.next_approval().await.expect("a list").expect("a call");
    job.decide(&call, ApprovalVerdict::Approve, "ann")
        .await
        .expect("it is recorded");
    let error = failure(&job).await;
    assert!(error.message.contains("diverged"), "{error}");
    runtime.shutdown().await.expect("it stops");
}
