//! Inputs, outputs, model calls and restarts of Rust agents.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anthill::config::{Config, Overrides};
use anthill::contracts::job::run::JobUpdate;
use anthill::contracts::ports::conversations::{ConversationEvent, ConversationUpdate, NewMessage};
use anthill::{Agent, Context, RestartStrategy, Result, Runtime, StepEffect, Submission, Supervision, Tool};
use anthill_kit::model_server::{ModelServer, ToolAsk};
use futures::future::try_join_all;
use futures::{FutureExt as _, TryStreamExt as _};
use serde_json::{Value, json};

use super::{Order, Shop, builder, failure, submitted};
use crate::cli::workplace;

struct Prefix(&'static str);

impl Agent<String> for Prefix {
    type Output = String;

    async fn run(&self, _: Context, input: String) -> Result<String> {
        Ok(format!("{}{input}", self.0))
    }
}

#[tokio::test]
async fn two_runtimes_in_one_process_have_their_own_agents() {
    let places = [workplace(), workplace()];
    let mut runtimes = Vec::new();
    for (place, prefix) in places.iter().zip(["a ", "b "]) {
        runtimes.push(
            builder(place, None)
                .agent("mark", Prefix(prefix))
                .start()
                .await
                .expect("it starts"),
        );
    }
    let held = builder(&places[0], None).start().await.err();
    assert_eq!(held.map(|error| error.code.id), Some("AH0201"));
    for (runtime, expected) in runtimes.into_iter().zip(["a x", "b x"]) {
        let job = submitted(&runtime, "mark", "x").await;
        assert_eq!(job.output().await, Ok(expected.to_owned()));
        let updates: Vec<_> = job
            .events()
            .await
            .expect("a stream")
            .try_collect()
            .await
            .expect("events");
        assert!(matches!(
            updates[..],
            [JobUpdate::Events(_), .., JobUpdate::Ended(_)]
        ));
        runtime.shutdown().await.expect("it stops");
    }
}

#[tokio::test]
async fn values_round_trip_through_inputs_tools_and_outputs() {
    let place = workplace();
    // It replaces the tool that conversations have under this name.
    let echo = Tool::read("remember", "Echoes.", |arguments: Value| async move {
        Ok(arguments["value"].clone())
    });
    let agent = |context: Context, value: Value| async move {
        let value: Value = context.tool("remember", json!({ "value": value })).await?;
        let work = |arguments: Value| async move { Ok(arguments["value"].clone()) };
        context
            .step(StepEffect::Write, "copy", json!({ "value": value }), work)
            .await
    };
    let runtime = builder(&place, None)
        .tool(echo)
        .agent("echo", agent)
        .start()
        .await
        .expect("it starts");
    let long = "é\n".repeat(50_000);
    for value in [
        json!("42"),
        json!("\"quoted\""),
        json!(""),
        json!(" a\n"),
        json!("page 1\u{c}\u{1b}[0m\u{7f}"),
        json!(null),
        json!(u64::MAX),
        json!([0.1, {}]),
        json!({ "lessons": [1], "{{ x }}": "" }),
        json!(long),
    ] {
        let output = submitted(&runtime, "echo", &value).await.output().await;
        assert!(
            output.as_ref() == Ok(&value),
            "{:.200}",
            format!("{output:?} for {value}")
        );
    }
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn a_panic_restarts_an_agent_without_paying_or_writing_again() {
    let place = workplace();
    let model = ModelServer::start(|call| call.says(r#"{"order": 7}"#));
    let shop = Shop::default();
    let starts = Shop::default();
    let agent = move |context: Context, panics: usize| {
        let start = starts.note(0);
        async move {
            let order: Order = context.ask_for("Which order?").await?;
            let paid: u32 = context.tool("pay", order).await?;
            assert!(start > panics, "a planted bug");
            Ok(paid)
        }
    };
    let parts = builder(&place, Some(&model))
        .tool(shop.tool())
        .agent("clerk", agent);
    let runtime = parts.start().await.expect("it starts");
    assert_eq!(submitted(&runtime, "clerk", 1).await.output().await, Ok(7));
    assert_eq!(shop.orders(), [7]);
    assert_eq!(model.calls().len(), 1);

    let error = failure(&submitted(&runtime, "clerk", 1000).await).await;
    assert!(error.message.contains("a planted bug"), "{error}");
    assert_eq!(shop.orders(), [7, 7]);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn a_budget_stops_an_agent_before_its_call() {
    let place = workplace();
    let model = ModelServer::start(|call| call.says("Yes."));
    let agent = |context: Context, (): ()| async move {
        Ok(context.ask("Well? ".repeat(500)).await.unwrap_or_default())
    };
    let runtime = builder(&place, Some(&model))
        .agent("asker", agent)
        .start()
        .await
        .expect("it starts");
    let limit = |job: &mut Submission| {
        job.spec.budget = serde_json::from_value(json!({ "tokens_in": 10 })).expect("limits");
    };
    let job = runtime
        .submit_with("asker", (), limit)
        .await
        .expect("it is accepted");
    assert!(failure(&job).await.message.contains("budget"));
    assert!(model.calls().is_empty());
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn hundreds_of_identical_calls_run_concurrently() {
    let place = workplace();
    let shop = Shop::default();
    let agent = |context: Context, calls: usize| async move {
        let writes = (0..calls).map(|_| context.tool::<u32>("pay", Order { order: 1 }));
        let work = |Order { order }| async move { Ok(order) };
        let reads = (0..calls).map(|_| context.step(StepEffect::Read, "look", Order { order: 2 }, work));
        let (paid, seen) = tokio::try_join!(try_join_all(writes), try_join_all(reads))?;
        Ok(paid.iter().chain(&seen).sum::<u32>())
    };
    let runtime = builder(&place, None)
        .tool(shop.tool())
        .agent("many", agent)
        .start()
        .await
        .expect("it starts");
    let job = runtime
        .submit_with("many", 100, |job| job.spec.work.steps_per_task_max = 200)
        .await;
    assert_eq!(job.expect("it is accepted").output().await, Ok(300));
    assert_eq!(shop.orders().len(), 100);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn a_bundle_uses_rust_agents_and_tools() {
    let place = workplace();
    let model = ModelServer::start(|call| match &call.tool_outcomes()[..] {
        [] => call.asks(&[ToolAsk {
            id: "a",
            name: "pay",
            args: r#"{"order": 5}"#,
        }]),
        _ => call.says("Paid."),
    });
    place.write("b/bundle.toml", "name = \"b\"\n");
    place.write(
        "b/roles/clerk.md",
        "---\ntools: [pay]\nanthill: {input: none, output: text}\n---\nPay.\n",
    );
    place.write(
        "b/roles/count.md",
        "---\nanthill: {run: {worker: {}}, input: outputs, output: json}\n---\n",
    );
    let plan = "[[nodes]]\nid = \"pay\"\nkind = \"agent\"\nrole = \"clerk\"\n\
                [[nodes]]\nid = \"count\"\nkind = \"reduce\"\nrole = \"count\"\ndeps = [\"pay\"]\n";
    place.write("b/plans/default.toml", plan);
    let shop = Shop::default();
    let count = |_: Context, outputs: Vec<String>| async move { Ok(outputs) };
    let parts = builder(&place, Some(&model))
        .tool(shop.tool())
        .agent("count", count);
    let runtime = parts.start().await.expect("it starts");
    let spec = json!({ "name": "job", "goal": "Pay.", "bundle": place.path("b") });
    let spec = serde_json::from_value(spec).expect("a job");
    let job_id = runtime
        .control()
        .submit(Submission { spec, key: None })
        .await
        .expect("it is accepted");
    let outputs: Vec<String> = runtime.job(job_id).output().await.expect("it succeeds");
    assert_eq!(outputs.concat().trim(), "Paid.");
    assert_eq!(shop.orders(), [5]);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn a_correction_is_shown_to_a_similar_task() {
    let place = workplace();
    let agent = |context: Context, _: String| async move { Ok(context.lessons().join("\n")) };
    let runtime = builder(&place, None)
        .agent("router", agent)
        .start()
        .await
        .expect("it starts");
    let first = submitted(&runtime, "router", "My parcel is lost in the warehouse.").await;
    assert_eq!(first.output().await, Ok(String::new()));
    let verdict =
        serde_json::from_value(json!({ "rating": "bad", "answer": "logistics" })).expect("a verdict");
    runtime
        .control()
        .judge(first.id(), verdict)
        .await
        .expect("it is recorded");
    let mut is_shown = false;
    // Some tasks are the control group.
    for number in 0..10 {
        let job = submitted(
            &runtime,
            "router",
            format!("Parcel {number} is lost in the warehouse."),
        )
        .await;
        is_shown |= job
            .output::<String>()
            .await
            .expect("it succeeds")
            .contains("logistics");
    }
    assert!(is_shown);
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn api_misuse_gives_descriptive_errors() {
    let place = workplace();
    let shop = Shop::default();
    let idle = |_: Value, _| async { Ok(()) };
    let new = || Runtime::builder(place.path(".anthill"));
    for (parts, expected) in [
        (new().agent("My agent", Prefix("")), "invalid agent"),
        (new().agent("a", Prefix("")).agent("a", Prefix("")), "unique"),
        (new().model("gpt"), "PROVIDER/NAME"),
        (
            new().tool(Tool::read("one", "", |_: u32| async { Ok(()) })),
            "a struct",
        ),
        (
            new().tool(Tool::read("search", "", |_: Order| async { Ok(()) })),
            "built-in",
        ),
        (
            new().tool(Tool::idempotent("one", "", Duration::from_secs(5), idle)),
            "lifetime",
        ),
    ] {
        let error = parts.start().await.err().expect(expected);
        assert!(error.message.contains(expected), "{error}");
    }
    let agent = |context: Context, mistake: String| async move {
        let order = Order { order: 1 };
        match mistake.as_str() {
            "no model" => context.ask("Well?").await,
            "nope" => context.tool("nope", order).await,
            "a struct" => context.tool("pay", 7).await,
            "1 MiB" => context.tool("dump", order).await,
            "dropped a call of `pay`" => {
                let _ = context.tool::<u32>("pay", &order).now_or_never();
                context.tool::<u32>("pay", order).await.map(|_| String::new())
            }
            "cannot call its context" => {
                let nested = |order| context.tool("pay", order);
                context.step(StepEffect::Read, "outer", order, nested).await
            }
            _ => {
                let endless = context.step(StepEffect::Read, "slow", order, |_| {
                    std::future::pending::<Result<()>>()
                });
                let _ = tokio::time::timeout(Duration::from_millis(50), endless).await;
                Ok("It went well.".to_owned())
            }
        }
    };
    let parts = builder(&place, None)
        .tool(shop.tool())
        .tool(Tool::write("dump", "", |_: Order| async {
            Ok("x".repeat(2 << 20))
        }))
        .agent("clerk", agent);
    let runtime = parts.start().await.expect("it starts");
    for mistake in [
        "no model",
        "nope",
        "a struct",
        "cannot call its context",
        "dropped a call of `slow`",
        "dropped a call of `pay`",
        "1 MiB",
    ] {
        let error = failure(&submitted(&runtime, "clerk", mistake).await).await;
        assert!(error.message.contains(mistake), "{error}");
    }
    assert_eq!(shop.orders(), [1]);
    let error = failure(&submitted(&runtime, "clerk", 7).await).await;
    assert!(error.message.contains("invalid input"), "{error}");
    let unknown = runtime.submit("clark", 7).await.err().expect("it is rejected");
    assert!(unknown.message.contains("[clerk]"), "{unknown}");
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn check_rejection_reason_reaches_the_model() {
    let place = workplace();
    let model = ModelServer::start(|call| {
        call.says(if call.system().contains("Say please.") {
            "please"
        } else {
            "now"
        })
    });
    place.write("b/bundle.toml", "name = \"b\"\n");
    place.write(
        "b/programs/check.sh",
        "grep -q please || { echo Say please.; exit 1; }\n",
    );
    let check = "{program: [sh, programs/check.sh], speaks: text}";
    let role = format!(
        "---\nanthill: {{run: {{worker: {{}}}}, input: none, output: text, checks: [{check}]}}\n---\n"
    );
    place.write("b/roles/asker.md", role);
    let agent = |context: Context, goal: String| async move { context.ask(goal).await };
    let runtime = builder(&place, Some(&model))
        .agent("asker", agent)
        .start()
        .await
        .expect("it starts");
    let spec = json!({ "name": "job", "goal": "Ask for it.", "bundle": place.path("b") });
    let spec = serde_json::from_value(spec).expect("a job");
    let job_id = runtime
        .control()
        .submit(Submission { spec, key: None })
        .await
        .expect("it is accepted");
    assert_eq!(runtime.job(job_id).output().await, Ok("please\n".to_owned()));
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn rust_agents_delegate_and_are_delegated_to() {
    let place = workplace();
    place.write(
        "b/lead.md",
        "---\nanthill: {run: {worker: {}}, input: none, output: json, delegates: [clerk]}\n---\n",
    );
    place.write(
        "b/clerk.md",
        "---\nanthill: {run: {worker: {}}, input: none, output: json}\n---\n",
    );
    let lead = |context: Context, _: String| async move {
        let calls = ["a", "bb", "ccc"].map(|task| context.tool::<usize>("delegate", json!({ "task": task })));
        try_join_all(calls).await
    };
    // No clerk ends before all three have started, and a fourth would never end.
    let all = Arc::new(tokio::sync::Barrier::new(3));
    let clerk = move |_: Context, task: String| {
        let all = Arc::clone(&all);
        async move {
            tokio::time::timeout(Duration::from_mins(1), all.wait())
                .await
                .expect("they run together");
            Ok(task.len())
        }
    };
    let runtime = builder(&place, None)
        .agent("lead", lead)
        .agent("clerk", clerk)
        .start()
        .await
        .expect("it starts");
    let spec = serde_json::from_value(json!({ "name": "job", "goal": "Count.", "bundle": place.path("b") }))
        .expect("a job");
    let job_id = runtime
        .control()
        .submit(Submission { spec, key: None })
        .await
        .expect("it is accepted");
    assert_eq!(runtime.job(job_id).output().await, Ok([1, 2, 3]));
    runtime.shutdown().await.expect("it stops");
}

#[tokio::test]
async fn an_agent_holds_a_conversation_across_restarts() {
    let place = workplace();
    let model = ModelServer::start(|call| call.says("Noted."));
    for text in ["I keep bees.", "What do I keep?"] {
        let agent = |context: Context, text: String| async move {
            context
                .tool::<String>("remember", json!({ "name": "town", "text": "Delft" }))
                .await?;
            context.ask(text).await
        };
        let runtime = builder(&place, Some(&model))
            .agent("aide", agent)
            .start()
            .await
            .expect("it starts");
        let message = NewMessage {
            text: text.to_owned(),
            settings: runtime.conversation_settings("aide").ok(),
            ..NewMessage::default()
        };
        let sent = runtime
            .conversations()
            .send("a".to_owned(), message)
            .await
            .expect("it is accepted");
        let mut updates = runtime
            .conversations()
            .watch("a".to_owned(), sent.seq)
            .await
            .expect("a stream");
        loop {
            if let ConversationUpdate::Entry(entry) =
                updates.try_next().await.expect("no error").expect("no end")
                && let ConversationEvent::Reply { end, .. } = entry.event
            {
                assert_eq!(end.text, "Noted.", "{end:?}");
                break;
            }
        }
        runtime.shutdown().await.expect("it stops");
    }
    let prompt = model.calls()[1].user();
    assert!(
        prompt.contains("bees") && prompt.contains(r#"Note "town": "Delft""#),
        "{prompt}"
    );
}

#[tokio::test]
async fn a_repaired_call_teaches_an_agent_on_another_node() {
    let places = [workplace(), workplace()];
    let mut shown = Vec::new();
    for place in &places {
        let tool = Tool::read(
            "find",
            "Finds an order.",
            |Order { order }| async move { Ok(order) },
        );
        let agent = |context: Context, _: String| async move {
            assert!(
                context
                    .tool::<u32>("find", json!({ "order": "seven" }))
                    .await
                    .is_err()
            );
            context.tool::<u32>("find", Order { order: 7 }).await?;
            Ok(context.lessons().join("\n"))
        };
        let file = place.write(
            "library.toml",
            "[knowledge]\ncontrol_share = 0.0\naudit_share = 0.0",
        );
        let config = Config::load(Some(Path::new(&file)), Overrides::default()).expect("a configuration");
        let parts = Runtime::builder(place.path(".anthill")).config(config).tool(tool);
        let runtime = parts.agent("clerk", agent).start().await.expect("it starts");
        let job = submitted(&runtime, "clerk", "Find it.").await;
        shown.push(job.output::<String>().await.expect("it succeeds"));
        runtime.shutdown().await.expect("it stops");
        let export = places[0].path("a.bin").display().to_string();
        place.run(["knowledge", "export", &export]).ok();
        places[1].run(["knowledge", "import", &export]).ok();
    }
    assert!(
        shown[0].is_empty() && shown[1].contains(r#"`order` from text of the form "a" to an integer"#),
        "{shown:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rust_lead_restarts_its_members_up_to_its_limit() {
    let place = workplace();
    let lead = |context: Context, task: String| async move {
        context.tool::<usize>("delegate", json!({ "task": task })).await
    };
    let starts = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let clerk = move |_: Context, task: String| {
        let start = starts.fetch_add(1, std::sync::atomic::Ordering::SeqCst) + 1;
        async move {
            if task == "never" || start < 3 {
                Err("not yet".into())
            } else {
                Ok(start)
            }
        }
    };
    let supervision = Supervision::new(RestartStrategy::OneForAll)
        .limit(2, Duration::from_mins(1))
        .backoff(Duration::ZERO);
    let team = builder(&place, None)
        .agent("lead", lead)
        .agent("clerk", clerk)
        .team("lead", &["clerk"], supervision);
    let runtime = team.start().await.expect("it starts");
    assert_eq!(submitted(&runtime, "lead", "soon").await.output().await, Ok(3));
    let problem = failure(&submitted(&runtime, "lead", "never").await).await;
    assert!(problem.message.contains("limit of restarts (2 in"), "{problem:?}");
    runtime.shutdown().await.expect("it stops");
}
