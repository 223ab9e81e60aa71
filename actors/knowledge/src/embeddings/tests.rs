//! Tests of embeddings in the actor: they find signals that keyword search misses, and an embedder that fails or hangs
//! does little harm.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anthill_contracts::knowledge::signal::{Polarity, SelectionReason, SignalBody, Trigger};
use anthill_contracts::ports::clock::SystemClock;
use anthill_contracts::ports::knowledge::{Knowledge, KnowledgeStore as _};
use anthill_kit::recorded::Recorded;
use anthill_signals::base::BuiltinSignal;
use anthill_store::MemoryKnowledge;
use futures::future::BoxFuture;

use super::*;
use crate::tests::base;
use crate::{KnowledgeArguments, KnowledgeHandle};

/// Says the same as [`TASK`] without one word, and without one run of three characters, of it.
const ADVICE: &str = "Fly up for honey.";

const TASK: &str = "where bees get sweet nectar";

/// Texts that no task asks for.
const OTHERS: usize = 150;

/// Whatever is about bees points one way, everything else another.
#[derive(Default)]
struct Scripted {
    maker: &'static str,
    /// Refuses a batch with this text in it.
    refuses: Option<&'static str>,
    hangs: AtomicBool,
    away: AtomicBool,
    calls: AtomicUsize,
}

impl Embedder for Scripted {
    fn maker(&self) -> String {
        self.maker.to_owned()
    }

    fn embed(&self, texts: Vec<String>) -> BoxFuture<'_, Result<Vec<Vec<i8>>, KnowledgeError>> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        assert!(texts.len() <= BATCH_MAX, "{} texts at once", texts.len());
        assert!(texts.iter().all(|text| text.len() <= TEXT_BYTES_MAX));
        Box::pin(async move {
            if self.hangs.load(Ordering::SeqCst) {
                std::future::pending::<()>().await;
            }
            if self.away.load(Ordering::SeqCst) {
                return Err(KnowledgeError::Away);
            }
            if texts.iter().any(|text| Some(text.as_str()) == self.refuses) {
                let detail = "one of them cannot be read".to_owned();
                return Err(KnowledgeError::Refused { detail });
            }
            let point = |text: &String| match text.as_str() {
                ADVICE | TASK => vec![127, 3, 0],
                _ => vec![0, 0, 127],
            };
            Ok(texts.iter().map(point).collect())
        })
    }
}

fn says(text: &str) -> BuiltinSignal {
    BuiltinSignal {
        scope: "read".parse().expect("a scope"),
        polarity: Polarity::Do,
        body: SignalBody::Text {
            text: text.to_owned(),
        },
        trigger: Trigger::default(),
        source: "anthill".to_owned(),
        measured: Vec::new(),
    }
}

fn other(number: usize) -> String {
    format!("Zur Krypta {number}")
}

async fn start(embedder: Option<Arc<Scripted>>) -> KnowledgeHandle {
    start_over(Arc::new(MemoryKnowledge::default()), embedder).await
}

/// A knowledge that begins with what an earlier one has left in the store.
async fn start_over(store: Arc<MemoryKnowledge>, embedder: Option<Arc<Scripted>>) -> KnowledgeHandle {
    let mut builtins: Vec<BuiltinSignal> = (0..OTHERS).map(|number| says(&other(number))).collect();
    builtins.push(says(ADVICE));
    let arguments = KnowledgeArguments {
        builtins: builtins.into(),
        embedder: embedder.map(|embedder| embedder as Arc<dyn Embedder>),
        ..KnowledgeArguments::new(store, Arc::new(SystemClock::new()), 42)
    };
    let handle = KnowledgeHandle::unbound(&arguments);
    handle.spawn(arguments).await.expect("it starts");
    handle
}

fn ask(number: u32) -> RecallRequest {
    RecallRequest {
        text: TASK.to_owned(),
        schemas: Vec::new(),
        ..crate::tests::ask(number)
    }
}

/// Returns the lessons that matched any of twenty runs, each once.
async fn found(handle: &KnowledgeHandle, first: u32) -> Vec<String> {
    let mut texts = Vec::new();
    for number in first..first + 20 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        for exposure in receipt.exposures {
            if let SignalBody::Text { text } = exposure.body
                && exposure.chosen == SelectionReason::Drawn
            {
                texts.push(text);
            }
        }
    }
    texts.sort();
    texts.dedup();
    texts
}

#[tokio::test(start_paused = true)]
async fn paraphrase_is_found_only_with_embeddings() {
    let recorded = Recorded::begin();
    assert_eq!(found(&start(None).await, 0).await, [""; 0]);
    let handle = start(Some(Arc::default())).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(found(&handle, 0).await, [ADVICE]);
    for (of, texts) in [("signal", OTHERS + 1), ("task", 20)] {
        let made = format!("{{of=\"{of}\",outcome=\"made\"}} {texts}");
        recorded.check(&format!("anthill_actors_knowledge_embeddings_total{made}"));
    }
}

#[tokio::test(start_paused = true)]
async fn hung_embedder_delays_runs_only_until_the_deadline() {
    let embedder = Arc::new(Scripted::default());
    let handle = start(Some(Arc::clone(&embedder))).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    embedder.hangs.store(true, Ordering::SeqCst);
    let instant = Duration::from_millis(1);
    let answer = timeout(TASK_DEADLINE + instant, handle.recall(ask(1))).await;
    let receipt = answer.expect("it waits no longer").expect("a receipt");
    assert!(receipt.exposures.is_empty(), "without a vector nothing fits");
    // The same run is shown the same again, whatever the embedder says by now.
    embedder.hangs.store(false, Ordering::SeqCst);
    assert_eq!(handle.recall(ask(1)).await.expect("a receipt"), receipt);
    // Who follows no words waits for no embedding.
    embedder.hangs.store(true, Ordering::SeqCst);
    let program = RecallRequest {
        reads_text: false,
        ..ask(2)
    };
    let answer = timeout(instant, handle.recall(program)).await;
    answer.expect("it does not wait").expect("a receipt");
}

/// A real server refused whatever was longer than its model reads, so such tasks never had an embedding.
#[tokio::test(start_paused = true)]
async fn long_task_is_truncated_before_embedding() {
    let long = RecallRequest {
        text: "\u{e9}".repeat(TEXT_BYTES_MAX),
        ..ask(1)
    };
    assert!(embed_task(&Scripted::default(), &long).await.is_some());
}

#[tokio::test(start_paused = true)]
async fn signals_are_embedded_when_their_embedder_comes_back() {
    let embedder = Arc::new(Scripted::default());
    embedder.away.store(true, Ordering::SeqCst);
    let handle = start(Some(Arc::clone(&embedder))).await;
    tokio::time::sleep(Duration::from_mins(10)).await;
    let calls = embedder.calls.load(Ordering::SeqCst);
    assert!((50..=61).contains(&calls), "{calls} calls in sixty ticks");
    embedder.away.store(false, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(found(&handle, 0).await, [ADVICE]);
}

/// Rows of embeddings in a store.
async fn kept(store: &MemoryKnowledge) -> usize {
    let rows = store.load_facts().await.expect("it is in memory");
    let vectors = rows.iter().filter(|row| row.key.starts_with(&[0xff, b'v']));
    vectors.count()
}

/// Each start asked for every signal again, at the price and in the time of the server.
#[tokio::test(start_paused = true)]
async fn embeddings_survive_a_restart() {
    let store = Arc::<MemoryKnowledge>::default();
    let first = Arc::new(Scripted::default());
    drop(start_over(Arc::clone(&store), Some(Arc::clone(&first))).await);
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(first.calls.load(Ordering::SeqCst) > 0);
    assert_eq!(kept(&store).await, OTHERS + 1);

    let second = Arc::new(Scripted::default());
    let handle = start_over(Arc::clone(&store), Some(Arc::clone(&second))).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(second.calls.load(Ordering::SeqCst), 0, "nothing is asked twice");
    assert_eq!(found(&handle, 0).await, [ADVICE]);

    // Without an embedder they wait; those of another model are of no use, and make room.
    start_over(Arc::clone(&store), None).await;
    assert_eq!(kept(&store).await, OTHERS + 1);
    let other = Arc::new(Scripted {
        maker: "another",
        ..Scripted::default()
    });
    start_over(Arc::clone(&store), Some(Arc::clone(&other))).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert!(other.calls.load(Ordering::SeqCst) > 0);
    assert_eq!(kept(&store).await, OTHERS + 1);
}

#[tokio::test(start_paused = true)]
async fn rejected_text_does_not_block_other_embeddings() {
    let embedder = Arc::new(Scripted {
        refuses: Some("Zur Krypta 77"),
        ..Scripted::default()
    });
    let store = Arc::<MemoryKnowledge>::default();
    start_over(Arc::clone(&store), Some(embedder)).await;
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(kept(&store).await, OTHERS, "all but one of them and the advice");
}

#[test]
fn stored_embeddings_are_limited() {
    let mut base = base(vec![says(ADVICE), says(TASK)]);
    let wanted = base.unembedded_documents(usize::MAX, None);
    let mut ledger = WriteBatch::default();
    let embedder = Scripted::default();
    let mut embedding = EmbeddingProgress::new(BTreeMap::new());
    embedding.rows = STORED_MAX - 1;
    let mut place = EmbeddingContext {
        base: &mut base,
        batch: &mut ledger,
        embedder: &embedder,
    };
    embedding.on_response(&mut place, &wanted, Ok(vec![vec![1], vec![0]]));
    let (batch, ..) = ledger.start_write().expect("there is room for one");
    assert_eq!((wanted.len(), batch.facts.len()), (2, 1));
    assert_eq!(
        base.unembedded_documents(usize::MAX, None),
        [],
        "a zero vector is not requested again"
    );
}
