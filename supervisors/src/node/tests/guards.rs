//! Guards across the knowledge actor and the executor: a contributed guard blocks, a revoked one does not, and a stale
//! one is lifted by probes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anthill_actors::executor::{ExecutorArguments, ExecutorHandle};
use anthill_actors::gate::Gate;
use anthill_contracts::digest::Blob;
use anthill_contracts::fault::AgentFailure;
use anthill_contracts::id::{JobId, SignalId, StepId, TaskId, TenantId, ToolCallId};
use anthill_contracts::job::document::{DocumentSlice, Passage};
use anthill_contracts::knowledge::signal::{
    BundleClass, FactOrigin, GUARD_SCHEMA, GuardMode, Polarity, Proposal, SignalBody, Trigger, Visibility,
};
use anthill_contracts::ports::clock::{Clock, Timestamp};
use anthill_contracts::ports::program::Program;
use anthill_contracts::ports::sources::{DocumentListing, InputSources, LocatedQuote, SourceError};
use anthill_contracts::ports::tool::{
    BundleTool, BundleTools, EffectClass, Repeats, TaskProperties, ToolCall, ToolContext, ToolOutput,
    ToolRun, ToolSpec, Toolbox,
};
use anthill_contracts::ports::workspace::{Workspace, WorkspaceCommandConfig};
use anthill_knowledge::guards::{GuardRegistry, call_seed};
use anthill_knowledge::{KnowledgeArguments, KnowledgeHandle, KnowledgeReport};
use anthill_signals::base::{Contribution, KnowledgeInit, Revocation};
use anthill_signals::choice::guard::{
    Breaker, COOL_DOWN_MS, OUTAGE_COOL_DOWN_MS, PROBE_ONE_IN, PROBES_TO_LIFT,
};
use anthill_signals::choice::outage::OUTAGE_THRESHOLD;
use anthill_signals::facts::fact::TombstoneReason;
use anthill_store::MemoryKnowledge;
use futures::future::BoxFuture;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::{Value, json};

/// A clock that stands until somebody moves it.
#[derive(Default)]
struct Hands(AtomicU64);

impl Clock for Hands {
    fn now(&self) -> Timestamp {
        Timestamp(1_790_000_000_000 + self.0.load(Ordering::SeqCst))
    }

    fn mono(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::SeqCst))
    }
}

/// Tools that count their calls and end as they are told.
#[derive(Default)]
struct Tools {
    ran: AtomicUsize,
    fails: AtomicBool,
    gives_no_answer: AtomicBool,
    panics: AtomicBool,
}

impl Toolbox for Tools {
    fn workspace(&self, _: &[Blob], _: WorkspaceCommandConfig) -> Result<Arc<dyn Workspace>, AgentFailure> {
        Err(AgentFailure::defect("no workspace"))
    }

    fn specs(&self) -> Vec<ToolSpec> {
        Vec::new()
    }

    fn run(&self, _: ToolContext, call: ToolCall) -> BoxFuture<'_, ToolOutput> {
        self.ran.fetch_add(1, Ordering::SeqCst);
        Box::pin(async move {
            assert!(
                !self.panics.load(Ordering::SeqCst),
                "a tool of the test panics as it is told"
            );
            let is_unknown = self.gives_no_answer.load(Ordering::SeqCst);
            ToolOutput {
                ok: !self.fails.load(Ordering::SeqCst) && !is_unknown,
                text: call.tool,
                truncated: false,
                passages: Vec::new(),
                is_unknown,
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

    fn read(&self, slice: &DocumentSlice) -> Result<Vec<Passage>, SourceError> {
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

/// An executor and a knowledge with one desk between them.
struct Rig {
    clock: Arc<Hands>,
    tools: Arc<Tools>,
    desk: Arc<GuardRegistry>,
    executor: ExecutorHandle,
    knowledge: KnowledgeHandle,
    store: Arc<MemoryKnowledge>,
    calls: u32,
}

impl Rig {
    async fn start(mode_max: GuardMode) -> Self {
        Self::over(mode_max, Arc::default(), Arc::default()).await
    }

    /// One whose knowledge begins with what an earlier one has left.
    async fn over(mode_max: GuardMode, store: Arc<MemoryKnowledge>, clock: Arc<Hands>) -> Self {
        let tools = Arc::<Tools>::default();
        let desk = Arc::new(GuardRegistry::new(mode_max, Arc::clone(&clock) as _));
        let executing = ExecutorArguments {
            guards: Some(Arc::clone(&desk) as _),
            ..ExecutorArguments::new(
                Arc::clone(&tools) as _,
                Gate::open().slots(Arc::clone(&clock) as _),
            )
        };
        let (root, _) = Actor::spawn(None, Root, ()).await.expect("the root starts");
        let executor = ExecutorHandle::unbound();
        let occupied = executor.spawn_linked(executing, root.get_cell()).await;
        occupied.expect("the executor starts");
        let knowing = KnowledgeArguments {
            guards: Some(Arc::clone(&desk)),
            ..KnowledgeArguments::new(Arc::clone(&store) as _, Arc::clone(&clock) as _, 42)
        };
        let knowledge = KnowledgeHandle::unbound(&knowing);
        knowledge.spawn(knowing).await.expect("it starts");
        Self {
            clock,
            tools,
            desk,
            executor,
            knowledge,
            store,
            calls: 0,
        }
    }

    /// A guard against asking a tool for a star.
    async fn contribute(&self, tool: &str, source: &str) -> SignalId {
        let guard = json!({"tool": tool, "when": [{"at": "/query", "is": {"contains": "*"}}]});
        let contribution = Contribution {
            scope: "answer".parse().expect("a scope"),
            proposal: Proposal {
                polarity: Polarity::Avoid,
                body: SignalBody::Action {
                    schema: GUARD_SCHEMA.to_owned(),
                    args: guard.to_string(),
                },
                trigger: Trigger::default(),
                parents: Vec::new(),
                source: source.to_owned(),
            },
            tenant: tenant(),
            share: Visibility::Tenant,
            born_in: None,
            bundle: BundleClass::default(),
        };
        let contributed = self.knowledge.contribute(contribution).await;
        contributed.expect("it is durable").signal
    }

    /// Runs a call of its own step; `is_probe` says whether its number is one of those that may probe.
    async fn run(&mut self, tool: &str, args: Value, is_probe: bool) -> ToolOutput {
        let context = loop {
            let context = context(self.calls);
            self.calls += 1;
            if call_seed(&context).is_multiple_of(PROBE_ONE_IN) == is_probe {
                break context;
            }
        };
        let call = ToolCall {
            call: "c1".to_owned(),
            tool: tool.to_owned(),
            args,
        };
        self.executor.run(context, call).await
    }

    async fn search(&mut self, is_probe: bool) -> ToolOutput {
        self.run("search", json!({"query": "ant*"}), is_probe).await
    }

    /// Calls a tool that the bundle of the job brings.
    async fn ask_for_rates(&mut self) -> ToolOutput {
        let tool = BundleTool {
            description: String::new(),
            version: String::new(),
            effect: EffectClass::Read,
            arguments: Arc::new(json!({ "type": "object" })),
            result: None,
            key: None,
            probe: None,
            undo: None,
            run: ToolRun::Program(Program::new(vec!["true".to_owned()])),
            repeats: Repeats::Equal,
            success: None,
        };
        let own = BundleTools {
            tools: BTreeMap::from([("rates".to_owned(), Arc::new(tool))]),
            files: Arc::default(),
        };
        self.calls += 1;
        let context = ToolContext {
            own: Arc::new(own),
            ..context(self.calls)
        };
        let call = ToolCall {
            call: "c1".to_owned(),
            tool: "rates".to_owned(),
            args: json!({}),
        };
        self.executor.run(context, call).await
    }

    /// Another process over the same store, after this one has ended a run.
    async fn again(self) -> Self {
        self.contribute("another", "person").await;
        Self::over(GuardMode::Block, self.store, self.clock).await
    }

    fn wait_ms(&self, ms: u64) {
        self.clock.0.fetch_add(ms, Ordering::SeqCst);
    }

    fn ran(&self) -> usize {
        self.tools.ran.load(Ordering::SeqCst)
    }

    fn breaker(&self, signal: SignalId) -> Breaker {
        self.desk.breaker(tenant(), signal).expect("it has blocked")
    }
}

/// A process that runs one job ended before any cool-down did, so no guard was ever probed.
#[tokio::test]
async fn breaker_state_survives_a_restart() {
    let mut rig = Rig::start(GuardMode::Block).await;
    let signal = rig.contribute("search", "person").await;
    assert!(is_blocked(&rig.search(true).await));
    let mut life = Vec::new();
    for _ in 0..PROBES_TO_LIFT {
        rig = rig.again().await;
        rig.wait_ms(COOL_DOWN_MS);
        assert!(is_blocked(&rig.search(false).await), "not every call is a probe");
        assert!(
            rig.search(true).await.ok,
            "the cool-down of an earlier process is over"
        );
        life.push(rig.breaker(signal).probes_ok);
    }
    assert_eq!(life, [1, 2, 3]);
    rig = rig.again().await;
    assert!(rig.search(false).await.ok, "it is lifted");
    let default = TenantId::default();
    let revoking = rig
        .knowledge
        .revoke(Revocation::Signal(signal), TombstoneReason::Quarantine, &default);
    revoking.await.expect("it is durable");
    rig = rig.again().await;
    let opening = KnowledgeInit {
        now: rig.clock.now().0,
        ..KnowledgeInit::default()
    };
    let report = KnowledgeReport::open(&*rig.store, opening);
    let report = report.await.expect("it is in memory");
    assert!(report.breakers.is_empty(), "its breaker goes with it");
    assert_eq!(report.damaged, 0);
}

fn tenant() -> u128 {
    FactOrigin::tenant_number(&TenantId::default())
}

fn context(seq: u32) -> ToolContext {
    let job_id = JobId::new(1, 1);
    let task_id = TaskId::derive(job_id, "answer", None);
    ToolContext {
        job_id,
        task_id,
        call_id: ToolCallId::derive(StepId::derive(task_id, seq), "t", "{}"),
        sources: Arc::new(NoSources),
        workspace: None,
        setting: Arc::new(TaskProperties {
            scope: Some("answer/findings".parse().expect("a scope")),
            ..TaskProperties::default()
        }),
        own: Arc::default(),
        needs_whole: false,
        span: None,
    }
}

fn is_blocked(output: &ToolOutput) -> bool {
    !output.ok && output.text.starts_with("known_bad: ")
}

#[tokio::test]
async fn contributed_guard_blocks_only_matching_calls() {
    let mut rig = Rig::start(GuardMode::Block).await;
    assert!(rig.search(true).await.ok);
    let signal = rig.contribute("search", "person").await;
    let blocked = rig.search(true).await;
    assert!(is_blocked(&blocked), "{blocked:?}");
    assert!(blocked.text.contains(&signal.to_string()), "{blocked:?}");
    assert!(blocked.text.contains("a person says so"), "{blocked:?}");
    assert_eq!(rig.ran(), 1, "a blocked call never reaches the toolbox");
    assert!(rig.run("search", json!({"query": "ants"}), true).await.ok);
    assert!(rig.run("read", json!({"query": "*"}), true).await.ok);
    assert_eq!(rig.ran(), 3);
}

#[tokio::test]
async fn guard_mode_is_capped_by_policy_and_evidence() {
    for (mode_max, source, is_warned) in [
        (GuardMode::Advise, "person", false),
        (GuardMode::Warn, "person", true),
        (GuardMode::Block, "importer", true),
    ] {
        let mut rig = Rig::start(mode_max).await;
        let signal = rig.contribute("search", source).await;
        let output = rig.search(true).await;
        assert!(output.ok, "{output:?}");
        let line = format!("guard {signal}");
        assert_eq!(output.text.contains(&line), is_warned, "{mode_max:?}: {output:?}");
    }
}

#[tokio::test]
async fn a_revoked_guard_blocks_nothing() {
    let mut rig = Rig::start(GuardMode::Block).await;
    let signal = rig.contribute("search", "person").await;
    assert!(is_blocked(&rig.search(true).await));
    let default = TenantId::default();
    let revoking = rig
        .knowledge
        .revoke(Revocation::Signal(signal), TombstoneReason::Quarantine, &default);
    revoking.await.expect("it is durable");
    assert!(rig.search(true).await.ok);
    assert!(
        rig.desk.breaker(tenant(), signal).is_none(),
        "its breaker goes with it"
    );
}

#[tokio::test]
async fn probes_lift_a_stale_guard_and_a_failure_closes_it_again() {
    let mut rig = Rig::start(GuardMode::Block).await;
    let signal = rig.contribute("search", "person").await;
    assert!(is_blocked(&rig.search(true).await));
    rig.wait_ms(COOL_DOWN_MS - 1);
    assert!(
        is_blocked(&rig.search(true).await),
        "it blocks for the whole cool-down"
    );
    rig.wait_ms(1);
    assert!(is_blocked(&rig.search(false).await), "not every call is a probe");
    for _ in 0..PROBES_TO_LIFT {
        assert!(is_blocked(&rig.search(false).await));
        assert!(rig.search(true).await.ok);
    }
    assert!(rig.breaker(signal).is_lifted());
    assert!(
        rig.search(false).await.ok,
        "a lifted guard lets every call through"
    );
    // What brings the book anew must not bring the guard back.
    rig.contribute("read", "person").await;
    assert!(rig.search(false).await.ok);
    rig.tools.fails.store(true, Ordering::SeqCst);
    let failed = rig.search(false).await;
    assert!(!failed.ok && !is_blocked(&failed), "{failed:?}");
    rig.tools.fails.store(false, Ordering::SeqCst);
    assert!(is_blocked(&rig.search(true).await));
}

#[tokio::test]
async fn failed_or_panicking_probe_restarts_the_cool_down() {
    let mut rig = Rig::start(GuardMode::Block).await;
    let signal = rig.contribute("search", "person").await;
    assert!(is_blocked(&rig.search(true).await));
    rig.tools.fails.store(true, Ordering::SeqCst);
    rig.wait_ms(COOL_DOWN_MS);
    assert!(!is_blocked(&rig.search(true).await));
    assert_eq!(rig.breaker(signal).probes_failed, 1);
    assert!(is_blocked(&rig.search(true).await));
    rig.tools.panics.store(true, Ordering::SeqCst);
    rig.wait_ms(COOL_DOWN_MS);
    assert!(!is_blocked(&rig.search(true).await));
    assert_eq!(rig.breaker(signal).probes_failed, 2);
    assert!(is_blocked(&rig.search(true).await));
}

#[tokio::test]
async fn unresponsive_tool_is_blocked_until_it_recovers() {
    let mut rig = Rig::start(GuardMode::Block).await;
    rig.tools.gives_no_answer.store(true, Ordering::SeqCst);
    for _ in 0..OUTAGE_THRESHOLD {
        assert!(!is_blocked(&rig.ask_for_rates().await));
    }
    // The knowledge fetches what the desk has found whenever it hears something.
    rig.contribute("another", "person").await;
    let blocked = rig.ask_for_rates().await;
    assert!(is_blocked(&blocked), "{blocked:?}");
    assert!(
        blocked.text.contains("3 calls in a row got no answer"),
        "{blocked:?}"
    );
    assert!(!is_blocked(&rig.search(true).await), "another tool");

    rig.tools.gives_no_answer.store(false, Ordering::SeqCst);
    rig.tools.fails.store(true, Ordering::SeqCst);
    rig.wait_ms(OUTAGE_COOL_DOWN_MS);
    for _ in 0..=PROBES_TO_LIFT {
        let refused = rig.ask_for_rates().await;
        assert!(!is_blocked(&refused), "a refusal is an answer: {refused:?}");
    }
}
