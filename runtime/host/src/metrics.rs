//! The daemon's metrics: its main loop, disk, automation, leases and operating system statistics.

mod process;

use std::panic::PanicHookInfo;
use std::path::PathBuf;
use std::time::Duration;

use anthill_contracts::id::TenantId;
use anthill_contracts::ports::conversations::ConversationEvent;
use anthill_contracts::ports::rollouts::RolloutState;
use metrics::{Unit, counter, describe_counter, describe_gauge, gauge};
use rustix::fs::statvfs;
use tokio::runtime::Handle;
use tokio::time::{self, MissedTickBehavior};

/// Live tasks in the main runtime. Growth with the number of completed jobs indicates leaked tasks.
pub const TASKS: &str = "anthill_daemon_tasks";
/// 1 while `/readyz` reports ready.
pub const READY: &str = "anthill_daemon_ready";
/// Time since the last tick of the main loop.
pub const LOOP_AGE_SECONDS: &str = "anthill_daemon_loop_age_seconds";
/// Panics in the process.
pub const PANICS: &str = "anthill_daemon_panics_total";
/// Free space on the data directory's disk.
pub const FREE_DISK_BYTES: &str = "anthill_daemon_free_disk_bytes";
/// Job spans exported to the trace collector, by `outcome`: `sent`, `refused`, or `delayed` because the collector was
/// unavailable.
pub const SPANS: &str = "anthill_daemon_spans_total";
/// Attempts to deliver a webhook, by `outcome`.
pub const WEBHOOKS: &str = "anthill_daemon_webhook_deliveries_total";
/// Schedule occurrences and incoming webhooks, by `outcome`.
pub const TRIGGERS: &str = "anthill_daemon_trigger_events_total";
/// Messages of conversations, by `outcome`.
pub const MESSAGES: &str = "anthill_daemon_conversation_messages_total";
/// Active rollouts.
pub const ROLLOUTS: &str = "anthill_daemon_active_rollouts";
/// Rollouts that have ended, by `outcome`.
pub const ROLLOUT_ENDS: &str = "anthill_daemon_ended_rollouts_total";
/// Jobs that rollouts have counted, by `arm` and `outcome`.
pub const ROLLOUT_JOBS: &str = "anthill_daemon_rollout_jobs_total";
/// Configuration keys whose values differ between the nodes of a cluster.
pub const SETTINGS_DIFFERING: &str = "anthill_daemon_differing_settings";
/// Always 1, labelled with the program's `version` and `commit`.
pub const BUILD_INFO: &str = "anthill_daemon_build_info";
/// Live nodes of the cluster.
pub const CLUSTER_NODES: &str = "anthill_daemon_cluster_nodes";
/// Time remaining until the node stops considering its lease valid.
pub const LEASE_REMAINING_SECONDS: &str = "anthill_daemon_lease_remaining_seconds";
/// The number of times that this node has declared another node's lease expired.
pub const LEASES_EXPIRED: &str = "anthill_daemon_expired_leases_total";
/// The number of times that another node has declared this node's lease expired.
pub const LEASES_LOST: &str = "anthill_daemon_lost_leases_total";
/// CPU time used by the process.
pub const CPU_SECONDS: &str = "process_cpu_seconds_total";
/// Resident memory of the process.
pub const RESIDENT_MEMORY_BYTES: &str = "process_resident_memory_bytes";
/// Open file descriptors.
pub const OPEN_FDS: &str = "process_open_fds";
/// Maximum number of open file descriptors.
pub const MAX_FDS: &str = "process_max_fds";
/// Start time of the process, in seconds since the Unix epoch.
pub const START_TIME_SECONDS: &str = "process_start_time_seconds";
/// Threads in the process.
pub const THREADS: &str = "process_threads";

const DISK_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Describes every metric of this crate to the installed recorder.
pub fn describe() {
    describe_automation();
    describe_gauge!(
        SETTINGS_DIFFERING,
        "Limits and prices that differ between the nodes of a cluster. Moves when a node joins, leaves or reloads."
    );
    describe_gauge!(
        TASKS,
        "Live tasks in the main async runtime. Moves when callers connect or disconnect and jobs start or end."
    );
    describe_gauge!(
        READY,
        "1 while `/readyz` reports ready, otherwise 0. Moves when the daemon starts or stops, or a component fails."
    );
    describe_gauge!(
        LOOP_AGE_SECONDS,
        Unit::Seconds,
        "Time since the last tick of the main loop. Moves when the loop stalls; it ticks once a second."
    );
    describe_counter!(
        PANICS,
        "Panics in the process. Moves when a component hits a bug; the log gives the location."
    );
    describe_gauge!(
        FREE_DISK_BYTES,
        Unit::Bytes,
        "Free space on the data directory's disk. Moves when anything is written to or removed from that disk."
    );
    describe_gauge!(
        BUILD_INFO,
        "1, by `version` and `commit` of the program. Moves when another version is started."
    );
    describe_counter!(
        SPANS,
        "Job spans exported to the trace collector, by `outcome` (sent, refused or delayed). Moves when a batch is sent."
    );
    describe_process();
    describe_leases();
    counter!(PANICS).increment(0);
    gauge!(BUILD_INFO, "version" => env!("CARGO_PKG_VERSION"), "commit" => crate::version::commit()).set(1.0);
}

fn describe_leases() {
    describe_gauge!(
        CLUSTER_NODES,
        "Live nodes of the cluster at this node's last poll. Moves when a node joins, leaves or is expired."
    );
    describe_gauge!(
        LEASE_REMAINING_SECONDS,
        Unit::Seconds,
        "Time for which this node trusts its lease; at 0 it starts no call. Moves when the node renews or fails to."
    );
    describe_counter!(
        LEASES_EXPIRED,
        "Leases of other nodes that this node has expired. Moves when a node is silent for its whole lease period."
    );
    describe_counter!(
        LEASES_LOST,
        "Leases that this node has lost. Moves when it finds that it was expired, after a freeze or a lost connection."
    );
}

fn describe_process() {
    describe_counter!(
        CPU_SECONDS,
        Unit::Seconds,
        "CPU time used by the process. Moves when the daemon does any work."
    );
    describe_gauge!(
        RESIDENT_MEMORY_BYTES,
        Unit::Bytes,
        "Memory used by the process. Moves when jobs start and end."
    );
    describe_gauge!(
        OPEN_FDS,
        "Open file descriptors of the process. Moves when callers connect and disconnect."
    );
    describe_gauge!(
        MAX_FDS,
        "Maximum number of open file descriptors. Moves when the daemon is started with a different `ulimit -n`."
    );
    describe_gauge!(
        START_TIME_SECONDS,
        Unit::Seconds,
        "Start time of the process in seconds since the Unix epoch. Moves when the daemon is restarted."
    );
    describe_gauge!(
        THREADS,
        "Threads in the process. Moves when many files are read or written concurrently."
    );
}

/// Records the number of live tasks in the current tokio runtime.
pub fn record_task_count() {
    gauge!(TASKS).set(Handle::current().metrics().num_alive_tasks() as f64);
}

fn describe_automation() {
    describe_gauge!(
        ROLLOUTS,
        "Active rollouts of bundles, the same on every node. Moves when one starts or ends."
    );
    describe_counter!(
        ROLLOUT_ENDS,
        "Rollouts that have ended, by `outcome` (completed, rolled_back, aborted or superseded). Moves when this node ends one."
    );
    describe_counter!(
        ROLLOUT_JOBS,
        "Jobs of rollouts, by `arm` (stable or candidate) and `outcome` (succeeded or failed). Moves when one ends."
    );
    describe_counter!(
        WEBHOOKS,
        "Outgoing webhooks, by `outcome` (delivered, failed or abandoned). Moves when an attempt ends."
    );
    describe_counter!(
        MESSAGES,
        "Messages of conversations, by `outcome` (accepted, and then succeeded, failed or cancelled). Moves when one is stored or answered."
    );
    describe_counter!(
        TRIGGERS,
        "Scheduled times and incoming webhooks, by `outcome` (started, skipped, failed or rejected). Moves when one is handled."
    );
}

/// Initializes the metrics of webhooks, conversations, triggers and rollouts to 0, so that their first increase is
/// visible.
pub fn init_automation() {
    let outcomes = [
        (WEBHOOKS, &["delivered", "failed", "abandoned"][..]),
        (MESSAGES, &["accepted", "succeeded", "failed", "cancelled"]),
        (TRIGGERS, &["started", "skipped", "failed", "rejected"]),
        (
            ROLLOUT_ENDS,
            &["completed", "rolled_back", "aborted", "superseded"],
        ),
    ];
    gauge!(ROLLOUTS).increment(0);
    for (is_candidate, has_succeeded) in [(false, false), (false, true), (true, false), (true, true)] {
        rollout_job_counter(is_candidate, has_succeeded).increment(0);
    }
    for (name, outcomes) in outcomes {
        for outcome in outcomes {
            counter!(name, "outcome" => *outcome).increment(0);
        }
    }
}

/// Returns the counter of a rollout's jobs.
pub(crate) fn rollout_job_counter(is_candidate: bool, has_succeeded: bool) -> metrics::Counter {
    let arm = if is_candidate { "candidate" } else { "stable" };
    counter!(ROLLOUT_JOBS, "arm" => arm, "outcome" => if has_succeeded { "succeeded" } else { "failed" })
}

pub(crate) fn record_rollout_end(state: RolloutState) {
    counter!(ROLLOUT_ENDS, "outcome" => state.as_str()).increment(1);
}

pub(crate) fn set_active_rollouts(count: usize) {
    gauge!(ROLLOUTS).set(count as f64);
}

/// Counts an outgoing webhook.
pub fn record_webhook(outcome: &'static str) {
    counter!(WEBHOOKS, "outcome" => outcome).increment(1);
}

/// Counts an accepted conversation message or a reply. Other events are ignored.
pub(crate) fn record_conversation_event(tenant: &TenantId, event: &ConversationEvent) {
    let outcome = match event {
        ConversationEvent::Message { .. } => "accepted",
        ConversationEvent::Reply { end, .. } => end.status.as_str(),
        _ => return,
    };
    counter!(MESSAGES, "outcome" => outcome).increment(1);
    anthill_supervisors::metrics::workloads::record_message(tenant, outcome);
}

/// Counts a schedule occurrence or an incoming webhook.
pub fn record_trigger(outcome: &'static str) {
    counter!(TRIGGERS, "outcome" => outcome).increment(1);
}

/// Counts spans that the collector accepted or rejected, or whose delivery was delayed.
pub(crate) fn record_spans(outcome: &'static str, count: u64) {
    counter!(SPANS, "outcome" => outcome).increment(count);
}

pub(crate) fn record_panic() {
    counter!(PANICS).increment(1);
}

/// Updates the gauges that are sampled at scrape time. Does not depend on the main loop, which may be stalled.
///
/// `hindrances` are the reasons why the daemon is not ready, and `loop_age` is the time since the loop's last tick.
pub fn sample_gauges(hindrances: &[String], loop_age: Duration) {
    gauge!(READY).set(u8::from(hindrances.is_empty()));
    gauge!(LOOP_AGE_SECONDS).set(loop_age);
    for (name, value) in process::sample() {
        gauge!(name).set(value);
    }
}

/// Periodically records the free space on the disk of `folder`. Uses a blocking thread, so that a hung disk stalls
/// nothing else.
pub async fn watch_disk(folder: PathBuf) {
    let mut rounds = time::interval(DISK_POLL_INTERVAL);
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let folder = folder.clone();
        let looking = tokio::task::spawn_blocking(move || statvfs(&folder));
        if let Ok(Ok(disk)) = looking.await {
            gauge!(FREE_DISK_BYTES).set(disk.f_bavail as f64 * disk.f_frsize as f64);
        }
    }
}

/// Counts a panic and logs it as a single error line. Recovery from an actor's panic is left to its supervisor.
pub fn log_panic(panic: &PanicHookInfo<'_>) {
    record_panic();
    let place = panic.location().map(ToString::to_string);
    let detail = panic.payload_as_str().unwrap_or("no message");
    tracing::error!(place, detail, "a component panicked");
}

// Former names, for backward compatibility.
#[doc(hidden)]
pub use self::log_panic as tell_panic;

#[cfg(test)]
mod tests;
