//! The conformance suite for knowledge stores.

use std::sync::Arc;

use anthill_contracts::id::{JobId, ReceiptId, TaskId};
use anthill_contracts::ports::clock::Timestamp;
use anthill_contracts::ports::knowledge::{FactRow, KnowledgeBatch, KnowledgeStore, ReceiptRow};

/// Closes a store, given its last handle, and opens its data again.
pub type Reopen = Box<dyn Fn(Arc<dyn KnowledgeStore>) -> Arc<dyn KnowledgeStore> + Send>;

/// A store under test.
pub struct Subject {
    pub store: Arc<dyn KnowledgeStore>,
    pub reopen: Reopen,
}

/// Runs every case, each on an empty store.
pub async fn run(make: impl Fn() -> Subject) {
    the_last_value_of_a_key_counts(make()).await;
    a_receipt_is_issued_once_and_ends_once(make()).await;
    receipts_are_found_by_their_time(make()).await;
    batches_last_in_the_order_of_calls(make()).await;
}

fn fact(key: u64, value: Option<&[u8]>) -> FactRow {
    FactRow {
        key: key.to_be_bytes().to_vec(),
        value: value.map(<[u8]>::to_vec),
    }
}

/// Returns receipt `number`, issued `number` milliseconds after the first one.
fn receipt(number: u32) -> ReceiptRow {
    let task = TaskId::derive(JobId::from_bytes([1; 16]), "read", Some(number));
    ReceiptRow {
        receipt_id: ReceiptId::derive(task, "worker"),
        at: Timestamp(1000 + u64::from(number)),
        receipt: vec![7; 40],
        conclusion: None,
    }
}

async fn commit(store: &Arc<dyn KnowledgeStore>, batch: KnowledgeBatch) {
    store.commit(batch).await.expect("it is durable");
}

/// Facts are replaced by key, are listed in key order, and can be removed.
pub async fn the_last_value_of_a_key_counts(subject: Subject) {
    let Subject { store, reopen } = subject;
    let facts = vec![
        fact(2, Some(b"two")),
        fact(1, Some(b"one")),
        fact(3, Some(b"three")),
    ];
    commit(
        &store,
        KnowledgeBatch {
            facts,
            ..KnowledgeBatch::default()
        },
    )
    .await;
    let facts = vec![fact(2, Some(b"deux")), fact(3, None), fact(4, None)];
    commit(
        &store,
        KnowledgeBatch {
            facts,
            ..KnowledgeBatch::default()
        },
    )
    .await;
    let store = reopen(store);
    let held = store.load_facts().await.expect("facts");
    assert_eq!(held, [fact(1, Some(b"one")), fact(2, Some(b"deux"))]);
    assert_eq!(store.close(), Ok(()));
    assert_eq!(store.close(), Ok(()), "once more");
}

/// A receipt and its conclusion are immutable once written.
pub async fn a_receipt_is_issued_once_and_ends_once(subject: Subject) {
    let Subject { store, reopen } = subject;
    let id = receipt(1).receipt_id;
    let mut other = receipt(1);
    other.receipt = vec![8; 10];
    for (row, end) in [(receipt(1), b"well"), (other, b"evil")] {
        let batch = KnowledgeBatch {
            issued: vec![row],
            concluded: vec![(id, end.to_vec())],
            ..KnowledgeBatch::default()
        };
        commit(&store, batch).await;
    }
    let store = reopen(store);
    let held = store.receipt(id).await.expect("a read").expect("it is there");
    assert_eq!(
        (held.receipt, held.conclusion),
        (receipt(1).receipt, Some(b"well".to_vec()))
    );
    assert_eq!(store.receipt(receipt(2).receipt_id).await.expect("a read"), None);
}

/// Receipts are listed from a given time, and open ones newest first. They are deleted by age or by ID.
pub async fn receipts_are_found_by_their_time(subject: Subject) {
    let Subject { store, reopen } = subject;
    let batch = KnowledgeBatch {
        issued: vec![receipt(4), receipt(1), receipt(3), receipt(2)],
        concluded: vec![(receipt(3).receipt_id, b"well".to_vec())],
        ..KnowledgeBatch::default()
    };
    commit(&store, batch).await;
    let ids = |rows: Vec<ReceiptRow>| rows.into_iter().map(|row| row.receipt_id).collect::<Vec<_>>();
    let of = |numbers: &[u32]| {
        numbers
            .iter()
            .map(|number| receipt(*number).receipt_id)
            .collect::<Vec<_>>()
    };
    let open = async |store: &Arc<dyn KnowledgeStore>, from: u64, rows_max: usize| {
        ids(store
            .open_receipts(Timestamp(from), rows_max)
            .await
            .expect("a read"))
    };
    assert_eq!(open(&store, 0, 9).await, of(&[4, 2, 1]));
    assert_eq!(open(&store, 0, 2).await, of(&[4, 2]), "no more than asked for");
    assert_eq!(open(&store, 1002, 9).await, of(&[4, 2]), "from then on");
    let since = store.receipts_since(Timestamp(1002), 2).await.expect("a read");
    assert_eq!(ids(since), of(&[2, 3]));
    let forget = KnowledgeBatch {
        forgotten: of(&[1, 2]),
        ..KnowledgeBatch::default()
    };
    commit(&store, forget).await;
    let store = reopen(store);
    let since = store.receipts_since(Timestamp(0), 9).await.expect("a read");
    assert_eq!(ids(since), of(&[3, 4]));
    let forget = KnowledgeBatch {
        forgotten: of(&[4, 9]),
        ..KnowledgeBatch::default()
    };
    commit(&store, forget).await;
    let since = reopen(store).receipts_since(Timestamp(0), 9).await;
    assert_eq!(ids(since.expect("a read")), of(&[3]));
}

/// Concurrent batches become durable in submission order, regardless of which caller awaits first.
pub async fn batches_last_in_the_order_of_calls(subject: Subject) {
    let Subject { store, reopen } = subject;
    let commits: Vec<_> = (0..200_u64)
        .map(|number| {
            let facts = vec![
                fact(1, Some(&number.to_be_bytes())),
                fact(100 + number, Some(b"x")),
            ];
            store.commit(KnowledgeBatch {
                facts,
                ..KnowledgeBatch::default()
            })
        })
        .collect();
    for commit in commits.into_iter().rev() {
        commit.await.expect("it is durable");
    }
    let store = reopen(store);
    let held = store.load_facts().await.expect("facts");
    assert_eq!(held.len(), 201);
    assert_eq!(held[0], fact(1, Some(&199_u64.to_be_bytes())));
}
