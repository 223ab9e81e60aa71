//! Tests of a whole node on a real store, including repeated crashes of an actor below a lead.

use std::cell::Cell;
use std::collections::BTreeMap;

use anthill_actors::gate::Gate;
use anthill_contracts::id::ArtifactId;
use anthill_contracts::job::artifact::ArtifactVersion;
use anthill_contracts::job::budget::Amount;
use anthill_contracts::job::posted_versions::PostedVersion;
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::model::{
    DeltaSink, ModelError, ModelProvider, ModelReply, ModelRequest, Price, RequestScheduler, StopReason,
    TokenCountSource, Usage, WorstCase,
};
use anthill_contracts::ports::store::JobStatus;
use anthill_documents::{FolderSources, SourceLimits};
use anthill_store::{MemoryKnowledge, SqliteStore, StoreOptions};
use anthill_tools::toolbox::{StandardToolbox, post_artifact_spec};
use futures::future::BoxFuture;
use serde_json::json;

use super::*;

mod guards;

/// Writers that post at once.
const WRITERS: usize = 100;

/// Versions that each of them posts: its critic accepts the last one.
const VERSIONS: u32 = 6;

/// All versions: those, and the brief that is made of the last ones.
const ALL_VERSIONS: usize = WRITERS * VERSIONS as usize + 1;

/// Longest wait for the job.
const PATIENCE: Duration = Duration::from_mins(3);

/// Reads what it is given, says it a little differently in each round, and accepts its own work in the last one.
struct Scribe;

impl Scribe {
    fn answer(request: &ModelRequest) -> String {
        // Each rejected answer stands in the request, with what was wrong with it.
        let round = request.messages.len() / 2 + 1;
        let data = &request.data;
        let answer = match data["kind"].as_str().unwrap_or_default() {
            "read" => {
                let quote = data["passages"][0]["text"].as_str().unwrap_or_default().trim();
                json!({"claims": [{"text": quote, "quotes": [{"quote": quote}], "relevance_milli": round}]})
            }
            "judge" => {
                let relevance = data["claims"][0]["relevance_milli"].as_u64();
                json!({"accept": relevance >= Some(u64::from(VERSIONS)), "reasons": ["once more"]})
            }
            "write" => {
                let claim = json!({"text": "Below an oak.", "findings": [1]});
                json!({"sections": [{"title": "Colonies", "claims": [claim]}]})
            }
            other => panic!("no agent asks for {other:?}"),
        };
        answer.to_string()
    }
}

impl ModelProvider for Scribe {
    fn worst_case(&self, _: &ModelRequest) -> WorstCase {
        WorstCase {
            amount: Amount {
                steps: 1,
                ..Amount::ZERO
            },
            priced: true,
            floor: None,
        }
    }

    fn price(&self, _: &ModelName) -> Option<Price> {
        None
    }

    fn complete(
        &self,
        request: Arc<ModelRequest>,
        _: DeltaSink,
        _: Arc<dyn RequestScheduler>,
    ) -> BoxFuture<'_, Result<ModelReply, ModelError>> {
        Box::pin(async move {
            Ok(ModelReply {
                text: Self::answer(&request),
                tool_calls: Vec::new(),
                stop: StopReason::End,
                usage: Usage::default(),
                cost: Amount {
                    steps: 1,
                    ..Amount::ZERO
                },
                model: "scribe".to_owned(),
                counted: TokenCountSource::Provider,
                thought_bytes: 0,
                state: None,
                ..ModelReply::default()
            })
        })
    }
}

impl Models for Scribe {
    fn provider(&self, _: &ModelName) -> Result<Arc<dyn ModelProvider>, ModelError> {
        Ok(Arc::new(Self))
    }
}

async fn node(store: Arc<dyn Store>) -> Node {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let started = Node::start(NodeArguments {
        node_id: NodeId::new(1, 1),
        clock,
        random: Arc::new(|| 1),
        store,
        knowledge: Arc::new(MemoryKnowledge::default()),
        builtins: Arc::from([]),
        params: Params::default(),
        groups: BTreeSet::new(),
        guards: GuardMode::default(),
        embedder: None,
        policy: Arc::new(anthill_contracts::ports::policy::NoRules),
        archive: None,
        models: Arc::new(Scribe),
        toolbox: Arc::new(StandardToolbox::new()),
        answer_tool: post_artifact_spec(),
        open_sources: Arc::new(|spec| {
            let sources = FolderSources::open(&spec.inputs, SourceLimits::from_spec(&spec.work))?;
            Ok(Arc::new(sources) as SourcesRef)
        }),
        bundles: crate::testing::bundles(),
        gate: Gate::open(),
    });
    started.await.expect("the node starts")
}

/// A job whose tasks all write at once, one document each.
fn spec(folder: &std::path::Path) -> JobSpec {
    for document in 0..WRITERS {
        let text = format!("Colony {document} lives below oak {document}.\n");
        std::fs::write(folder.join(format!("{document}.txt")), text).expect("a file can be written");
    }
    let spec = json!({
        "name": "scribes",
        "goal": "Where does each colony live?",
        "inputs": [{"path": folder}],
        "shape": "plan",
        "plan": {"nodes": [
            {"id": "documents", "kind": "list"},
            {"id": "read", "kind": "map", "role": "reader", "deps": ["documents"], "over": "documents", "review": true},
            {"id": "brief", "kind": "reduce", "role": "writer", "deps": ["read"]},
            {"id": "verify", "kind": "check", "deps": ["brief"]},
        ]},
        "work": {"workers_max": WRITERS},
        "review": {"rounds": VERSIONS, "opinion": true},
        "knowledge": {"use": false},
    });
    serde_json::from_value(spec).expect("the spec is valid")
}

/// What no chain takes: a blackboard that is told of it begins anew with what the journal has.
fn nonsense(of: &ArtifactVersion) -> Arc<ArtifactVersion> {
    Arc::new(ArtifactVersion {
        version: 1000,
        ..of.clone()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn job_survives_repeated_blackboard_crashes() {
    let (documents, data) = (tempfile::tempdir(), tempfile::tempdir());
    let (documents, data) = (documents.expect("a folder"), data.expect("a folder"));
    let store = SqliteStore::open(data.path(), Arc::new(SystemClock::new()), StoreOptions::default());
    let store: Arc<dyn Store> = Arc::new(store.expect("the store opens"));
    let node = node(Arc::clone(&store)).await;
    let mut run = node.submit(spec(documents.path())).await.expect("it is accepted");
    let job_id = run.job_id;
    let blackboard = node.runs.get(job_id).expect("it runs").blackboard;

    let deaths = Cell::new(0);
    let killing = async {
        let (mut next_frame, mut count) = (1, 0);
        loop {
            let frames = store.frames(job_id, next_frame, 64).await;
            let frames = frames.expect("the journal can be read");
            match frames.last() {
                Some(last) => next_frame = last.seq + 1,
                None => tokio::time::sleep(Duration::from_millis(2)).await,
            }
            for posted in frames.iter().flat_map(PostedVersion::all_in) {
                count += 1;
                // After every ten versions, the next one kills it.
                if count % 11 == 0 {
                    blackboard.record(nonsense(&posted.version)).expect("it is told");
                    deaths.set(deaths.get() + 1);
                }
            }
        }
    };
    let end = tokio::select! {
        end = tokio::time::timeout(PATIENCE, run.watch.end()) => end.expect("the job comes to its end"),
        never = killing => never,
    };
    assert_eq!(
        (end.status, end.reason),
        (JobStatus::Succeeded, None),
        "{}",
        end.detail
    );

    assert!(
        deaths.get() >= 20,
        "void: it was told nonsense {} times",
        deaths.get()
    );
    let rows = store.artifacts(job_id).await.expect("the store can be read");
    let recorded: Vec<Arc<ArtifactVersion>> = rows.into_iter().map(|row| row.version).collect();
    let mut chains: BTreeMap<ArtifactId, Vec<&ArtifactVersion>> = BTreeMap::new();
    for version in &recorded {
        chains.entry(version.artifact_id).or_default().push(version);
    }
    assert_eq!((recorded.len(), chains.len()), (ALL_VERSIONS, WRITERS + 1));
    for chain in chains.values().filter(|chain| chain[0].name == "findings") {
        let numbers: Vec<u32> = chain.iter().map(|version| version.version).collect();
        assert_eq!(numbers, (1..=VERSIONS).collect::<Vec<_>>());
        let parents = chain.iter().skip(1).map(|version| version.parent);
        assert!(
            parents.eq(chain
                .iter()
                .map(|version| Some(version.body))
                .take(chain.len() - 1))
        );
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn shutdown_wait_for_pauses_is_limited() {
    let second = Duration::from_secs(1);
    assert!(wait_for_pauses(tokio::time::sleep(PAUSE_TIME_MAX.saturating_sub(second))).await);
    assert!(!wait_for_pauses(tokio::time::sleep(PAUSE_TIME_MAX + second)).await);
}

#[tokio::test(start_paused = true)]
async fn tenant_lookup_retries_are_limited() {
    for (misses, expected) in [(TENANT_POLLS_MAX - 1, Some(())), (TENANT_POLLS_MAX, None)] {
        let looks = Cell::new(0);
        let found = poll_for_tenant(|| {
            looks.set(looks.get() + 1);
            (looks.get() > misses).then_some(())
        });
        assert_eq!(found.await, expected, "after {misses} looks");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_for_run_cleanup_times_out() {
    let second = Duration::from_secs(1);
    for (after, expected) in [
        (COMMAND_TIME_MAX.saturating_sub(second), true),
        (COMMAND_TIME_MAX + second, false),
    ] {
        let job_progress = JobProgress::default();
        let clearing = async {
            tokio::time::sleep(after).await;
            job_progress.mark_cleaned_up();
        };
        let (waited, ()) = tokio::join!(wait_for_cleanup(&job_progress), clearing);
        assert_eq!(waited.is_ok(), expected, "after {after:?}");
    }
}
