//! The dashboards: each panel with its title, its unit, what to do about it, and its expressions.
//!
//! `UPDATE_GOLDEN=1 cargo test --test it watched::panels` writes them to `config/grafana/dashboards`. What the rules of
//! `config/prometheus/recording.yml` record is asked for by its name there, so that panels and alerts mean the same.

use super::dashboard::Unit::{
    Bytes, BytesPerSecond, Count, Difference, Dollars, PerMinute, PerSecond, Seconds, Share,
};
use super::dashboard::{Dashboard, Panel};

/// All of them; the first one is where to begin.
pub(super) fn dashboards() -> [Dashboard; 6] {
    [
        Dashboard {
            name: "fleet",
            title: "Fleet",
            about: "Does the fleet do its work, and at which price?",
            rows: vec![
                ("The last hour", figures()),
                ("What needs a look", needs()),
                ("The ten largest tenants", tenants()),
            ],
        },
        Dashboard {
            name: "tenant",
            title: "Tenant",
            about: "How does a tenant's work go, what keeps it, and what does it cost?",
            rows: vec![("Jobs", jobs()), ("Costs and limits", costs())],
        },
        Dashboard {
            name: "providers",
            title: "Providers and tools",
            about: "Do models and tools answer, how fast, and what do agents wait for?",
            rows: vec![("Models", models()), ("Tools", tools())],
        },
        Dashboard {
            name: "knowledge",
            title: "Knowledge",
            about: "Does what was learned help, and is it kept?",
            rows: vec![("Worth", worth()), ("Use", uses()), ("Upkeep", upkeep())],
        },
        Dashboard {
            name: "node",
            title: "Node",
            about: "Is a node well, and what is it at?",
            rows: vec![
                ("Health", health()),
                ("Work", work()),
                ("Store", store()),
                ("Callers", callers()),
            ],
        },
        Dashboard {
            name: "links",
            title: "Links",
            about: "Do the nodes reach each other, and does each learn what the others know?",
            rows: vec![("Links", links()), ("Exchange of facts", exchange())],
        },
    ]
}

fn figures() -> Vec<Panel> {
    vec![
        Panel::figures("Successes an hour", Count)
            .about("Where fewer jobs succeed while jobs are open, `anthill top` says what those wait for.")
            .shows("jobs", "sum(anthill:runs_per_hour{tenant,status=\"succeeded\"})")
            .moves(),
        Panel::figures("Successful workflows", Share)
            .about("Of the jobs that ended by themselves. `anthill job list` names those that failed.")
            .bad_below(0.9)
            .shows(
                "jobs",
                "sum(anthill:runs_per_hour{tenant,status=\"succeeded\"}) \
                 / (sum(anthill:runs_per_hour{tenant,status=~\"succeeded|failed\"}) > 0)",
            )
            .moves(),
        Panel::figures("Time of a run (p95)", Seconds)
            .about("95 of 100 runs of jobs took no longer. Where it grows, look at the providers first.")
            .shows(
                "runs",
                "histogram_quantile(0.95, sum by (le) \
                 (rate(anthill_supervisors_job_run_seconds_bucket{tenant}[1h])))",
            )
            .moves(),
        Panel::figures("Cost of a success", Dollars)
            .about("With what failed jobs cost. `anthill job diff` compares a dear run with a cheap one.")
            .shows(
                "a job",
                "sum(anthill:dollars_per_hour{tenant}) \
                 / (sum(anthill:runs_per_hour{tenant,status=\"succeeded\"}) > 0)",
            )
            .moves(),
        Panel::figures("Stale context", Count)
            .about("Agents that finished on what had been superseded: their work is done, and paid, again.")
            .shows("incidents", "sum(anthill:superseded_results_per_hour{tenant})")
            .moves(),
        Panel::figures("Policy exceptions", Count)
            .about("Actions that an allow-list, a guard or a quota refused, as the page of the tenant says.")
            .shows("actions", "sum(anthill:refused_actions_per_hour{tenant})")
            .moves(),
        Panel::figures("Lift of the knowledge", Difference)
            .about("How much better results are with what was learned, with the bounds of its 95 % interval.")
            .shows(
                "{{bound}}",
                "avg by (bound) (anthill_actors_knowledge_gain_ratio)",
            ),
        Panel::figures("Novelty", Share)
            .about("The part of what agents are shown that has few runs behind it. At 0 nothing improves.")
            .bad_below(0.01)
            .shows("signals", "min(anthill_actors_knowledge_novelty_ratio)"),
    ]
}

fn needs() -> Vec<Panel> {
    vec![
        Panel::lines("Alerts", Count)
            .about("Prometheus lists them, and `anthill explain NAME` says what to do about each.")
            .shows(
                "firing",
                "count(ALERTS{alertstate=\"firing\"}) or 0 * sum(up{job=\"anthill\"})",
            ),
        Panel::lines("Nodes", Count)
            .about("Those that answer, and those that take work. The page of a node says what keeps it.")
            .shows("answer", "sum(up{job=\"anthill\"})")
            .moves()
            .shows("ready", "sum(anthill_daemon_ready)")
            .moves(),
        Panel::lines("Open jobs", Count)
            .about("Those that ask or are paused wait for a person: `anthill top` lists them first.")
            .sum(&["state"], "anthill_supervisors_open_jobs{tenant}"),
    ]
}

fn tenants() -> Vec<Panel> {
    vec![
        Panel::lines("Runs an hour", Count)
            .about("`anthill tenant list` says what each may do at once, and what it has spent.")
            .shows(
                "{{tenant}}",
                "topk(10, sum by (tenant) (anthill:runs_per_hour{tenant}))",
            )
            .moves(),
        Panel::lines("Cost an hour", Dollars)
            .about("What calls of models have cost. `anthill tenant list` names the budgets.")
            .shows("{{tenant}}", "topk(10, anthill:dollars_per_hour{tenant})")
            .moves(),
        Panel::lines("Longest silence", Seconds)
            .about("Since a running job has written something. `anthill job why JOB` says what it is at.")
            .bad_from(1800.0)
            .shows(
                "{{tenant}}",
                "topk(10, max by (tenant) (anthill_supervisors_still_seconds{tenant}))",
            ),
    ]
}

fn jobs() -> Vec<Panel> {
    vec![
        Panel::lines("Runs an hour", Count)
            .about("By how they ended. `anthill job show JOB` says why one failed or has paused.")
            .sum(&["tenant", "status"], "anthill:runs_per_hour{tenant}")
            .moves(),
        Panel::lines("Successful workflows", Share)
            .about("Of the jobs that ended by themselves within the hour.")
            .bad_below(0.9)
            .max(&["tenant"], "anthill:success_ratio{tenant}")
            .moves(),
        Panel::lines("Time of a run (p95)", Seconds)
            .about("95 of 100 runs took no longer. `anthill job diff` compares a slow run with a fast one.")
            .max(&["tenant"], "anthill:run_seconds_p95{tenant}")
            .moves(),
        Panel::lines("Open jobs", Count)
            .about("By what they do. `anthill job why JOB` says what one waits for, and what would help it.")
            .sum(&["tenant", "state"], "anthill_supervisors_open_jobs{tenant}"),
        Panel::lines("Longest silence", Seconds)
            .about("Since a running job has written something. See `anthill explain AnthillJobStuck`.")
            .bad_from(1800.0)
            .max(&["tenant"], "anthill_supervisors_still_seconds{tenant}"),
        Panel::lines("Stale context", Count)
            .about("Agents that finished on what had been superseded, in an hour: their work is done again.")
            .sum(&["tenant"], "anthill:superseded_results_per_hour{tenant}")
            .moves(),
    ]
}

fn costs() -> Vec<Panel> {
    vec![
        Panel::lines("Used budget", Share)
            .about("Near 1 its jobs are held back until the period is over. See `anthill explain AnthillBudgetSpent`.")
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
        Panel::lines("Cost an hour", Dollars)
            .about("What calls of models have cost, whatever came of the jobs.")
            .max(&["tenant"], "anthill:dollars_per_hour{tenant}")
            .moves(),
        Panel::lines("Cost of a success", Dollars)
            .about("With what failed jobs have cost. Smaller models first make it less: `models` of a role.")
            .max(&["tenant"], "anthill:dollars_per_success{tenant}")
            .moves(),
        Panel::lines("Policy exceptions", Count)
            .about("Refused actions in an hour. Many by one rule: the rule, or the agents' task, is wrong.")
            .sum(&["tenant", "by"], "anthill:refused_actions_per_hour{tenant}")
            .moves(),
    ]
}

fn models() -> Vec<Panel> {
    vec![
        Panel::lines("Requests", PerMinute)
            .about("By how they ended. `anthill doctor --server` says why a provider gives no answer.")
            .rate(
                &["provider", "outcome"],
                "anthill_models_requests_total{instance,provider}",
            )
            .moves(),
        Panel::lines("Failures", Share)
            .about("Of the requests, those without an answer. See `anthill explain AnthillProviderAway`.")
            .bad_from(0.1)
            .max(&["provider"], "anthill:request_failures_ratio{instance,provider}")
            .moves(),
        Panel::lines("Time of an answer (p95)", Seconds)
            .about("With retries and waits. Where it grows and the waits do not, the provider is slow.")
            .p95(&["provider"], "anthill_models_request_seconds{instance,provider}")
            .moves(),
        Panel::lines("Wait before a try (p95)", Seconds)
            .about("For other requests, for the provider's rate, or because it was out of order.")
            .p95(&["provider"], "anthill_models_pace_seconds{instance,provider}"),
        Panel::lines("Open breakers", Count)
            .about("Models that are out of order, and are asked one request at a time until one answers.")
            .bad_from(1.0)
            .sum(&["provider"], "anthill_models_open_breakers{instance,provider}"),
        Panel::lines("Retries", PerMinute)
            .about("Failed tries that were repeated, and those that were not because there were too many.")
            .rate(&["provider"], "anthill_models_retries_total{instance,provider}")
            .moves()
            .rate(
                &["provider"],
                "anthill_models_refused_retries_total{instance,provider}",
            )
            .named("not repeated"),
        Panel::lines("Tokens", PerMinute)
            .about("Read and written. Long prompts for short answers: see `anthill job transcript`.")
            .rate(
                &["provider", "direction"],
                "anthill_models_tokens_total{instance,provider}",
            )
            .moves(),
        Panel::lines("Models of a list", PerMinute)
            .about("Tier 1 began the tasks. Where it is mostly refused, begin with a larger model.")
            .rate(
                &["role", "tier", "outcome"],
                "anthill_supervisors_tier_runs_total{instance}",
            ),
    ]
}

fn tools() -> Vec<Panel> {
    vec![
        Panel::lines("Calls", PerMinute)
            .about("The ten most frequent, by outcome. One that mostly fails misleads its agents.")
            .shows(
                "{{tool}} {{outcome}}",
                "topk(10, 60 * sum by (tool, outcome) \
                 (rate(anthill_actors_tool_calls_total{instance}[$__rate_interval])))",
            )
            .moves(),
        Panel::lines("Time of a call (p95)", Seconds)
            .about("Agents wait for it. Results are kept where the tool's file has the effect `pure`.")
            .p95(&["tool"], "anthill_actors_tool_call_seconds{instance}")
            .moves(),
        Panel::lines("Kept results", PerMinute)
            .about("Calls of pure tools: a `hit` costs nothing.")
            .rate(&["outcome"], "anthill_actors_tool_cache_lookups_total{instance}")
            .moves(),
        Panel::lines("Documents", PerMinute)
            .about("Those that were read or skipped. `anthill doctor --input PATH` says why.")
            .rate(&["outcome"], "anthill_tools_files_total{instance}")
            .moves(),
        Panel::lines("Bytes of documents", BytesPerSecond)
            .about("Read of the files of jobs.")
            .rate(&["instance"], "anthill_tools_file_bytes_total{instance}")
            .moves(),
        Panel::lines("Search indexes", PerMinute)
            .about("Built over the documents of a job, once for each.")
            .rate(&["instance"], "anthill_tools_indexes_total{instance}")
            .moves(),
    ]
}

fn worth() -> Vec<Panel> {
    vec![
        Panel::lines("Gain", Difference)
            .about(
                "How much better results are with the knowledge. With its whole interval below 0 it harms.",
            )
            .max(
                &["instance", "bound"],
                "anthill_actors_knowledge_gain_ratio{instance}",
            ),
        Panel::lines("Gain by runs without knowledge", Difference)
            .about("The same from the runs that were shown nothing: a second opinion, and a slower one.")
            .max(
                &["instance", "bound"],
                "anthill_actors_knowledge_control_difference_ratio{instance}",
            ),
        Panel::lines("Relative lift", Difference)
            .about("The gain as a part of the result without knowledge. `anthill knowledge stats` says more.")
            .max(&["instance"], "anthill_actors_knowledge_lift_ratio{instance}"),
        Panel::lines("Novelty", Share)
            .about("Of what is shown, the part with few runs behind it: `knowledge.probation_share` decides.")
            .bad_below(0.01)
            .max(&["instance"], "anthill_actors_knowledge_novelty_ratio{instance}"),
        Panel::lines("Signals", Count)
            .about("By state. `anthill knowledge list --state quarantined` names those that did harm.")
            .sum(
                &["instance", "state"],
                "anthill_actors_knowledge_signals{instance}",
            )
            .moves(),
        Panel::lines("Changed conditions", Count)
            .about("How often results of before no longer counted, as after another version of a model.")
            .max(&["instance"], "anthill_actors_knowledge_regime_bumps{instance}"),
    ]
}

fn uses() -> Vec<Panel> {
    vec![
        Panel::lines("Runs that asked", PerMinute)
            .about("Those of the arm `control` are shown nothing: by them it is known what the rest gains.")
            .rate(&["arm"], "anthill_actors_knowledge_recalls_total{instance}")
            .moves(),
        Panel::lines("Chosen signals", PerMinute)
            .about("Some are withheld, to know what each is worth.")
            .rate(&["outcome"], "anthill_actors_knowledge_exposures_total{instance}")
            .moves(),
        Panel::lines("Proposals", PerMinute)
            .about("What runs have proposed to remember. `anthill job events JOB` says why one was refused.")
            .rate(&["outcome"], "anthill_actors_knowledge_proposals_total{instance}")
            .moves(),
        Panel::lines("Chosen models", PerMinute)
            .about("Runs whose model was chosen by what was learned.")
            .rate(
                &["provider"],
                "anthill_actors_knowledge_routed_runs_total{instance}",
            ),
        Panel::lines("Guarded calls", PerMinute)
            .about("Calls of tools that a learned guard matched. One that blocks good calls can be revoked.")
            .rate(
                &["verdict"],
                "anthill_actors_knowledge_guarded_calls_total{instance}",
            ),
        Panel::lines("Recalls in vain", PerMinute)
            .about("Agents that began without knowledge because it did not answer in time.")
            .rate(
                &["instance", "agent"],
                "anthill_supervisors_recall_timeouts_total{instance}",
            ),
    ]
}

fn upkeep() -> Vec<Panel> {
    vec![
        Panel::lines("Ends of runs", PerMinute)
            .about("Those that the knowledge did not take in, and those that it was told after a new start.")
            .rate(
                &["instance"],
                "anthill_supervisors_given_up_conclusions_total{instance}",
            )
            .named("given up")
            .rate(
                &["instance"],
                "anthill_supervisors_caught_up_conclusions_total{instance}",
            )
            .named("caught up"),
        Panel::lines("Faults of its files", Count)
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
            .about("Where these fail, signals are found by their words alone: see `knowledge.embeddings`.")
            .rate(
                &["of", "outcome"],
                "anthill_actors_knowledge_embeddings_total{instance}",
            ),
    ]
}

fn health() -> Vec<Panel> {
    vec![
        Panel::figures("Ready", Count)
            .about("1 where it takes work. `anthill doctor --server` says what keeps it from that.")
            .bad_below(1.0)
            .max(&["instance"], "anthill_daemon_ready{instance}")
            .moves(),
        Panel::figures("Nodes by version", Count)
            .about("They may differ while nodes are renewed one after another.")
            .sum(&["version"], "anthill_daemon_build_info{instance}")
            .moves(),
        Panel::figures("Uptime", Seconds)
            .about("A short time again and again: it crashes, and the service manager's log says why.")
            .shows("{{instance}}", "time() - process_start_time_seconds{instance}")
            .moves(),
        Panel::figures("Free disk", Bytes)
            .about("Where the data directory is. `anthill gc` removes what need not be kept.")
            .bad_below(2_147_483_648.0)
            .max(&["instance"], "anthill_daemon_free_disk_bytes{instance}")
            .moves(),
        Panel::lines("Stalled loop", Seconds)
            .about("Since its main loop has turned. It answers no caller meanwhile.")
            .bad_from(30.0)
            .max(&["instance"], "anthill_daemon_loop_age_seconds{instance}"),
        Panel::lines("Crashes", PerMinute)
            .about("Parts that ended in an error, by kind, and panics of the process: the log names each.")
            .rate(&["kind", "crash"], "anthill_supervisors_crashes_total{instance}")
            .rate(&["instance"], "anthill_daemon_panics_total{instance}")
            .named("panics"),
        Panel::lines("Restarts", PerMinute)
            .about("Parts that were started again, those that gave up, and those that could not be ended.")
            .rate(&["kind"], "anthill_supervisors_restarts_total{instance}")
            .rate(&[], "anthill_supervisors_escalations_total{instance}")
            .named("gave up")
            .rate(&[], "anthill_supervisors_orphans_total{instance}")
            .named("could not be ended"),
        Panel::lines("Processor", Share)
            .about("1 is a whole core. Models work elsewhere, so much of it is tools, documents or programs.")
            .rate(&["instance"], "process_cpu_seconds_total{instance}")
            .moves(),
        Panel::lines("Memory", Bytes)
            .about("Of the process itself, without the programs of bundles.")
            .max(&["instance"], "process_resident_memory_bytes{instance}")
            .moves(),
        Panel::lines("Open files", Share)
            .about("Of those that it may open. `LimitNOFILE` of its service sets how many these are.")
            .bad_from(0.8)
            .shows(
                "{{instance}}",
                "process_open_fds{instance} / process_max_fds{instance}",
            )
            .moves(),
        Panel::lines("Threads and tasks", Count)
            .about("Tasks that become more with the jobs that were done are a defect: please report it.")
            .max(&["instance"], "process_threads{instance}")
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
            .about("By how they ended. `anthill job transcript` shows what one that failed has done.")
            .rate(&["kind", "outcome"], "anthill_actors_agents_total{instance}")
            .moves(),
        Panel::lines("Waiting", Count)
            .about("Agents and calls that wait for their turn. `anthill job why JOB` says whose limit it is.")
            .sum(&["of"], "anthill_actors_awaited_turns{instance}"),
        Panel::lines("Longest wait", Seconds)
            .about("Of those that wait now. See `anthill explain AnthillQueueOld`.")
            .bad_from(600.0)
            .max(&["of"], "anthill_actors_longest_wait_seconds{instance}"),
        Panel::lines("Time of a wait (p95)", Seconds)
            .about("Of those whose turn has come.")
            .p95(&["of"], "anthill_actors_turn_wait_seconds{instance}"),
        Panel::lines("Artifacts and reviews", PerMinute)
            .about("Where most reviews refuse, the task of the worker or that of the critic is unclear.")
            .rate(&["verdict"], "anthill_actors_reviews_total{instance}")
            .moves()
            .rate(&[], "anthill_actors_artifact_versions_total{instance}")
            .named("versions")
            .moves(),
        Panel::lines("Held back by operators", Count)
            .about("What `anthill pause`, `kill` and `degrade` have set. `anthill resume` lets it go on.")
            .max(&["instance"], "anthill_actors_holds{instance}")
            .shows(
                "level of {{of}}",
                "max by (of) (anthill_actors_degraded_levels{instance})",
            )
            .hourly(&[], "anthill_actors_cut_off_calls_total{instance}")
            .named("calls cut off"),
        Panel::lines("Spans for the collector", PerMinute)
            .about("Refused ones are lost, and the log says why. Delayed ones are sent again.")
            .rate(&["outcome"], "anthill_daemon_spans_total{instance}")
            .moves(),
        Panel::lines("Left jobs", Count)
            .about("Open jobs that the daemon could not go on with. See `anthill explain AnthillJobsLeft`.")
            .bad_from(1.0)
            .max(&["instance"], "anthill_supervisors_left_jobs_total{instance}"),
    ]
}

fn store() -> Vec<Panel> {
    vec![
        Panel::lines("Time of a commit (p99)", Seconds)
            .about("All work waits for it. See `anthill explain AnthillStoreSlow`.")
            .bad_from(0.5)
            .max(&["instance"], "anthill:commit_seconds_p99{instance}")
            .moves(),
        Panel::lines("Time of a checkpoint (p95)", Seconds)
            .about("Copies the log into the database. Commits go on meanwhile, on the same disk.")
            .p95(&["instance"], "anthill_store_checkpoint_seconds{instance}"),
        Panel::lines("Appends", PerSecond)
            .about(
                "Where the outcome is `busy`, the disk does not keep up; where it is `failed`, it is full.",
            )
            .rate(&["outcome"], "anthill_store_appends_total{instance}")
            .moves(),
        Panel::lines("Waiting appends", Count)
            .about("And how many one commit takes with it (p95): the more wait, the more go at once.")
            .max(&["instance"], "anthill_store_queue_appends{instance}")
            .p95(&[], "anthill_store_batch_appends{instance}")
            .named("in a commit")
            .moves(),
        Panel::lines("Written", BytesPerSecond)
            .about("Frames of journals and bodies, and what was given back by removing ended jobs.")
            .rate(&["kind"], "anthill_store_bytes_total{instance}")
            .moves()
            .rate(&[], "anthill_store_removed_bytes_total{instance}")
            .named("removed")
            .moves(),
        Panel::lines("Frames", PerSecond)
            .about("Written, and taken into the lists of jobs. Where these fall behind, lists are old.")
            .rate(&[], "anthill_store_frames_total{instance}")
            .named("written")
            .moves()
            .rate(&[], "anthill_store_projected_frames_total{instance}")
            .named("listed")
            .moves(),
        Panel::lines("Removed jobs", Count)
            .about("In an hour, and rounds in which they could not be removed: the log says why.")
            .hourly(&[], "anthill_store_removed_jobs_total{instance}")
            .named("jobs")
            .moves()
            .hourly(&[], "anthill_supervisors_failed_collections_total{instance}")
            .named("failed rounds"),
    ]
}

fn callers() -> Vec<Panel> {
    vec![
        Panel::lines("Requests", PerMinute)
            .about("By status. Many of 401 come from a wrong key, many of 429 or 503 from too much work.")
            .rate(&["status"], "anthill_api_requests_total{instance}")
            .moves(),
        Panel::lines("Connections", Count)
            .about("And those that were closed in an hour for want of room: `serve.connections_max`.")
            .sum(&["listener"], "anthill_api_connections{instance}")
            .hourly(&["listener"], "anthill_api_refused_connections_total{instance}")
            .named("closed"),
        Panel::lines("Certificate", Seconds)
            .about("Until that of `serve.tls` ends. A daemon takes its new files within a minute.")
            .bad_below(1_209_600.0)
            .shows(
                "{{instance}}",
                "anthill_api_certificate_end_seconds{instance} - time()",
            ),
        Panel::lines("Tokens of identity providers", PerMinute)
            .about("By outcome: accepted, or why not.")
            .rate(&["outcome"], "anthill_api_identity_tokens_total{instance}"),
    ]
}

fn links() -> Vec<Panel> {
    vec![
        Panel::lines("Links", Count)
            .about("By class. Each node has one of both classes to each other node.")
            .sum(&["instance", "class"], "anthill_cluster_links{instance}")
            .moves(),
        Panel::lines("Nodes away", Count)
            .about("`anthill node list` names them with the reason.")
            .bad_from(1.0)
            .max(&["instance"], "anthill_cluster_away_nodes{instance}"),
        Panel::lines("Time to another node", Seconds)
            .about("Until it has answered a sign of life, by the node that is asked.")
            .shows(
                "{{instance}} to {{peer}}",
                "anthill_cluster_peer_round_trip_seconds{instance}",
            )
            .moves(),
        Panel::lines("Round trips (p95)", Seconds)
            .about("Over all nodes. Where it grows everywhere, the network or this node is busy.")
            .p95(&["instance"], "anthill_cluster_round_trip_seconds{instance}")
            .moves(),
        Panel::lines("Bytes", BytesPerSecond)
            .about("By class and direction, without those of TLS.")
            .rate(&["class", "direction"], "anthill_cluster_bytes_total{instance}")
            .moves(),
        Panel::lines("Frames", PerSecond)
            .about("By class and direction, and those that were dropped because too many waited before them.")
            .rate(&["class", "direction"], "anthill_cluster_frames_total{instance}")
            .moves()
            .rate(&["class"], "anthill_cluster_dropped_frames_total{instance}")
            .named("dropped"),
        Panel::lines("Refused connections", PerMinute)
            .about("By reason. Many by `certificate`: a revoked node, or a stranger, tries to come in.")
            .rate(
                &["instance", "reason"],
                "anthill_cluster_refused_handshakes_total{instance}",
            ),
        Panel::lines("Certificate", Seconds)
            .about("Until that of the node ends. It is renewed by itself when ten days are left.")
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
            .about("What a peer has written and a node lacks. See `anthill explain AnthillNodeBehind`.")
            .bad_from(1000.0)
            .shows(
                "{{instance}} of {{peer}}",
                "anthill_actors_knowledge_missing_facts{instance}",
            ),
        Panel::lines("Newest evidence of others", Seconds)
            .about("Its age. It grows as well where the others have nothing to tell.")
            .max(
                &["instance"],
                "anthill_actors_knowledge_replica_lag_seconds{instance}",
            ),
        Panel::lines("News", PerMinute)
            .about("Facts of other nodes that were not known yet.")
            .rate(
                &["instance"],
                "anthill_actors_knowledge_gossip_entries_total{instance}",
            )
            .moves(),
        Panel::lines("Refused facts", PerMinute)
            .about("By reason. `forged` or `unsigned`: a node is not what it says, so revoke it.")
            .rate(
                &["instance", "why"],
                "anthill_actors_knowledge_gossip_refusals_total{instance}",
            ),
        Panel::lines("Bytes of facts", BytesPerSecond)
            .about("By direction, as a part of what the links carry.")
            .rate(
                &["instance", "direction"],
                "anthill_actors_knowledge_gossip_bytes_total{instance}",
            )
            .moves(),
    ]
}
