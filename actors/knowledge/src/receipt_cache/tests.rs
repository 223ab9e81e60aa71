//! Tests of the cache of recent receipts.

use anthill_contracts::id::{JobId, TaskId, TenantId};
use anthill_contracts::knowledge::signal::{Arm, BundleClass};
use anthill_contracts::ports::clock::Timestamp;

use super::*;

fn receipt(number: usize) -> Receipt {
    let job_id = JobId::new(1, 1);
    let task_id = TaskId::derive(job_id, "read", None);
    Receipt {
        receipt_id: ReceiptId::derive(task_id, &number.to_string()),
        job_id,
        task_id,
        tenant: TenantId::default(),
        scope: "read".parse().expect("a scope"),
        bundle: BundleClass::default(),
        arm: Arm::Treated,
        exposures: Vec::new(),
        at: Timestamp(1),
        model: None,
        weighed: Vec::new(),
        external: None,
        task: None,
    }
}

#[test]
fn oldest_receipt_is_evicted_at_the_limit() {
    let mut recent = ReceiptCache::default();
    for number in 0..RECENT_MAX {
        recent.put(receipt(number), false);
    }
    let knows = |recent: &ReceiptCache, number| recent.receipts.contains_key(&receipt(number).receipt_id);
    recent.put(receipt(0), true);
    assert!(knows(&recent, 0), "one that is there already takes no room");
    recent.put(receipt(RECENT_MAX), false);
    assert!(!knows(&recent, 0) && knows(&recent, 1) && knows(&recent, RECENT_MAX));
}
