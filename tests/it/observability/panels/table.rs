//! The dashboard definitions: each panel's title, unit, advice and expressions.
//!
//! `UPDATE_GOLDEN=1 cargo test --test it observability::panels` writes them to `config/grafana/dashboards`. Series recorded
//! by the rules in `config/prometheus/recording.yml` are queried by their recorded names, so that panels and alerts
//! agree.

use super::dashboard::Unit::{
    Bytes, BytesPerSecond, Count, Difference, Dollars, PerMinute, PerSecond, Seconds, Share,
};
use super::dashboard::{Dashboard, Panel};
use super::workloads;

/// All of them; the first one is where to begin.
pub(super) fn dashboards() -> [Dashboard; 8] {
    [
        Dashboard {
            name: "fleet",
            title: "Fleet",
            about: "Throughput, success rate and cost across the fleet.",
            rows: vec![
                ("Last hour", figures()),
                ("Needs attention", needs()),
                ("Writes and approvals", effects()),
                ("Top ten tenants", tenants()),
            ],
        },
        Dashboard {
            name: "tenant",
            title: "Tenant",
            about: "A tenant's jobs, delays and costs.",
            rows: vec![("Jobs", jobs()), ("Costs and limits", costs())],
        },
        Dashboard {
            name: "providers",
            title: "Providers and tools",
            about: "Availability and latency of models and tools.",
            rows: vec![("Models", models()), ("Tools", tools())],
        },
        Dashboard {
            name: "knowledge",
            title: "Knowledge",
            about: "Effect, use and storage of learned knowledge.",
            rows: vec![("Effect", worth()), ("Usage", uses()), ("Maintenance", upkeep())],
        },
        Dashboard {
            name: "node",
            title: "Node",
            about: "A node's health and workload.",
            rows: vec![
                ("Health", health()),
                ("Work", work()),
                ("Teams, conversations and the model endpoint", agents()),
                ("Store", store()),
                ("API", callers()),
            ],
        },
        Dashboard {
            name: "links",
            title: "Links",
            about: "Connectivity and knowledge replication between nodes.",
            rows: vec![("Links", links()), ("Gossip", exchange())],
        },
        workloads::dashboard(),
        cluster(),
    ]
}

/// The dashboard that only daemons with a database fill.
pub(super) fn cluster() -> Dashboard {
    Dashboard {
        name: "cluster",
        title: "Cluster",
        about: "Leases, failovers and the database of a cluster.",
        rows: vec![("Leases and failovers", leases()), ("Database", database())],
    }
}

fn figures() -> Vec<Panel> {
    vec![
        Panel::figures("Successes per hour", Count)
            .about("If this drops while jobs are open, `anthill top` shows what they are waiting for.")
            .shows("jobs", "sum(anthill:runs_per_hour{tenant,status=\"succeeded\"})")
            .moves(),
        Panel::figures("Success rate", Share)
            .about("Failed, partial and stuck jobs count against it. `anthill job list` shows them.")
            .bad_below(0.9)
            .shows(
                "jobs",
                "sum(anthill:runs_per_hour{tenant,status=\"succeeded\"}) \
                 / (sum(anthill:rated_runs_per_hour{tenant}) > 0.001)",
            )
            .moves(),
        Panel::figures("Run duration (p95)", Seconds)
            .about("95th percentile of job run duration. If it rises, check the providers first.")
            .shows(
                "runs",
                "histogram_quantile(0.95, sum by (le) \
                 (rate(anthill_supervisors_job_run_seconds_bucket{tenant}[1h])))",
            )
            .moves(),
        Panel::figures("Cost per success", Dollars)
            .about("Includes failed jobs. `anthill job diff` compares an expensive run with a cheap one.")
            .shows(
                "per job",
                "sum(anthill:job_dollars_per_hour{tenant}) \
                 / (sum(anthill:runs_per_hour{tenant,status=\"succeeded\"}) > 0)",
            )
            .moves(),
        Panel::figures("Stale context", Count)
            .about("Agents that finished with superseded input. Their work is redone and paid for again.")
            .shows("incidents", "sum(anthill:superseded_results_per_hour{tenant})")
            .moves(),
        Panel::figures("Policy exceptions", Count)
            .about("Actions blocked by an allow-list, a guard or a quota. See the tenant dashboard.")
            .shows("actions", "sum(anthill:refused_actions_per_hour{tenant})")
            .moves(),
        Panel::figures("Knowledge gain", Difference)
            .about("Improvement in results due to knowledge, with the bounds of its 95% interval.")
            .shows(
                "{{bound}}",
                "avg by (bound) (anthill_actors_knowledge_gain_ratio)",
            ),
        Panel::figures("Novelty", Share)
            .about("Share of shown signals that are new and have few runs. At 0, learning has stopped.")
            .bad_below(0.01)
            .shows("signals", "min(anthill_actors_knowledge_novelty_ratio)"),
    ]
}

fn needs() -> Vec<Panel> {
    vec![
        Panel::lines("Alerts", Count)
            .about("Firing alerts. `anthill explain NAME` prints each runbook.")
            .shows(
                "{{alertname}}",
                "count by (alertname) (ALERTS{alertstate=\"firing\",alertname=~\"Anthill.+\"}) \
                 or on () 0 * sum(up{job=\"anthill\"})",
            ),
        Panel::lines("Nodes", Count)
            .about("Nodes that are up, and nodes that are ready. See the node dashboard for details.")
            .bad_below(1.0)
            .shows("up", "sum(up{job=\"anthill\"})")
            .moves()
            .shows("ready", "sum(anthill_daemon_ready) or 0 * sum(up{job=\"anthill\"})")
            .moves(),
        Panel::lines("Open jobs", Count)
            .about("Jobs that are paused or waiting for an answer need attention. `anthill top` lists them first.")
            .sum(&["state"], "anthill_supervisors_open_jobs{tenant}")
            .sum(&[], "anthill_supervisors_stuck_jobs{tenant}")
            .named("stuck"),
        Panel::lines("Oldest queued job", Seconds)
            .about("Time for which the first job in a tenant's queue has waited. `anthill job why JOB` says for what.")
            .max(&["tenant"], "anthill_supervisors_queue_age_seconds{tenant}"),
    ]
}

fn effects() -> Vec<Panel> {
    vec![
        Panel::lines("Effects in doubt", Count)
            .about("Writes that a person must resolve. See `anthill explain AnthillEffectsInDoubt`.")
            .bad_from(1.0)
            .sum(&["tenant"], "anthill_supervisors_in_doubt_effects{tenant}")
            .moves(),
        Panel::lines("Waiting approvals", Count)
            .about("Calls waiting for approval. `anthill approval list` shows them.")
            .sum(&["tenant"], "anthill_supervisors_waiting_approvals{tenant}")
            .moves(),
        Panel::lines("Oldest approval", Seconds)
            .about("Time for which the oldest call has waited. See `anthill explain AnthillApprovalOld`.")
            .bad_from(3600.0)
            .max(&["tenant"], "anthill_supervisors_approval_age_seconds{tenant}")
            .moves(),
        Panel::lines("Writes", PerMinute)
            .about("All tenants, by effect class and outcome. `anthill effect list` shows each call.")
            .rate(&["class", "outcome"], "anthill_supervisors_effects_total")
            .moves(),
        Panel::lines("Policy decisions", PerMinute)
            .about("All tenants. `anthill audit calls` shows the rule behind each decision.")
            .rate(&["decision"], "anthill_supervisors_policy_decisions_total")
            .moves(),
        Panel::lines("Answers to approvals", PerMinute)
            .about("All tenants. Expired requests suggest too few approvers.")
            .rate(&["answer"], "anthill_supervisors_approvals_total")
            .moves(),
    ]
}

fn tenants() -> Vec<Panel> {
    vec![
        Panel::lines("Runs per hour", Count)
            .about("`anthill tenant list` shows each tenant's concurrency limits and spending.")
            .shows(
                "{{tenant}}",
                "topk(10, sum by (tenant) (anthill:runs_per_hour{tenant}))",
            )
            .moves(),
        Panel::lines("Cost per hour", Dollars)
            .about("Cost of model calls. `anthill tenant list` shows the budgets.")
            .shows("{{tenant}}", "topk(10, anthill:dollars_per_hour{tenant})")
            .moves(),
        Panel::lines("Longest time without progress", Seconds)
            .about("Time since a running job last wrote to its journal. See `anthill job why JOB`.")
            .bad_from(1800.0)
            .shows(
                "{{tenant}}",
                "topk(10, max by (tenant) (anthill_supervisors_still_seconds{tenant}))",
            ),
    ]
}

fn jobs() -> Vec<Panel> {
    vec![
        Panel::lines("Runs per hour", Count)
            .about("By final status. `anthill job show JOB` shows why a job failed or paused.")
            .sum(&["tenant", "status"], "anthill:runs_per_hour{tenant}")
            .moves()
            .hourly(&["tenant"], "anthill_supervisors_planned_pauses_total{tenant}")
            .named("paused as planned")
            .moves()
.hourly(&["tenant"], "anthill_supervisors_unclean_jobs_total{tenant}").named("succeeded, not clean"),
        Panel::lines("Success rate", Share)
            .about("Share of the last hour's runs that succeeded. Failed, partial and stuck jobs count against it.")
            .bad_below(0.9)
            .max(&["tenant"], "anthill:success_ratio{tenant}")
            .moves(),
        Panel::lines("Run duration (p95)", Seconds)
            .about("95th percentile. `anthill job diff` compares a slow run with a fast one.")
            .max(&["tenant"], "anthill:run_seconds_p95{tenant}")
            .moves(),
        Panel::lines("Open jobs", Count)
            .about("By state. `anthill job why JOB` shows what a job is waiting for and how to unblock it.")
            .sum(&["tenant", "state"], "anthill_supervisors_open_jobs{tenant}"),
        Panel::lines("Longest time without progress", Seconds)
            .about("Time since a running job last wrote an event. See `anthill explain AnthillJobStuck`.")
            .bad_from(1800.0)
            .max(&["tenant"], "anthill_supervisors_still_seconds{tenant}"),
        Panel::lines("Stale context", Count)
            .about("Agents per hour that finished with superseded input. Their work is redone.")
            .sum(&["tenant"], "anthill:superseded_results_per_hour{tenant}")
            .moves(),
    ]
}

fn costs() -> Vec<Panel> {
    vec![
        Panel::lines("Used budget", Share)
            .about("Near 100%, jobs pause until the period ends. See `anthill explain AnthillBudgetSpent`.")
            .bad_from(0.8)
            .max(
                &["tenant", "period"],
                "anthill_supervisors_budget_used_ratio{tenant}",
            )
            .moves()
            .shows(
                "all tenants {{period}}",
                "max by (period) (anthill_supervisors_budget_used_ratio{tenant=\"\"})",
            )
            .moves(),
        Panel::lines("Cost per hour", Dollars)
            .about("Cost of model calls, regardless of job outcome.")
            .max(&["tenant"], "anthill:dollars_per_hour{tenant}")
            .moves(),
        Panel::lines("Cost per success", Dollars)
            .about("Includes failed jobs. To lower it, list smaller models first in a role's `models`.")
            .max(&["tenant"], "anthill:dollars_per_success{tenant}")
            .moves(),
        Panel::lines("Policy exceptions", Count)
            .about("Blocked actions per hour. Many from one rule suggest a wrong rule or a wrong task.")
            .sum(&["tenant", "by"], "anthill:refused_actions_per_hour{tenant}")
            .moves(),
    ]
}

fn models() -> Vec<Panel> {
    vec![
        Panel::lines("Requests", PerMinute)
            .about("By outcome. `anthill doctor --server` shows why a provider is failing.")
            .rate(
                &["provider", "outcome"],
                "anthill_models_requests_total{instance,provider}",
            )
            .moves(),
        Panel::lines("Failures", Share)
            .about("Share of requests that failed. See `anthill explain AnthillProviderAway`.")
            .bad_from(0.1)
            .max(&["provider"], "anthill:request_failures_ratio{instance,provider}")
            .moves(),
        Panel::lines("Response time (p95)", Seconds)
            .about("Includes retries and waits. If it rises while waits do not, the provider is slow.")
            .p95(&["provider"], "anthill_models_request_seconds{instance,provider}")
            .moves(),
        Panel::lines("Wait before an attempt (p95)", Seconds)
            .about("Time waiting for other requests, the provider's rate limit or an open circuit breaker.")
            .p95(&["provider"], "anthill_models_pace_seconds{instance,provider}"),
        Panel::lines("Open breakers", Count)
            .about("Failing models, which get one request at a time until one succeeds.")
            .bad_from(1.0)
            .sum(&["provider"], "anthill_models_open_breakers{instance,provider}"),
        Panel::lines("Retries", PerMinute)
            .about("Failed attempts that were retried, and those that were not because of the retry limit.")
            .rate(&["provider"], "anthill_models_retries_total{instance,provider}")
            .moves()
            .rate(
                &["provider"],
                "anthill_models_refused_retries_total{instance,provider}",
            )
            .named("not retried"),
        Panel::lines("Tokens", PerMinute)
            .about("Input and output tokens. To investigate long prompts, use `anthill job transcript`.")
            .rate(
                &["provider", "direction"],
                "anthill_models_tokens_total{instance,provider}",
            )
            .moves(),
        Panel::lines("Prompt cache", PerMinute)
            .about(
                "Input tokens read from and written to providers' caches. Writes without reads cost extra.",
            )
            .rate(
                &["provider", "access"],
                "anthill_models_cache_tokens_total{instance,provider}",
            )
            .moves(),
        Panel::lines("Saved by caching", Dollars)
            .about(
                "Dollars that prompt caching has saved since each node started, net of the cost of writes.",
            )
            .sum(
                &["provider"],
                "anthill_models_cache_saved_dollars{instance,provider}",
            )
            .moves(),
        Panel::lines("Model tiers", PerMinute)
            .about("Tasks start at tier 1. If most of its work is rejected, start with a larger model.")
            .rate(
                &["role", "tier", "outcome"],
                "anthill_supervisors_tier_runs_total{instance}",
            ),
    ]
}

fn tools() -> Vec<Panel> {
    vec![
        Panel::lines("Calls", PerMinute)
            .about("The ten most frequent tools and outcomes. A tool that mostly fails misleads its agents.")
            .shows(
                "{{tool}} {{outcome}}",
                "topk(10, 60 * sum by (tool, outcome) \
                 (rate(anthill_actors_tool_calls_total{instance}[$__rate_interval])))",
            )
            .moves(),
        Panel::lines("Call duration (p95)", Seconds)
            .about("Agents wait for tool calls. Results are cached for tools with the effect `pure`.")
            .p95(&["tool"], "anthill_actors_tool_call_seconds{instance}")
            .moves(),
        Panel::lines("Cache lookups", PerMinute)
            .about("Calls to pure tools. A `hit` costs nothing.")
            .rate(&["outcome"], "anthill_actors_tool_cache_lookups_total{instance}")
            .moves(),
        Panel::lines("Documents", PerMinute)
            .about("Documents read or skipped. `anthill doctor --input PATH` shows why files are skipped.")
            .rate(&["outcome"], "anthill_tools_files_total{instance}")
            .moves(),
        Panel::lines("Document bytes", BytesPerSecond)
            .about("Bytes read from job inputs.")
            .rate(&["instance"], "anthill_tools_file_bytes_total{instance}")
            .moves(),
        Panel::lines("Search indexes", PerMinute)
            .about("Search indexes built, one per job.")
            .rate(&["instance"], "anthill_tools_indexes_total{instance}")
            .moves(),
    ]
}

fn worth() -> Vec<Panel> {
    vec![
        Panel::lines("Gain", Difference)
            .about("Improvement in results due to knowledge. An interval entirely below 0 means harm.")
            .max(
                &["instance", "bound"],
                "anthill_actors_knowledge_gain_ratio{instance}",
            ),
        Panel::lines("Gain over the control group", Difference)
            .about("An independent, slower estimate from the runs that received no signals.")
            .max(
                &["instance", "bound"],
                "anthill_actors_knowledge_control_difference_ratio{instance}",
            ),
        Panel::lines("Relative lift", Difference)
            .about("Gain relative to the result without knowledge. `anthill knowledge stats` has details.")
            .max(&["instance"], "anthill_actors_knowledge_lift_ratio{instance}"),
        Panel::lines("Novelty", Share)
            .about("Share of shown signals that have few runs. Controlled by `knowledge.probation_share`.")
            .bad_below(0.01)
            .max(&["instance"], "anthill_actors_knowledge_novelty_ratio{instance}"),
        Panel::lines("Signals", Count)
            .about("By state. `anthill knowledge list --state quarantined` lists the harmful ones.")
            .sum(
                &["instance", "state"],
                "anthill_actors_knowledge_signals{instance}",
            )
            .moves(),
        Panel::lines("Regime changes", Count)
            .about("Times that earlier evidence stopped counting, for example after a model version change.")
            .max(&["instance"], "anthill_actors_knowledge_regime_bumps{instance}"),
    ]
}

fn uses() -> Vec<Panel> {
    vec![
        Panel::lines("Knowledge lookups", PerMinute)
            .about("Runs in the `control` arm receive no signals, and are the baseline for the gain.")
            .rate(&["arm"], "anthill_actors_knowledge_recalls_total{instance}")
            .moves(),
        Panel::lines("Selected signals", PerMinute)
            .about("Some are withheld to measure the value of each signal.")
            .rate(&["outcome"], "anthill_actors_knowledge_exposures_total{instance}")
            .moves(),
        Panel::lines("Proposals", PerMinute)
            .about("Signals proposed by runs. `anthill job events JOB` shows why one was rejected.")
            .rate(&["outcome"], "anthill_actors_knowledge_proposals_total{instance}")
            .moves(),
        Panel::lines("Routed runs", PerMinute)
            .about("Runs whose model was chosen from learned evidence.")
            .rate(
                &["provider"],
                "anthill_actors_knowledge_routed_runs_total{instance}",
            ),
        Panel::lines("Guarded calls", PerMinute)
            .about("Tool calls that matched a learned guard. Revoke a guard that blocks valid calls.")
            .rate(
                &["verdict"],
                "anthill_actors_knowledge_guarded_calls_total{instance}",
            ),
        Panel::lines("Lookup timeouts", PerMinute)
            .about("Agents that started without knowledge because the lookup timed out.")
            .rate(
                &["instance", "agent"],
                "anthill_supervisors_recall_timeouts_total{instance}",
            ),
    ]
}

fn upkeep() -> Vec<Panel> {
    vec![
        Panel::lines("Undelivered run outcomes", PerMinute)
            .about("Outcomes that the knowledge service missed, and those delivered after a restart.")
            .rate(
                &["instance"],
                "anthill_supervisors_given_up_conclusions_total{instance}",
            )
            .named("missed")
            .rate(
                &["instance"],
                "anthill_supervisors_caught_up_conclusions_total{instance}",
            )
            .named("redelivered"),
        Panel::lines("Storage errors", Count)
            .about("Failed writes and damaged rows: `anthill explain AH0602` and `anthill explain AH0603`.")
            .bad_from(1.0)
            .max(
                &["instance"],
                "anthill_actors_knowledge_write_failures_total{instance}",
            )
            .named("writes")
            .max(&["instance"], "anthill_actors_knowledge_damaged_rows{instance}")
            .named("rows"),
        Panel::lines("Embeddings", PerMinute)
            .about("When these fail, signals are matched by keywords only. See `knowledge.embeddings`.")
            .rate(
                &["of", "outcome"],
                "anthill_actors_knowledge_embeddings_total{instance}",
            ),
    ]
}

fn health() -> Vec<Panel> {
    vec![
        Panel::figures("Ready", Count)
            .about("1 if the node accepts work, 0 if not or if it is down. `anthill doctor --server` shows why it does not.")
            .bad_below(1.0)
            .max(
                &["instance"],
                "anthill_daemon_ready{instance} or 0 * up{job=\"anthill\",instance}",
            )
            .moves(),
        Panel::figures("Nodes by version", Count)
            .about("Versions can differ during a rolling upgrade.")
            .sum(&["version"], "anthill_daemon_build_info{instance}")
            .moves(),
        Panel::figures("Uptime", Seconds)
            .about("Repeatedly low uptime indicates crashes. The service manager's log has the cause.")
            .shows("{{instance}}", "time() - process_start_time_seconds{job=\"anthill\",instance}")
            .moves(),
        Panel::figures("Free disk", Bytes)
            .about("Free space for the data directory. `anthill gc` deletes data past its retention period.")
            .bad_below(2_147_483_648.0)
            .max(&["instance"], "anthill_daemon_free_disk_bytes{instance}")
            .moves(),
        Panel::lines("Stalled loop", Seconds)
            .about("Time since the main loop last ran. Clients get no response while it is stalled.")
            .bad_from(30.0)
            .max(&["instance"], "anthill_daemon_loop_age_seconds{instance}"),
        Panel::lines("Crashes", PerMinute)
            .about("Component failures by kind, and process panics. Each one is logged.")
            .rate(&["kind", "crash"], "anthill_supervisors_crashes_total{instance}")
            .rate(&["instance"], "anthill_daemon_panics_total{instance}")
            .named("panics"),
        Panel::lines("Restarts", PerMinute)
            .about("Components that were restarted, gave up, or could not be stopped.")
            .rate(&["kind"], "anthill_supervisors_restarts_total{instance}")
            .rate(&[], "anthill_supervisors_escalations_total{instance}")
            .named("gave up")
            .rate(&[], "anthill_supervisors_orphans_total{instance}")
            .named("could not be stopped"),
        Panel::lines("CPU", Share)
            .about("100% is one core. Models run elsewhere, so this is mostly tools, documents or programs.")
            .rate(&["instance"], "process_cpu_seconds_total{job=\"anthill\",instance}")
            .moves(),
        Panel::lines("Memory", Bytes)
            .about("Resident memory of the daemon, excluding bundle programs.")
            .max(&["instance"], "process_resident_memory_bytes{job=\"anthill\",instance}")
            .moves(),
        Panel::lines("Open files", Share)
            .about("Share of the open file limit in use. The service's `LimitNOFILE` sets the limit.")
            .bad_from(0.8)
            .shows(
                "{{instance}}",
                "process_open_fds{job=\"anthill\",instance} / process_max_fds{job=\"anthill\",instance}",
            )
            .moves(),
        Panel::lines("Threads and tasks", Count)
            .about("If the task count grows with the number of finished jobs, please report it as a bug.")
            .max(&["instance"], "process_threads{job=\"anthill\",instance}")
            .named("threads")
            .moves()
            .max(&["instance"], "anthill_daemon_tasks{instance}")
            .named("tasks")
            .moves(),
    ]
}

fn work() -> Vec<Panel> {
    vec![
        Panel::lines("Agents", PerMinute)
            .about("By outcome. `anthill job transcript` shows what a failed agent did.")
            .rate(&["kind", "outcome"], "anthill_actors_agents_total{instance}")
            .moves(),
        Panel::lines("Queued", Count)
            .about("Queued agents and calls. `anthill job why JOB` shows which limit they are waiting on.")
            .sum(&["of"], "anthill_actors_awaited_turns{instance}"),
        Panel::lines("Longest wait", Seconds)
            .about("Age of the oldest queued item. See `anthill explain AnthillQueueOld`.")
            .bad_from(600.0)
            .max(&["of"], "anthill_actors_longest_wait_seconds{instance}"),
        Panel::lines("Queue time (p95)", Seconds)
            .about("Time spent in the queue by work that has since started.")
            .p95(&["of"], "anthill_actors_turn_wait_seconds{instance}"),
        Panel::lines("Artifacts and reviews", PerMinute)
            .about("If most reviews reject the work, the worker's or the critic's task is unclear.")
            .rate(&["verdict"], "anthill_actors_reviews_total{instance}")
            .moves()
            .rate(&[], "anthill_actors_artifact_versions_total{instance}")
            .named("versions")
            .moves(),
        Panel::lines("Operator holds", Count)
            .about("Set by `anthill pause`, `kill` and `degrade`. `anthill resume` lifts a hold.")
            .max(&["instance"], "anthill_actors_holds{instance}")
            .shows(
                "level of {{of}}",
                "max by (of) (anthill_actors_degraded_levels{instance})",
            )
            .hourly(&[], "anthill_actors_cut_off_calls_total{instance}")
            .named("calls aborted"),
        Panel::lines("Exported spans", PerMinute)
            .about("Rejected spans are lost, and the log has the cause. Delayed spans are retried.")
            .rate(&["outcome"], "anthill_daemon_spans_total{instance}")
            .moves(),
        Panel::lines("Webhooks sent", PerMinute)
            .about("Failed deliveries are retried for three days, and then abandoned. The console's Fleet page has the cause.")
            .rate(&["outcome"], "anthill_daemon_webhook_deliveries_total{instance}"),
        Panel::lines("Triggers", PerMinute)
            .about("Scheduled times and incoming webhooks. Rejected ones had an unknown name or a wrong signature.")
            .rate(&["outcome"], "anthill_daemon_trigger_events_total{instance}"),
        Panel::lines("Rollouts", Count)
            .about("Active rollouts, and those that ended in the last hour. See `anthill explain AnthillRolloutRolledBack`.")
            .max(&[], "anthill_daemon_active_rollouts{instance}")
            .named("active")
            .hourly(&["outcome"], "anthill_daemon_ended_rollouts_total{instance}"),
        Panel::lines("Jobs of rollouts", PerMinute)
            .about("Jobs that the tests of rollouts have counted. The console's Rollouts page has the figures of each.")
            .rate(&["arm", "outcome"], "anthill_daemon_rollout_jobs_total{instance}"),
        Panel::lines("Jobs not resumed", Count)
            .about("Open jobs that the daemon could not resume. See `anthill explain AnthillJobsLeft`.")
            .bad_from(1.0)
            .max(&["instance"], "anthill_supervisors_left_jobs_total{instance}"),
    ]
}

fn store() -> Vec<Panel> {
    vec![
        Panel::lines("Commit latency (p99)", Seconds)
            .about("All work waits for commits. See `anthill explain AnthillStoreSlow`.")
            .bad_from(0.5)
            .max(&["instance"], "anthill:commit_seconds_p99{instance}")
            .moves(),
        Panel::lines("Checkpoint duration (p95)", Seconds)
            .about("A checkpoint copies the log into the database while commits continue on the same disk.")
            .p95(&["instance"], "anthill_store_checkpoint_seconds{instance}"),
        Panel::lines("Appends", PerSecond)
            .about("The outcome `busy` means that the disk is too slow, and `failed` that it is full.")
            .rate(&["outcome"], "anthill_store_appends_total{instance}")
            .moves(),
        Panel::lines("Queued appends", Count)
            .about("Queue length and appends per commit (p95). Longer queues produce larger batches.")
            .max(&["instance"], "anthill_store_queue_appends{instance}")
            .p95(&[], "anthill_store_batch_appends{instance}")
            .named("per commit")
            .moves(),
        Panel::lines("Written", BytesPerSecond)
            .about("Bytes of journal frames and blobs written, and bytes freed by deleting ended jobs.")
            .rate(&["kind"], "anthill_store_bytes_total{instance}")
            .moves()
            .rate(&[], "anthill_store_removed_bytes_total{instance}")
            .named("removed")
            .moves(),
        Panel::lines("Frames", PerSecond)
            .about("Frames written, and frames applied to job lists. If the latter lag, lists are stale.")
            .rate(&[], "anthill_store_frames_total{instance}")
            .named("written")
            .moves()
            .rate(&[], "anthill_store_projected_frames_total{instance}")
            .named("applied")
            .moves(),
        Panel::lines("Removed jobs", Count)
            .about("Jobs deleted and failed garbage collections, per hour. The log has the causes.")
            .hourly(&[], "anthill_store_removed_jobs_total{instance}")
            .named("jobs")
            .moves()
            .hourly(&[], "anthill_supervisors_failed_collections_total{instance}")
            .named("failed collections"),
    ]
}

fn callers() -> Vec<Panel> {
    vec![
        Panel::lines("Requests", PerMinute)
            .about("By status. Many 401s indicate an invalid API key; many 429s or 503s indicate overload.")
            .rate(&["status"], "anthill_api_requests_total{instance}")
            .moves(),
        Panel::lines("Connections", Count)
            .about("Open connections, and connections closed per hour because of `serve.connections_max`.")
            .sum(&["listener"], "anthill_api_connections{instance}")
            .hourly(&["listener"], "anthill_api_refused_connections_total{instance}")
            .named("closed"),
        Panel::lines("Certificate", Seconds)
            .about("Time until the `serve.tls` certificate expires. New files are loaded within a minute.")
            .bad_below(1_209_600.0)
            .shows(
                "{{instance}}",
                "anthill_api_certificate_end_seconds{instance} - time()",
            ),
        Panel::lines("Identity provider tokens", PerMinute)
            .about("By outcome: accepted, or the reason for rejection.")
            .rate(&["outcome"], "anthill_api_identity_tokens_total{instance}"),
    ]
}

fn agents() -> Vec<Panel> {
    vec![
        Panel::lines("Subtasks of teams", PerMinute)
            .about("Tasks that agents have delegated. A failed one need not fail its job; the console lists such jobs as with failures.")
            .rate(&["event"], "anthill_supervisors_subtasks_total{instance}"),
        Panel::lines("Conversations", PerMinute)
            .about("Messages per minute that were accepted, and how their turns ended.")
            .rate(&["outcome"], "anthill_daemon_conversation_messages_total{instance}"),
        Panel::lines("Calls of the model endpoint", PerMinute)
            .about("By status. The dashboard of providers has their response times, and the streams that failed after they had started.")
            .rate(&["status"], "anthill_api_endpoint_calls_total{instance}"),
    ]
}

fn links() -> Vec<Panel> {
    vec![
        Panel::lines("Links", Count)
            .about("By class. Each node has one link of each of the two classes to every other node.")
            .sum(&["instance", "class"], "anthill_cluster_links{instance}")
            .moves(),
        Panel::lines("Unreachable nodes", Count)
            .about("`anthill node list` shows which nodes are unreachable and why.")
            .bad_from(1.0)
            .max(&["instance"], "anthill_cluster_away_nodes{instance}"),
        Panel::lines("Round-trip time by peer", Seconds)
            .about("Time for each peer to respond to a heartbeat.")
            .shows(
                "{{instance}} to {{peer}}",
                "anthill_cluster_peer_round_trip_seconds{instance}",
            )
            .moves(),
        Panel::lines("Round trips (p95)", Seconds)
            .about("Across all peers. If it rises for all of them, the network or this node is busy.")
            .p95(&["instance"], "anthill_cluster_round_trip_seconds{instance}")
            .moves(),
        Panel::lines("Bytes", BytesPerSecond)
            .about("By class and direction, excluding TLS overhead.")
            .rate(&["class", "direction"], "anthill_cluster_bytes_total{instance}")
            .moves(),
        Panel::lines("Frames", PerSecond)
            .about("By class and direction, and frames dropped because the queue was full.")
            .rate(&["class", "direction"], "anthill_cluster_frames_total{instance}")
            .moves()
            .rate(&["class"], "anthill_cluster_dropped_frames_total{instance}")
            .named("dropped"),
        Panel::lines("Rejected connections", PerMinute)
            .about("By reason. Many for `certificate` mean that a revoked or unknown node is connecting.")
            .rate(
                &["instance", "reason"],
                "anthill_cluster_refused_handshakes_total{instance}",
            ),
        Panel::lines("Certificate", Seconds)
            .about("Time until the node certificate expires. It is renewed automatically with ten days left.")
            .bad_below(604_800.0)
            .shows(
                "{{instance}}",
                "(anthill_cluster_certificate_end_seconds{instance} > 0) - time()",
            )
            .moves(),
    ]
}

fn exchange() -> Vec<Panel> {
    vec![
        Panel::lines("Missing facts", Count)
            .about(
                "Facts that a peer has written and this node lacks. See `anthill explain AnthillNodeBehind`.",
            )
            .bad_from(1000.0)
            .shows(
                "{{instance}} from {{peer}}",
                "anthill_actors_knowledge_missing_facts{instance}",
            ),
        Panel::lines("Replication lag", Seconds)
            .about("Age of the newest evidence from other nodes. It also rises when they have nothing new.")
            .max(
                &["instance"],
                "anthill_actors_knowledge_replica_lag_seconds{instance}",
            ),
        Panel::lines("New facts", PerMinute)
            .about("Facts received from other nodes that were not already known.")
            .rate(
                &["instance"],
                "anthill_actors_knowledge_gossip_entries_total{instance}",
            )
            .moves(),
        Panel::lines("Rejected facts", PerMinute)
            .about("By reason. `forged` or `unsigned` means that a node is not authentic: revoke it.")
            .rate(
                &["instance", "why"],
                "anthill_actors_knowledge_gossip_refusals_total{instance}",
            ),
        Panel::lines("Gossip bytes", BytesPerSecond)
            .about("By direction. These bytes are part of the link traffic.")
            .rate(
                &["instance", "direction"],
                "anthill_actors_knowledge_gossip_bytes_total{instance}",
            )
            .moves(),
    ]
}

fn leases() -> Vec<Panel> {
    vec![
        Panel::lines("Live nodes", Count)
            .about("Nodes with a lease, as each node last saw them. `anthill node list` names them.")
            .max(&["instance"], "anthill_daemon_cluster_nodes{instance}")
            .moves(),
        Panel::lines("Remaining lease", Seconds)
            .about("A node starts no call at 0. Dips mean that it stalls or that the database is slow.")
            .max(&["instance"], "anthill_daemon_lease_remaining_seconds{instance}")
            .moves(),
        Panel::lines("Ended leases", Count)
            .about("Per hour: leases of others that a node expired, and its own that it lost while running.")
            .bad_from(1.0)
            .hourly(&["instance"], "anthill_daemon_expired_leases_total{instance}")
            .named("expired")
            .moves()
            .hourly(&["instance"], "anthill_daemon_lost_leases_total{instance}")
            .named("lost")
            .moves(),
        Panel::lines("Failovers", Count)
            .about("Jobs per hour that a node took over. See `anthill explain AnthillJobsFailedOver`.")
            .hourly(&["instance"], "anthill_supervisors_failovers_total{instance}")
            .moves(),
        Panel::lines("Unclaimed jobs", Count)
            .about("Due jobs that no node has room or resources for. See `anthill explain AnthillJobsUnclaimed`.")
            .bad_from(1.0)
            .shows("jobs", "max(anthill_supervisors_unclaimed_jobs{instance})")
            .moves(),
        Panel::lines("Differing settings", Count)
            .about("Limits and prices that are not equal on all nodes. `anthill doctor --server` names them.")
            .bad_from(1.0)
            .max(&["instance"], "anthill_daemon_differing_settings{instance}")
            .moves(),
    ]
}

fn database() -> Vec<Panel> {
    vec![
        Panel::lines("Database up", Count)
            .about("1 while a node reaches the database. See `anthill explain AnthillDatabaseDown`.")
            .bad_below(1.0)
            .max(&["instance"], "anthill_postgres_ready{instance}")
            .moves(),
        Panel::lines("Queries", PerSecond)
            .about("An idle node makes at most five per second.")
            .rate(&["instance"], "anthill_postgres_queries_total{instance}")
            .moves(),
        Panel::lines("Query latency (p95)", Seconds)
            .about("If it rises on all nodes, check the database's disk and its synchronous replica.")
            .p95(&["instance"], "anthill_postgres_query_duration_seconds{instance}")
            .moves(),
        Panel::lines("Retries", PerMinute)
            .about("Operations that were sent again after a lost connection or a deadlock.")
            .rate(&["instance"], "anthill_postgres_retries_total{instance}")
            .moves(),
    ]
}
