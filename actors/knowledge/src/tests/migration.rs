//! Tests of the migration of legacy rows: identical facts of several origins shared one row, and before that, tenant
//! numbers had 32 bits.

use anthill_store::MemoryKnowledge;

use super::*;

/// These bytes as a program before [`codec::WIDE_TENANT_VERSION`] wrote them, for which a tenant was the last part of its number.
fn older(bytes: &[u8]) -> Vec<u8> {
    let full = FactOrigin::tenant_number(&TenantId::default()).to_be_bytes();
    let short = &full[12..];
    let as_value = [&[0xc4, 16], full.as_slice()].concat();
    let replace = |bytes: &[u8], from: &[u8], to: &[u8]| {
        let mut out = Vec::new();
        let mut rest = bytes;
        while let Some(at) = rest.windows(from.len()).position(|part| part == from) {
            out.extend_from_slice(&rest[..at]);
            out.extend_from_slice(to);
            rest = &rest[at + from.len()..];
        }
        [out.as_slice(), rest].concat()
    };
    let bytes = replace(bytes, &as_value, &[&[0xce], short].concat());
    replace(&bytes, &full, short)
}

/// Bytes of the origin with which the keys end of what several may say alike.
const ORIGIN_BYTES: usize = 16 + 8;

/// This row as programs wrote it whose keys did not tell who had said it.
fn common_row(mut row: FactRow) -> FactRow {
    let fact = codec::decode_row(&row.key, row.value.as_deref().unwrap_or_default());
    let is_common = matches!(
        fact,
        Ok(Fact::Signal { .. } | Fact::Scope { .. } | Fact::Alias { .. } | Fact::Tomb { .. })
    );
    if is_common {
        row.key.truncate(row.key.len() - ORIGIN_BYTES);
    }
    row
}

/// This row as programs before [`codec::WIDE_TENANT_VERSION`] wrote it.
fn short_row(row: FactRow) -> FactRow {
    let row = common_row(row);
    let mut value = row.value.map(|value| older(&value));
    if row.key.first() != Some(&0xff) {
        // The version stands in front of what a fact says.
        value.as_mut().expect("it is a value")[0] = codec::WIDE_TENANT_VERSION - 1;
    }
    FactRow {
        key: older(&row.key),
        value,
    }
}

#[tokio::test]
async fn rows_shared_by_several_origins_are_migrated() {
    take_over(common_row).await;
}

#[tokio::test]
async fn short_tenant_numbers_are_migrated() {
    take_over(short_row).await;
}

/// A node finds what another one has kept in older rows, and leaves none of them.
async fn take_over(older_row: fn(FactRow) -> FactRow) {
    let store = Arc::new(MemoryKnowledge::default());
    let (handle, cell) = start(Arc::clone(&store) as _).await;
    for number in 0..20 {
        let receipt = handle.recall(ask(number)).await.expect("a receipt");
        let report = conclusion(&receipt);
        handle.conclude(report).await.expect("it is durable");
    }
    kill(cell).await;
    // Evidence decays, so all lists are of one moment.
    let moment = SystemClock::new().now().0 + 600_000;
    let tenant = FactOrigin::tenant_number(&TenantId::default());
    let list = async |store: &MemoryKnowledge| report(store).await.base.list(tenant, moment);
    let known = list(&store).await;
    assert!(known.len() > 20, "{}", known.len());
    let kept = rows(&store).await;
    let keys: BTreeSet<Vec<u8>> = kept.iter().map(|row| row.key.clone()).collect();
    let batch = KnowledgeBatch {
        facts: kept.into_iter().map(older_row).collect(),
        issued: store.receipts_since(Timestamp(0), 100).await.expect("receipts"),
        ..KnowledgeBatch::default()
    };
    let mut old_keys: BTreeSet<Vec<u8>> = batch.facts.iter().map(|row| row.key.clone()).collect();
    old_keys.retain(|key| !keys.contains(key));
    assert!(!old_keys.is_empty(), "older programs wrote other keys");
    let old = Arc::new(MemoryKnowledge::default());
    old.commit(batch).await.expect("it is kept");
    assert_eq!(list(&old).await, known, "people see it before a node has run");
    let (handle, cell) = start(Arc::clone(&old) as _).await;
    handle.recall(ask(21)).await.expect("a receipt");
    kill(cell).await;
    assert_eq!(list(&old).await, known);
    let left = rows(&old).await.into_iter().map(|row| row.key);
    let left: Vec<_> = left.filter(|key| old_keys.contains(key)).collect();
    assert_eq!(left, Vec::<Vec<u8>>::new(), "a row stands under both keys");
}
