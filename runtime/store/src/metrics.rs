//! The store's metrics: names, labels and descriptions.

use ::metrics::{Unit, counter, describe_counter, describe_gauge, describe_histogram};

/// Appends by outcome: `committed`, `refused` (fence or order), `busy` (queue full), `failed`.
pub const APPENDS: &str = "anthill_store_appends_total";
/// Frames made durable.
pub const FRAMES: &str = "anthill_store_frames_total";
/// Bytes made durable, by `kind`: `frame` for frame bodies, and `blob` for blobs in their stored form.
pub const BYTES: &str = "anthill_store_bytes_total";
/// Appends in one commit.
pub const BATCH: &str = "anthill_store_batch_appends";
/// Duration of a commit in seconds, including the sync.
pub const COMMIT: &str = "anthill_store_commit_seconds";
/// Appends queued for the writer.
pub const QUEUE: &str = "anthill_store_queue_appends";
/// Duration of a write-ahead log checkpoint, in seconds.
pub const CHECKPOINT: &str = "anthill_store_checkpoint_seconds";
/// Frames applied to the projections.
pub const PROJECTED: &str = "anthill_store_projected_frames_total";

/// Jobs that were removed.
pub const REMOVED_JOBS: &str = "anthill_store_removed_jobs_total";
/// Bytes of journals and blobs that were freed.
pub const REMOVED_BYTES: &str = "anthill_store_removed_bytes_total";

/// Registers the metric descriptions with the recorder. Called once by the composition root.
pub fn describe() {
    describe_counter!(
        APPENDS,
        "Journal appends, by `outcome`. Moves when a job makes progress; failed means that the disk rejected the write."
    );
    describe_counter!(
        FRAMES,
        "Journal frames committed. Moves when a job makes progress."
    );
    describe_counter!(
        BYTES,
        Unit::Bytes,
        "Bytes committed, by `kind` (frame or blob). Moves when a job makes progress."
    );
    describe_histogram!(
        BATCH,
        "Appends per commit. Moves when a job makes progress; higher with many concurrent jobs."
    );
    describe_histogram!(
        COMMIT,
        Unit::Seconds,
        "Commit duration, including fsync. Moves when a job makes progress; higher on a slow disk."
    );
    describe_gauge!(
        QUEUE,
        "Appends queued for the writer. Moves when jobs write faster than the disk can sync."
    );
    describe_histogram!(
        CHECKPOINT,
        Unit::Seconds,
        "Duration of write-ahead log checkpoints. Moves when the log reaches its checkpoint size."
    );
    describe_counter!(
        PROJECTED,
        "Frames applied to the query tables. Moves when frames are committed."
    );
    describe_counter!(
        REMOVED_JOBS,
        "Jobs removed. Moves when `anthill gc` or the daemon's garbage collection finds finished jobs past their retention."
    );
    describe_counter!(
        REMOVED_BYTES,
        Unit::Bytes,
        "Bytes of journals and blobs freed. Moves when jobs are removed."
    );
    init_to_zero();
}

/// Registers the metrics at zero. A counter that first appears with its first event shows no increase, so its
/// alert would not fire.
fn init_to_zero() {
    for name in [FRAMES, PROJECTED, REMOVED_JOBS, REMOVED_BYTES] {
        counter!(name).increment(0);
    }
    for outcome in ["committed", "refused", "busy", "failed"] {
        counter!(APPENDS, "outcome" => outcome).increment(0);
    }
    for name in [COMMIT, CHECKPOINT, BATCH] {
        drop(metrics::histogram!(name));
    }
    for kind in ["frame", "blob"] {
        counter!(BYTES, "kind" => kind).increment(0);
    }
}
