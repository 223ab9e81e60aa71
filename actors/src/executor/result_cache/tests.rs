//! Tests of the size limit of the tool result cache.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

#[tokio::test]
async fn results_are_cached_up_to_the_size_limit() {
    let whole = usize::try_from(CACHE_BYTES_MAX).expect("it fits into memory") - ENTRY_OVERHEAD_BYTES;
    for (bytes, expected) in [(whole, 1), (whole + 1, 2)] {
        let kept = ToolResultCache::new();
        let calls = AtomicUsize::new(0);
        for _ in 0..2 {
            let call = async {
                calls.fetch_add(1, Ordering::SeqCst);
                ToolOutput {
                    ok: true,
                    ..ToolOutput::failure("x".repeat(bytes))
                }
            };
            kept.get_or_run(Digest::of(b"one"), call).await;
            kept.results.run_pending_tasks().await;
        }
        assert_eq!(calls.load(Ordering::SeqCst), expected, "{bytes} bytes");
    }
}
