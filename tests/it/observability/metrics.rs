//! Tests of exported metrics: each series changes with the events that it counts, and its help text describes when.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anthill_kit::prometheus::program;
use anthill_kit::wait::{WAIT_MAX, wait_up_to};
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use super::workload::Watched;
use crate::served::rig::Reply;

/// What the workload moves at the daemon `one`, where almost all of it is done.
const MOVED: &str = r#"
anthill_actors_agents_total{kind="worker",outcome="done"}
anthill_actors_agents_total{kind="worker",outcome="failed"}
anthill_actors_artifact_versions_total
anthill_actors_awaited_turns{of="agent"}
anthill_actors_awaited_turns{of="call"}
anthill_actors_cut_off_calls_total
anthill_actors_degraded_levels{of="tenant"}
anthill_actors_holds
anthill_actors_knowledge_control_difference_ratio{bound="mean"}
anthill_actors_knowledge_exposures_total{outcome="shown"}
anthill_actors_knowledge_exposures_total{outcome="withheld"}
anthill_actors_knowledge_gain_ratio{bound="mean"}
anthill_actors_knowledge_gossip_bytes_total{direction="out"}
anthill_actors_knowledge_guarded_calls_total{verdict="blocked"}
anthill_actors_knowledge_lift_ratio
anthill_actors_knowledge_novelty_ratio
anthill_actors_knowledge_proposals_total{outcome="taken"}
anthill_actors_knowledge_recalls_total{arm="control"}
anthill_actors_knowledge_recalls_total{arm="treated"}
anthill_actors_knowledge_routed_runs_total{provider="fake"}
anthill_actors_knowledge_signals{state="probation"}
anthill_actors_knowledge_signals{state="quarantined"}
anthill_actors_longest_wait_seconds{of="agent"}
anthill_actors_longest_wait_seconds{of="call"}
anthill_actors_refused_actions_total{tenant="default",by="guard"}
anthill_actors_refused_actions_total{tenant="poor",by="quota"}
anthill_actors_refused_actions_total{tenant="quiet",by="allow_list"}
anthill_actors_refused_actions_total{tenant="web",by="allow_list"}
anthill_actors_reviews_total{verdict="accepted"}
anthill_actors_reviews_total{verdict="rejected"}
anthill_actors_tool_cache_lookups_total{outcome="hit"}
anthill_actors_tool_cache_lookups_total{outcome="miss"}
anthill_actors_tool_call_seconds_count{tool="search"}
anthill_actors_tool_calls_total{tool="search",outcome="ok"}
anthill_actors_turn_wait_seconds_count{of="agent"}
anthill_actors_turn_wait_seconds_count{of="call"}
anthill_api_connections{listener="http"}
anthill_api_requests_total{status="200"}
anthill_api_requests_total{status="400"}
anthill_api_requests_total{status="401"}
anthill_cluster_away_nodes
anthill_cluster_bytes_total{class="facts",direction="out"}
anthill_cluster_certificate_end_seconds
anthill_cluster_frames_total{class="control",direction="in"}
anthill_cluster_links{class="control"}
anthill_cluster_peer_round_trip_seconds{peer="two"}
anthill_cluster_refused_handshakes_total{reason="tls"}
anthill_cluster_round_trip_seconds_count
anthill_daemon_free_disk_bytes
anthill_daemon_loop_age_seconds
anthill_daemon_spans_total{outcome="sent"}
anthill_daemon_tasks
anthill_models_cache_saved_dollars{provider="flaky"}
anthill_models_cache_tokens_total{provider="flaky",access="read"}
anthill_models_open_breakers{provider="flaky"}
anthill_models_pace_seconds_count{provider="fake"}
anthill_models_request_seconds_count{provider="fake"}
anthill_models_requests_total{provider="fake",outcome="ok"}
anthill_models_requests_total{provider="flaky",outcome="unavailable"}
anthill_models_retries_total{provider="fake"}
anthill_models_tokens_total{provider="fake",direction="out"}
anthill_store_appends_total{outcome="committed"}
anthill_store_batch_appends_count
anthill_store_bytes_total{kind="frame"}
anthill_store_checkpoint_seconds_count
anthill_store_commit_seconds_count
anthill_store_frames_total
anthill_store_projected_frames_total
anthill_store_removed_bytes_total
anthill_store_removed_jobs_total
anthill_supervisors_approval_age_seconds{tenant="web"}
anthill_supervisors_approvals_total{answer="approved"}
anthill_supervisors_budget_used_ratio{tenant="",period="month"}
anthill_supervisors_budget_used_ratio{tenant="poor",period="day"}
anthill_supervisors_effects_total{class="irreversible",outcome="in_doubt"}
anthill_supervisors_frames_total
anthill_supervisors_in_doubt_effects{tenant="web"}
anthill_supervisors_job_run_seconds_count{tenant="web"}
anthill_supervisors_job_runs_total{tenant="web",status="failed"}
anthill_supervisors_job_runs_total{tenant="web",status="paused"}
anthill_supervisors_job_runs_total{tenant="web",status="succeeded"}
anthill_supervisors_open_jobs{tenant="poor",state="held"}
anthill_supervisors_open_jobs{tenant="quiet",state="waiting"}
anthill_supervisors_open_jobs{tenant="web",state="asking"}
anthill_supervisors_open_jobs{tenant="web",state="paused"}
anthill_supervisors_open_jobs{tenant="web",state="running"}
anthill_supervisors_planned_pauses_total{tenant="web"}
anthill_supervisors_policy_decisions_total{decision="ask"}
anthill_supervisors_spent_dollars_total{tenant="web"}
anthill_supervisors_still_seconds{tenant="web"}
anthill_supervisors_superseded_results_total{tenant="web"}
anthill_supervisors_tier_runs_total{role="teller",tier="1",outcome="accepted"}
anthill_supervisors_waiting_approvals{tenant="web"}
anthill_tools_calls_total{tool="search",outcome="ok"}
anthill_tools_file_bytes_total
anthill_tools_files_total{outcome="document"}
anthill_tools_indexes_total
process_cpu_seconds_total
process_open_fds
process_resident_memory_bytes
"#;

/// The same at the daemon `two`, which learns from `one`.
const MOVED_AT_TWO: &str = r"
anthill_actors_knowledge_gossip_entries_total
anthill_actors_knowledge_replica_lag_seconds
";

const BOOKS_TEST: &str = "tests/it/observability/books.rs::panels_agree_with_the_models_own_books";

/// What no such workload moves, with the reason, and with the test that does.
const UNMOVED: [(&str, &str, &str); 45] = [
    (
        "anthill_supervisors_tasks_total",
        "a team and a table",
        BOOKS_TEST,
    ),
    (
        "anthill_supervisors_scored_tasks_total",
        "a checked table",
        BOOKS_TEST,
    ),
    ("anthill_supervisors_messages_total", "a conversation", BOOKS_TEST),
    (
        "anthill_supervisors_endpoint_calls_total",
        "a client of the endpoint",
        BOOKS_TEST,
    ),
    (
        "anthill_supervisors_endpoint_dollars_total",
        "a client of the endpoint",
        BOOKS_TEST,
    ),
    (
        "anthill_supervisors_response_seconds",
        "a conversation",
        BOOKS_TEST,
    ),
    (
        "anthill_supervisors_unclean_jobs_total",
        "a failure within a job",
        "tests/it/effects/teams.rs::timed_out_subtask_counts_as_failed",
    ),
    (
        "anthill_supervisors_subtasks_total",
        "a team",
        "tests/it/shapes/children.rs::tree_is_one_job_for_holds_slots_and_quotas",
    ),
    (
        "anthill_api_endpoint_calls_total",
        "a client of the endpoint",
        "tests/it/gateway/plain_calls.rs::calls_are_counted_by_status",
    ),
    (
        "anthill_daemon_conversation_messages_total",
        "a conversation",
        "tests/it/conversations/turns.rs::live_text_survives_a_reconnect_and_a_stop",
    ),
    (
        "anthill_supervisors_queue_age_seconds",
        "a tenant's queue",
        "tests/it/served/unattended.rs::queued_jobs_survive_a_crash_and_start_in_order",
    ),
    (
        "anthill_daemon_active_rollouts",
        "a rollout",
        "tests/it/rollouts/canary.rs::worse_candidate_is_rolled_back_automatically",
    ),
    (
        "anthill_daemon_ended_rollouts_total",
        "a rollout",
        "tests/it/rollouts/canary.rs::worse_candidate_is_rolled_back_automatically",
    ),
    (
        "anthill_daemon_rollout_jobs_total",
        "a rollout",
        "tests/it/rollouts/canary.rs::worse_candidate_is_rolled_back_automatically",
    ),
    (
        "anthill_daemon_trigger_events_total",
        "a trigger",
        "tests/it/cluster/console.rs::sessions_triggers_and_webhooks_outlive_the_leader",
    ),
    (
        "anthill_daemon_webhook_deliveries_total",
        "a webhook endpoint",
        "tests/it/cluster/console.rs::sessions_triggers_and_webhooks_outlive_the_leader",
    ),
    (
        "anthill_actors_knowledge_damaged_rows",
        "a damaged disk",
        "actors/knowledge/src/metrics/tests.rs::rare_events_are_recorded_under_their_names",
    ),
    (
        "anthill_actors_knowledge_embeddings_total",
        "a server of embeddings",
        "actors/knowledge/src/embeddings/tests.rs::paraphrase_is_found_only_with_embeddings",
    ),
    (
        "anthill_actors_knowledge_gossip_refusals_total",
        "a node that lies",
        "actors/knowledge/src/tests/signed.rs::restarted_relay_forwards_signed_facts",
    ),
    (
        "anthill_actors_knowledge_missing_facts",
        "a slow link: facts come at once",
        "runtime/daemon/src/telemetry/peers/tests.rs::a_new_peer_has_its_own_label_however_many_have_left",
    ),
    (
        "anthill_actors_knowledge_regime_bumps",
        "hundreds of runs before and after a change",
        "actors/knowledge/src/tests.rs::metrics_report_change_points",
    ),
    (
        "anthill_actors_knowledge_write_failures_total",
        "a full disk",
        "actors/knowledge/src/metrics/tests.rs::rare_events_are_recorded_under_their_names",
    ),
    (
        "anthill_api_certificate_end_seconds",
        "a daemon with TLS",
        "tests/it/served/tls.rs::remote_callers_are_served_over_tls",
    ),
    (
        "anthill_api_identity_tokens_total",
        "an identity provider",
        "tests/it/served/tokens.rs::identity_provider_tokens_authenticate_callers",
    ),
    (
        "anthill_api_refused_connections_total",
        "a thousand clients",
        "tests/it/served/limits.rs::slow_clients_do_not_block_other_callers",
    ),
    (
        "anthill_cluster_dropped_frames_total",
        "a link that is full",
        "runtime/fleet/src/link/tests.rs::the_queue_is_limited_in_frames_and_bytes",
    ),
    (
        "anthill_daemon_build_info",
        "another version",
        "runtime/daemon/src/telemetry/server/tests.rs::metrics_page_reports_process_health",
    ),
    (
        "anthill_daemon_panics_total",
        "a defect",
        "runtime/host/src/metrics/tests.rs::a_panic_is_counted",
    ),
    (
        "anthill_daemon_ready",
        "a start or a stop",
        "runtime/daemon/src/telemetry/server/tests.rs::metrics_page_reports_process_health",
    ),
    (
        "anthill_models_refused_retries_total",
        "an outage that goes on for long",
        "runtime/models/src/remote/tests/pacing.rs::all_requests_share_one_retry_budget",
    ),
    (
        "anthill_store_queue_appends",
        "a disk that is slower than all jobs",
        "runtime/store/src/sqlite/writer/tests.rs::a_group_is_bounded_by_count_and_by_bytes",
    ),
    (
        "anthill_supervisors_caught_up_conclusions_total",
        "a crash at the end of a run",
        "supervisors/src/node/outcome_replay/tests.rs::replay_gives_up_after_repeated_failures",
    ),
    (
        "anthill_supervisors_crashes_total",
        "a defect",
        "runtime/otp/src/tree/tests/counting.rs::restarts_and_escalations_are_counted",
    ),
    (
        "anthill_supervisors_escalations_total",
        "a defect that stays",
        "runtime/otp/src/tree/tests/counting.rs::restarts_and_escalations_are_counted",
    ),
    (
        "anthill_supervisors_failed_collections_total",
        "a broken disk",
        "supervisors/src/metrics/tests.rs::rare_events_have_their_own_counters",
    ),
    (
        "anthill_supervisors_given_up_conclusions_total",
        "a broken disk",
        "supervisors/src/node/outcome_replay/tests.rs::replay_gives_up_after_repeated_failures",
    ),
    (
        "anthill_supervisors_left_jobs_total",
        "a start with another configuration",
        "supervisors/src/metrics/tests.rs::rare_events_have_their_own_counters",
    ),
    (
        "anthill_supervisors_orphans_total",
        "a task that never waits",
        "runtime/otp/src/tree/tests/counting.rs::orphans_are_counted",
    ),
    (
        "anthill_supervisors_quarantines_total",
        "an input that keeps crashing its agent",
        "supervisors/src/metrics/tests.rs::rare_events_have_their_own_counters",
    ),
    (
        "anthill_supervisors_recall_timeouts_total",
        "a machine that stands still",
        "supervisors/src/metrics/tests.rs::rare_events_have_their_own_counters",
    ),
    (
        "anthill_supervisors_restarts_total",
        "a defect",
        "runtime/otp/src/tree/tests/counting.rs::restarts_and_escalations_are_counted",
    ),
    (
        "anthill_supervisors_stuck_jobs",
        "half an hour without progress",
        "runtime/daemon/src/services/tenants/census/tests.rs::jobs_without_progress_for_half_an_hour_are_stuck",
    ),
    (
        "process_max_fds",
        "a start with another limit",
        "runtime/daemon/src/telemetry/server/tests.rs::metrics_page_reports_process_health",
    ),
    (
        "process_start_time_seconds",
        "a start",
        "runtime/daemon/src/telemetry/server/tests.rs::metrics_page_reports_process_health",
    ),
    (
        "process_threads",
        "more at once than the threads of the start can do",
        "runtime/daemon/src/telemetry/server/tests.rs::metrics_page_reports_process_health",
    ),
];

/// The metrics that only a cluster moves. The test of its alerts checks each through its panel.
const MOVED_IN_CLUSTER: &str = "
anthill_supervisors_failovers_total
anthill_supervisors_unclaimed_jobs
anthill_daemon_lease_remaining_seconds
anthill_daemon_expired_leases_total
anthill_daemon_lost_leases_total
anthill_daemon_cluster_nodes
anthill_daemon_differing_settings
anthill_postgres_queries_total
anthill_postgres_query_duration_seconds
anthill_postgres_retries_total
anthill_postgres_ready
";

/// Labels whose values come with configurations and jobs; all other counters are there from the start.
const LEARNED: [&str; 4] = ["provider", "role", "tenant", "tool"];

/// Keeps what is said of each metric.
#[derive(Default)]
struct Descriptions(RefCell<BTreeMap<String, String>>);

impl Descriptions {
    fn note(&self, name: &KeyName, text: &str) {
        let known = self
            .0
            .borrow_mut()
            .insert(name.as_str().to_owned(), text.to_owned());
        assert_eq!(known, None, "`{}` is described twice", name.as_str());
    }
}

impl Recorder for Descriptions {
    fn describe_counter(&self, name: KeyName, _: Option<Unit>, text: SharedString) {
        self.note(&name, &text);
    }

    fn describe_gauge(&self, name: KeyName, _: Option<Unit>, text: SharedString) {
        self.note(&name, &text);
    }

    fn describe_histogram(&self, name: KeyName, _: Option<Unit>, text: SharedString) {
        self.note(&name, &text);
    }

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// What is said of a metric, in its parts.
struct Help {
    /// With their values, where these are few.
    labels: String,
}

impl Help {
    fn of(text: &str) -> Option<Self> {
        let (what, moves_when) = text.split_once(". Moves when ")?;
        let (_, labels) = what.split_once(", by ").unwrap_or((what, ""));
        moves_when.ends_with('.').then(|| Self {
            labels: labels.to_owned(),
        })
    }

    fn label_names(&self) -> BTreeSet<&str> {
        self.labels.split('`').skip(1).step_by(2).collect()
    }
}

/// The help text of every metric, by name.
pub(crate) fn descriptions() -> BTreeMap<String, String> {
    let descriptions = Descriptions::default();
    metrics::with_local_recorder(&descriptions, anthill::telemetry::describe);
    descriptions.0.into_inner()
}

/// All metrics that a daemon knows.
fn described() -> BTreeMap<String, Help> {
    let texts = descriptions().into_iter();
    let help = |text: &str| {
        let help = Help::of(text);
        help.unwrap_or_else(|| panic!("`{text}` is not of the form `COUNTS, by LABELS. Moves when ...`"))
    };
    texts.map(|(name, text)| (name, help(&text))).collect()
}

/// The names of all metrics that a daemon knows.
pub(super) fn metric_names() -> Vec<String> {
    described().into_keys().collect()
}

/// Returns the labels of each metric that a daemon knows.
pub(crate) fn metric_labels() -> BTreeMap<String, Vec<String>> {
    let labels = |help: &Help| help.label_names().into_iter().map(str::to_owned).collect();
    let metrics = described().into_iter();
    metrics.map(|(name, help)| (name, labels(&help))).collect()
}

/// What a daemon exports at this address.
fn page(address: &str) -> String {
    Reply::of(address, ("GET", "/metrics"), ("", "")).text()
}

/// The series of a page with their values, but for the buckets of histograms.
fn series_of(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = page
        .lines()
        .filter(|line| !line.starts_with('#') && !line.contains("_bucket{"));
    lines.filter_map(|line| line.rsplit_once(' '))
}

/// The value of a series; one that is not there is 0.
fn value<'a>(page: &'a str, wanted: &str) -> &'a str {
    let found = series_of(page).find(|(name, _)| *name == wanted);
    found.map_or("0", |(_, value)| value)
}

/// The metric of a series, and its labels.
fn parts<'a>(series: &'a str, metrics: &BTreeMap<String, Help>) -> (&'a str, BTreeSet<&'a str>) {
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    let of_histogram = ["_sum", "_count"].iter().find_map(|part| name.strip_suffix(part));
    let whole = of_histogram.filter(|whole| metrics.contains_key(*whole));
    let labels = labels.split("\",").filter_map(|label| label.split_once("=\""));
    (whole.unwrap_or(name), labels.map(|(label, _)| label).collect())
}

/// Has Prometheus' own tool look at a page.
fn lint(page: &str) {
    let Some(promtool) = program("promtool") else {
        return;
    };
    let tool = Command::new(promtool)
        .args(["check", "metrics"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut tool = tool.expect("it runs");
    let mut input = tool.stdin.take().expect("it is piped");
    input.write_all(page.as_bytes()).expect("it reads");
    drop(input);
    let ended = tool.wait_with_output().expect("it ends");
    let said = [ended.stdout, ended.stderr].concat();
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&said));
}

/// What each of the daemons exports.
pub(super) fn pages(daemons: &Watched) -> [String; 2] {
    daemons.targets().map(|(_, address)| page(address))
}

/// Demands that each metric has moved since the daemons told these pages, and is as its help says.
#[track_caller]
pub(super) fn demand_moved(daemons: &Watched, before: &[String; 2]) {
    let [one, two] = daemons.targets().map(|(_, address)| address);
    for (address, old, moved) in [(one, &before[0], MOVED), (two, &before[1], MOVED_AT_TWO)] {
        let mut unmoved: Vec<&str> = moved.trim().lines().collect();
        // Gauges are set by rounds.
        wait_up_to(WAIT_MAX, || {
            let now = page(address);
            unmoved.retain(|series| value(&now, series) == value(old, series));
            unmoved.is_empty().then_some(())
        });
        assert!(
            unmoved.is_empty(),
            "{unmoved:#?} did not move:\n{}",
            page(address)
        );
    }

    let metrics = described();
    let after = page(one);
    let known: BTreeSet<&str> = series_of(&before[0]).map(|(series, _)| series).collect();
    for (series, _) in series_of(&after) {
        let (name, labels) = parts(series, &metrics);
        let help = metrics
            .get(name)
            .unwrap_or_else(|| panic!("`{name}` is not described"));
        assert_eq!(
            labels,
            help.label_names(),
            "the help of `{name}` names its labels"
        );
        // A rate misses whatever happened before the first scrape that has the series.
        let is_rated = name.ends_with("_total") || series.starts_with(&format!("{name}_count"));
        let is_early = is_rated && LEARNED.iter().all(|label| !labels.contains(label));
        assert!(
            !is_early || known.contains(series),
            "`{series}` did not begin at 0"
        );
    }
    lint(&after);
}

#[test]
fn each_metric_is_exercised_by_a_test() {
    let metrics = described();
    let moved = [MOVED, MOVED_AT_TWO, MOVED_IN_CLUSTER]
        .into_iter()
        .flat_map(|list| list.trim().lines());
    let mut tested: BTreeSet<&str> = moved.map(|series| parts(series, &metrics).0).collect();
    for (name, reason, test) in UNMOVED {
        assert!(tested.insert(name), "`{name}` moves, and needs no {reason}");
        let (file, function) = test.split_once("::").expect("a file and a test");
        let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(file));
        let text = text.unwrap_or_else(|error| panic!("{file}: {error}"));
        assert!(text.contains(&format!("fn {function}()")), "there is no {test}");
    }
    let all: BTreeSet<&str> = metrics.keys().map(String::as_str).collect();
    assert_eq!(tested, all, "list a new metric with what moves it");
}
