//! Tests of the executor: a tool that hangs, panics or queues up affects only its own call, and identical calls of a
//! pure tool run once.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use anthill_contracts::digest::Blob;
use anthill_contracts::id::{JobId, StepId, TaskId, ToolCallId};
use anthill_contracts::job::document::DocumentSlice;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::program::{Program, ProgramFiles};
use anthill_contracts::ports::sources::{DocumentListing, InputSources, LocatedQuote, SourceError};
use anthill_contracts::ports::tool::{
    BundleTool, BundleTools, EffectClass, Repeats, TaskProperties, ToolRun, ToolSpec,
};
use anthill_contracts::ports::workspace::{Workspace, WorkspaceCommandConfig};
use futures::future::BoxFuture;

use super::*;
use crate::gate::slots::ConcurrencyLimits;

#[derive(Default)]
struct Tools {
    running: AtomicUsize,
    most: AtomicUsize,
    calls: AtomicUsize,
}

impl Toolbox for Tools {
    fn workspace(&self, _: &[Blob], _: WorkspaceCommandConfig) -> Result<Arc<dyn Workspace>, AgentFailure> {
        Err(AgentFailure::defect("no workspace"))
    }

    fn specs(&self) -> Vec<ToolSpec> {
        Vec::new()
    }

    fn run(&self, _: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput> {
        Box::pin(async move {
            self.calls.fetch_add(1, Ordering::SeqCst);
            let now = self.running.fetch_add(1, Ordering::SeqCst) + 1;
            self.most.fetch_max(now, Ordering::SeqCst);
            match call.tool.as_str() {
                "hang" => std::future::pending::<()>().await,
                "panic" => panic!("a tool of the test panics"),
                "refuse" => return ToolOutput::failure("not today"),
                _ => tokio::time::sleep(Duration::from_millis(10)).await,
            }
            self.running.fetch_sub(1, Ordering::SeqCst);
            ToolOutput {
                ok: true,
                text: call.tool,
                truncated: false,
                passages: Vec::new(),
                is_unknown: false,
                hindrance: None,
                question: None,
                edit: None,
                has_edited: false,
                is_repeat: false,
                note: None,
            }
        })
    }
}

struct NoSources;

impl InputSources for NoSources {
    fn list(&self) -> Result<DocumentListing, SourceError> {
        Ok(DocumentListing::default())
    }

    fn read(
        &self,
        slice: &DocumentSlice,
    ) -> Result<Vec<anthill_contracts::job::document::Passage>, SourceError> {
        Err(SourceError::Outside {
            path: slice.path.clone(),
        })
    }

    fn bytes(&self, path: &str, _: u64, _: u64) -> Result<Vec<u8>, SourceError> {
        Err(SourceError::Outside {
            path: path.to_owned(),
        })
    }

    fn locate(&self, _: &str, _: &str) -> Result<Option<LocatedQuote>, SourceError> {
        Ok(None)
    }
}

fn context(seq: u32) -> ToolContext {
    let job_id = JobId::new(1, 1);
    let task_id = TaskId::derive(job_id, "answer", None);
    let call_id = ToolCallId::derive(StepId::derive(task_id, seq), "t", "{}");
    ToolContext {
        job_id,
        task_id,
        call_id,
        sources: Arc::new(NoSources),
        workspace: None,
        setting: Arc::default(),
        own: Arc::default(),
        needs_whole: false,
        span: None,
    }
}

/// The same in a job whose bundle brings a tool of this name that may run for a minute.
fn context_with(seq: u32, (name, effect): (&str, EffectClass)) -> ToolContext {
    let tool = BundleTool {
        description: String::new(),
        version: String::new(),
        effect,
        arguments: Arc::new(serde_json::json!({ "type": "object" })),
        result: None,
        key: None,
        probe: None,
        undo: None,
        run: ToolRun::Program(Program {
            seconds_max: 60,
            ..Program::new(vec!["true".to_owned()])
        }),
        repeats: Repeats::Equal,
        success: None,
    };
    let own = BundleTools {
        tools: BTreeMap::from([(name.to_owned(), Arc::new(tool))]),
        files: Arc::default(),
    };
    ToolContext {
        own: Arc::new(own),
        ..context(seq)
    }
}

fn call(tool: &str) -> ToolCall {
    ToolCall {
        call: "c1".to_owned(),
        tool: tool.to_owned(),
        args: serde_json::json!({}),
    }
}

async fn executor(tools: Arc<Tools>, calls_max: usize) -> ExecutorHandle {
    let limits = ConcurrencyLimits {
        tools_max: calls_max,
        bundle_tools_max: calls_max,
        ..ConcurrencyLimits::default()
    };
    let arguments = ExecutorArguments {
        toolbox: tools,
        slots: Arc::new(SlotScheduler::new(limits, Arc::new(SystemClock::new()))),
        call_time_max: Duration::from_secs(5),
        guards: None,
    };
    let (root, _) = Actor::spawn(None, Root, ()).await.expect("the root starts");
    let executor = ExecutorHandle::unbound();
    executor
        .spawn_linked(arguments, root.get_cell())
        .await
        .expect("the executor starts");
    executor
}

/// What the executor is linked to.
struct Root;

impl Actor for Root {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_tool_that_hangs_or_panics_fails_its_own_call() {
    let executor = executor(Arc::default(), 4).await;
    let (hangs, panics, works) = futures::future::join3(
        executor.run(context(0), call("hang")),
        executor.run(context(1), call("panic")),
        executor.run(context(2), call("fine")),
    )
    .await;
    assert!(!hangs.ok && hangs.text.starts_with("tool_timeout"), "{hangs:?}");
    assert!(!panics.ok && panics.text.contains("crashed"), "{panics:?}");
    assert!(works.ok, "{works:?}");
}

/// A full queue was recorded as the failure of a tool that had never run.
#[tokio::test(start_paused = true)]
async fn callers_wait_while_the_queue_is_full() {
    let executor = executor(Arc::default(), 8).await;
    let count = u32::try_from(ExecutorHandle::CALLS_WAITING_MAX).expect("a small number") + 200;
    let calls = (0..count).map(|seq| executor.run(context(seq), call("fine")));
    let outputs = futures::future::join_all(calls).await;
    assert!(outputs.iter().all(|output| output.ok));
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_are_limited() {
    let tools: Arc<Tools> = Arc::default();
    let executor = executor(Arc::clone(&tools), 3).await;
    let calls = (0..20).map(|seq| executor.run(context(seq), call("fine")));
    let outputs = futures::future::join_all(calls).await;
    assert!(outputs.iter().all(|output| output.ok));
    assert_eq!(tools.most.load(Ordering::SeqCst), 3);
}

/// A thousand calls of one tenant kept every other one waiting until the last of them had run.
#[tokio::test(start_paused = true)]
async fn tenant_waits_behind_at_most_one_call_of_another() {
    let of_node_and_bundle: [fn(u32) -> ToolContext; 2] =
        [context, |seq| context_with(seq, ("fine", EffectClass::Read))];
    for context in of_node_and_bundle {
        let executor = executor(Arc::default(), 1).await;
        let of_tenant = TaskProperties {
            tenant: "quiet".to_owned().try_into().expect("a name"),
            ..TaskProperties::default()
        };
        let quiet = ToolContext {
            setting: Arc::new(of_tenant),
            ..context(1000)
        };
        let many = (0..1000).map(|seq| executor.run(context(seq), call("fine")));
        let late = async {
            tokio::time::sleep(Duration::from_millis(15)).await;
            // The rest of the call that runs, one more and its own take 25 ms.
            let called = executor.run(quiet, call("fine"));
            tokio::time::timeout(Duration::from_millis(30), called).await
        };
        let (_, late) = futures::future::join(futures::future::join_all(many), late).await;
        assert!(late.expect("its turn comes before those of the others").ok);
    }
}

/// The same arguments, as models write them.
const SAME: [&str; 4] = [
    r#"{"city": "Rome", "nights": 2, "near": {"km": 10, "of": [1.5, 0]}}"#,
    r#"{"near":{"of":[1.5,0],"km":10},"nights":2,"city":"Rome"}"#,
    r#"{"nights": 2.0, "near": {"km": 1e1, "of": [15e-1, -0.0]}, "city": "Rome"}"#,
    r#"{"city": "\u0052ome", "near": {"of": [1.50, 0.0], "km": 10.00}, "nights": 0.2e1}"#,
];

fn call_with(args: &str) -> ToolCall {
    ToolCall {
        args: serde_json::from_str(args).expect("JSON"),
        ..call("fine")
    }
}

#[tokio::test(start_paused = true)]
async fn identical_calls_of_a_pure_tool_run_once() {
    let tools: Arc<Tools> = Arc::default();
    let executor = executor(Arc::clone(&tools), 4).await;
    let pure = ("fine", EffectClass::Pure);
    let asked = (0..1000).zip(SAME.iter().cycle());
    let calls = asked.map(|(seq, args)| executor.run(context_with(seq, pure), call_with(args)));
    let outputs = futures::future::join_all(calls).await;
    assert!(outputs.iter().all(|output| output.ok && output.text == "fine"));
    assert_eq!(tools.calls.load(Ordering::SeqCst), 1);
    let own = |files: ProgramFiles| BundleTools {
        files: Arc::new(files),
        ..BundleTools::clone(&context_with(0, pure).own)
    };
    let other_file = [("programs/fine".to_owned(), Blob::new(&b"true"[..]))];
    let of_tenant = TaskProperties {
        tenant: "other".to_owned().try_into().expect("a name"),
        ..TaskProperties::default()
    };
    let others = [
        (context_with(0, pure), SAME[0].replace("10,", "11,"), "arguments"),
        (
            ToolContext {
                setting: Arc::new(of_tenant),
                ..context_with(0, pure)
            },
            SAME[0].to_owned(),
            "tenant",
        ),
        (
            ToolContext {
                own: Arc::new(own(ProgramFiles::new(other_file.into()))),
                ..context_with(0, pure)
            },
            SAME[0].to_owned(),
            "bundle",
        ),
    ];
    for (expected, (context, args, what)) in (2..).zip(others) {
        for _ in 0..2 {
            executor.run(context.clone(), call_with(&args)).await;
            let calls = tools.calls.load(Ordering::SeqCst);
            assert_eq!(
                calls, expected,
                "another one of these has a call of its own: {what}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reads_and_failures_are_not_cached() {
    let tools: Arc<Tools> = Arc::default();
    let executor = executor(Arc::clone(&tools), 4).await;
    for (name, effect) in [("fine", EffectClass::Read), ("refuse", EffectClass::Pure)] {
        for seq in 0..2 {
            executor.run(context_with(seq, (name, effect)), call(name)).await;
        }
    }
    assert_eq!(tools.calls.load(Ordering::SeqCst), 4);
}

#[tokio::test(start_paused = true)]
async fn bundle_tools_have_their_own_timeout_and_slots() {
    let executor = executor(Arc::default(), 1).await;
    let slow = executor.run(context_with(0, ("hang", EffectClass::Read)), call("hang"));
    let quick = tokio::time::timeout(Duration::from_secs(1), executor.run(context(1), call("fine")));
    let (slow, quick) = futures::future::join(slow, quick).await;
    assert!(quick.expect("it waits for no slow one").ok);
    assert!(
        slow.is_unknown && slow.text == "tool_timeout: `hang` ran for 65s",
        "{slow:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn bundle_tool_is_cancelled_with_its_caller() {
    let executor = executor(Arc::default(), 1).await;
    let slow = executor.run(context_with(0, ("hang", EffectClass::Read)), call("hang"));
    let given_up = tokio::time::timeout(Duration::from_secs(1), slow).await;
    assert!(given_up.is_err(), "it would go on for a minute");
    let next = executor.run(context_with(1, ("fine", EffectClass::Read)), call("fine"));
    let next = tokio::time::timeout(Duration::from_secs(10), next).await;
    assert!(next.expect("the only turn is free again").ok);
}
