# Run with `promtool test rules alerts_test.yml`. Instance `a` develops faults after one hour; they last three
# hours and fire every alert. Instance `b` has similar but harmless symptoms and fires none.
rule_files:
  - recording.yml
  - alerts.yml
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      # Daemon. `b` is upgraded twice, which takes a few minutes, and has one component restart.
      - {series: 'up{job="anthill", instance="a"}', values: '1x59 0x179 1x359'}
      - {series: 'up{job="anthill", instance="b"}', values: '1x59 0x1 1x537'}
      - {series: 'anthill_daemon_loop_age_seconds{instance="a"}', values: '1x59 40+60x179 1x359'}
      - {series: 'anthill_daemon_loop_age_seconds{instance="b"}', values: '1x59 40 1x538'}
      - {series: 'anthill_daemon_ready{instance="a"}', values: '1x59 0x179 1x359'}
      - {series: 'anthill_daemon_ready{instance="b"}', values: '1x59 0x3 1x535'}
      - {series: 'process_start_time_seconds{job="anthill", instance="a"}', values: '0x59 3600+60x179 14340x359'}
      - {series: 'process_start_time_seconds{job="anthill", instance="b"}', values: '0x59 3600x9 4200x529'}
      - {series: 'anthill_daemon_panics_total{instance="a"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_supervisors_restarts_total{instance="a", strategy="one_for_one", kind="part"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_supervisors_restarts_total{instance="b", strategy="one_for_one", kind="part"}', values: '0x59 1x539'}
      - {series: 'anthill_store_commit_seconds_bucket{instance="a", le="0.1"}', values: '0+9x59 531x179 540+9x359'}
      - {series: 'anthill_store_commit_seconds_bucket{instance="a", le="1"}', values: '0+9x599'}
      - {series: 'anthill_store_commit_seconds_bucket{instance="a", le="+Inf"}', values: '0+9x599'}
      - {series: 'anthill_daemon_free_disk_bytes{instance="a"}', values: '9e9x59 2e9x179 9e9x359'}
      - {series: 'anthill_daemon_free_disk_bytes{instance="b"}', values: '3e9x599'}
      - {series: 'anthill_supervisors_failed_collections_total{instance="a"}', values: '0x59 1+1x179 180x359'}
      # Time starts at 0. Until renewed, these certificates expire in 14 days and one hour, and in seven days
      # and one hour. `b` has no fleet links, so it has no node certificate.
      - {series: 'anthill_api_certificate_end_seconds{instance="a"}', values: '1213200x239 9e6x359'}
      - {series: 'anthill_cluster_certificate_end_seconds{instance="a"}', values: '608400x239 9e6x359'}
      - {series: 'anthill_cluster_certificate_end_seconds{instance="b"}', values: '0x599'}

      # Jobs. The jobs of `b` are slow, and an operator has paused some. `new` starts with a job that it
      # cannot resume, and the tenants of `common` share a budget.
      - {series: 'anthill_supervisors_still_seconds{instance="a", tenant="acme"}', values: '0x59 1801+60x179 0x359'}
      - {series: 'anthill_supervisors_still_seconds{instance="b", tenant="acme"}', values: '1800x599'}
      - {series: 'anthill_supervisors_left_jobs_total{instance="a"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_supervisors_left_jobs_total{instance="new"}', values: '_x199 2x399'}
      - {series: 'anthill_actors_longest_wait_seconds{instance="a", of="agent"}', values: '0x59 601+60x179 0x359'}
      - {series: 'anthill_actors_longest_wait_seconds{instance="b", of="agent"}', values: '600x599'}
      - {series: 'anthill_supervisors_budget_used_ratio{instance="a", tenant="acme", period="day"}', values: '0.8x59 0.95x179 0x359'}
      - {series: 'anthill_supervisors_budget_used_ratio{instance="b", tenant="acme", period="day"}', values: '0.8x599'}
      - {series: 'anthill_supervisors_budget_used_ratio{instance="common", period="day"}', values: '0x59 0.95x179 0x359'}
      - {series: 'anthill_supervisors_open_jobs{instance="common", tenant="shop", state="held"}', values: '0x59 2x179 0x359'}
      - {series: 'anthill_supervisors_open_jobs{instance="a", tenant="acme", state="held"}', values: '0x59 2x179 0x359'}
      - {series: 'anthill_supervisors_open_jobs{instance="b", tenant="acme", state="held"}', values: '2x599'}

      # Effects. The approvers of `b` take a full hour.
      - {series: 'anthill_supervisors_in_doubt_effects{instance="a", tenant="acme"}', values: '0x59 1x179 0x359'}
      - {series: 'anthill_supervisors_in_doubt_effects{instance="b", tenant="acme"}', values: '0x599'}
      - {series: 'anthill_supervisors_approval_age_seconds{instance="a", tenant="acme"}', values: '1+60x239 0x359'}
      - {series: 'anthill_supervisors_approval_age_seconds{instance="b", tenant="acme"}', values: '0+60x60 0x538'}

      # Providers. The provider of `b` fails once and gets no more requests, serves only some requests, or
      # rejects prompts.
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="ok"}', values: '0+9x59 531x179 540+9x359'}
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="unavailable"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_models_requests_total{instance="b", provider="openai", outcome="ok"}', values: '0+1x599'}
      - {series: 'anthill_models_requests_total{instance="b", provider="openai", outcome="unavailable"}', values: '0+9x599'}
      - {series: 'anthill_models_requests_total{instance="b", provider="local", outcome="ok"}', values: '0x599'}
      - {series: 'anthill_models_requests_total{instance="b", provider="local", outcome="refused"}', values: '0+9x599'}
      - {series: 'anthill_models_open_breakers{instance="a", provider="openai"}', values: '0x59 1x179 0x359'}
      - {series: 'anthill_models_pace_seconds_count{instance="a", provider="openai"}', values: '0+9x599'}
      - {series: 'anthill_models_open_breakers{instance="b", provider="openai"}', values: '0x59 1x539'}
      - {series: 'anthill_models_pace_seconds_count{instance="b", provider="openai"}', values: '0+9x59 540x539'}

      # Fleet. `b` sees a node restart, and lacks only the facts that are normally in flight.
      - {series: 'anthill_cluster_away_nodes{instance="a"}', values: '0x59 2x179 0x359'}
      - {series: 'anthill_cluster_away_nodes{instance="b"}', values: '0x59 1x2 0x536'}
      - {series: 'anthill_actors_knowledge_missing_facts{instance="a", peer="two"}', values: '0x59 1001x179 0x359'}
      - {series: 'anthill_actors_knowledge_missing_facts{instance="b", peer="two"}', values: '1000x599'}

      # Rollouts. Those of `b` are aborted by a person.
      - {series: 'anthill_daemon_ended_rollouts_total{instance="a", outcome="rolled_back"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_daemon_ended_rollouts_total{instance="b", outcome="aborted"}', values: '0+1x599'}

      # Cluster. `b` sees a quick promotion, a short lack of room and a rolling change of its settings.
      - {series: 'anthill_postgres_ready{instance="a"}', values: '1x59 0x179 1x359'}
      - {series: 'anthill_postgres_ready{instance="b"}', values: '1x59 0 1x538'}
      - {series: 'anthill_daemon_lost_leases_total{instance="a"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_daemon_lost_leases_total{instance="b"}', values: '0x599'}
      - {series: 'anthill_supervisors_failovers_total{instance="a"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_supervisors_failovers_total{instance="b"}', values: '4x599'}
      - {series: 'anthill_supervisors_unclaimed_jobs{instance="a"}', values: '0x59 2x179 0x359'}
      - {series: 'anthill_supervisors_unclaimed_jobs{instance="b"}', values: '0x59 9x3 0x535'}
      - {series: 'anthill_daemon_differing_settings{instance="a"}', values: '0x59 1x179 0x359'}
      - {series: 'anthill_daemon_differing_settings{instance="b"}', values: '0x59 1x9 0x529'}

      # Knowledge. `b` is new: its gain is not known yet, and it has few lookups and few timeouts. `idle`
      # serves no lookups.
      - {series: 'anthill_actors_knowledge_recalls_total{instance="a", arm="treated"}', values: '0+5x599'}
      - {series: 'anthill_actors_knowledge_recalls_total{instance="b", arm="treated"}', values: '0+3x599'}
      - {series: 'anthill_actors_knowledge_recalls_total{instance="idle", arm="treated"}', values: '7x599'}
      - {series: 'anthill_actors_knowledge_novelty_ratio{instance="a"}', values: '0.06x59 0.001x179 0.06x359'}
      - {series: 'anthill_actors_knowledge_novelty_ratio{instance="b"}', values: '0.06x599'}
      - {series: 'anthill_actors_knowledge_novelty_ratio{instance="idle"}', values: '0x599'}
      - {series: 'anthill_actors_knowledge_gain_ratio{instance="a", bound="high"}', values: '0.1x59 -0.01x179 0.1x359'}
      - {series: 'anthill_actors_knowledge_gain_ratio{instance="b", bound="high"}', values: '0.1x599'}
      - {series: 'anthill_actors_knowledge_gain_ratio{instance="b", bound="mean"}', values: '-0.1x599'}
      - {series: 'anthill_actors_knowledge_gain_ratio{instance="idle", bound="high"}', values: '-0.1x599'}
      - {series: 'anthill_actors_knowledge_signals{instance="a", state="quarantined"}', values: '1x59 2+1x179 181x359'}
      - {series: 'anthill_actors_knowledge_signals{instance="b", state="active"}', values: '0+1x599'}
      - {series: 'anthill_supervisors_recall_timeouts_total{instance="a", agent="worker"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_supervisors_recall_timeouts_total{instance="b", agent="worker"}', values: '0x59 1x539'}
      - {series: 'anthill_supervisors_given_up_conclusions_total{instance="a", occasion="run"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_actors_knowledge_write_failures_total{instance="a"}', values: '0x59 1+1x179 180x359'}
      - {series: 'anthill_actors_knowledge_damaged_rows{instance="a"}', values: '0x59 2x179 0x359'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m, exp_samples: []}
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 239m
        exp_samples:
          - {labels: '{alertname="AnthillDown"}', value: 1}
          - {labels: '{alertname="AnthillLoopStalled"}', value: 1}
          - {labels: '{alertname="AnthillNotReady"}', value: 1}
          - {labels: '{alertname="AnthillKeepsStarting"}', value: 1}
          - {labels: '{alertname="AnthillPanics"}', value: 1}
          - {labels: '{alertname="AnthillPartsRestart"}', value: 1}
          - {labels: '{alertname="AnthillStoreSlow"}', value: 1}
          - {labels: '{alertname="AnthillDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="AnthillCollectionsFailed"}', value: 1}
          - {labels: '{alertname="AnthillCertificateEnds"}', value: 1}
          - {labels: '{alertname="AnthillJobStuck"}', value: 1}
          - {labels: '{alertname="AnthillJobsLeft"}', value: 2}
          - {labels: '{alertname="AnthillQueueOld"}', value: 1}
          - {labels: '{alertname="AnthillBudgetNearlySpent"}', value: 2}
          - {labels: '{alertname="AnthillBudgetSpent"}', value: 2}
          - {labels: '{alertname="AnthillEffectsInDoubt"}', value: 1}
          - {labels: '{alertname="AnthillApprovalOld"}', value: 1}
          - {labels: '{alertname="AnthillRolloutRolledBack"}', value: 1}
          - {labels: '{alertname="AnthillProviderAway"}', value: 1}
          - {labels: '{alertname="AnthillBreakerOpen"}', value: 1}
          - {labels: '{alertname="AnthillNodesAway"}', value: 1}
          - {labels: '{alertname="AnthillNodeBehind"}', value: 1}
          - {labels: '{alertname="AnthillNodeCertificateEnds"}', value: 1}
          - {labels: '{alertname="AnthillDatabaseDown"}', value: 1}
          - {labels: '{alertname="AnthillLeaseLost"}', value: 1}
          - {labels: '{alertname="AnthillJobsFailedOver"}', value: 1}
          - {labels: '{alertname="AnthillJobsUnclaimed"}', value: 1}
          - {labels: '{alertname="AnthillSettingsDiffer"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeNoveltyCollapsed"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeHarms"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeSignalsQuarantined"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeRecallTimeouts"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeConclusionsGivenUp"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeNotKept"}', value: 1}
          - {labels: '{alertname="AnthillKnowledgeDamaged"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 599m, exp_samples: []}
      - {expr: 'count_over_time(ALERTS{alertstate="firing", instance=~"b|idle"}[600m])', eval_time: 599m, exp_samples: []}

  # The watchdog in the shipped unit kills a stalled daemon, which restarts immediately.
  - interval: 15s
    input_series:
      - {series: 'anthill_daemon_loop_age_seconds{instance="a"}', values: '1x8 5+15x3 1x40'}
    promql_expr_test:
      - expr: 'group by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{labels: '{alertname="AnthillLoopStalled"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m, exp_samples: []}

  # A provider goes down under load. Its jobs wait ten minutes and then pause, so it gets no more requests.
  - interval: 1m
    input_series:
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="ok"}', values: '0+9x59 531x60'}
      - {series: 'anthill_models_retries_total{instance="a", provider="openai"}', values: '0x59 11+4x9 47x50'}
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="unavailable"}', values: '0x69 25x50'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 64m, exp_samples: []}
      - expr: 'group by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 69m
        exp_samples: [{labels: '{alertname="AnthillProviderAway"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 75m, exp_samples: []}

  # The provider is down for a minute and its only job is cancelled. Its state is then unknown, and no alert
  # fires.
  - interval: 1m
    input_series:
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="ok"}', values: '0x120'}
      - {series: 'anthill_models_retries_total{instance="a", provider="openai"}', values: '0x59 7 14x59'}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[2h])', eval_time: 2h, exp_samples: []}

  # The provider rejects the key, all its jobs pause within a minute, and an operator resumes them after 20
  # minutes.
  - interval: 1m
    input_series:
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="ok"}', values: '0+9x59 531x60'}
      - {series: 'anthill_models_requests_total{instance="a", provider="openai", outcome="key"}', values: '0x59 20x60'}
      - {series: 'anthill_supervisors_open_jobs{instance="a", tenant="acme", state="paused"}', values: '0x59 20x19 0x40'}
    promql_expr_test:
      - expr: 'group by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 79m
        exp_samples: [{labels: '{alertname="AnthillProviderAway"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 81m, exp_samples: []}

  # In one hour, 180 jobs of `acme` succeed, 60 fail and 540 pause, for 45 dollars in total. 480 of the pauses are
  # planned, and 60 jobs are stuck. `idle` has had no job for over an hour, so it has no ratio.
  - interval: 1m
    input_series:
      - {series: 'anthill_supervisors_job_runs_total{instance="a", tenant="acme", status="succeeded"}', values: '0+2x120'}
      - {series: 'anthill_supervisors_job_runs_total{instance="b", tenant="acme", status="succeeded"}', values: '0+1x120'}
      - {series: 'anthill_supervisors_job_runs_total{instance="b", tenant="acme", status="failed"}', values: '0+1x120'}
      - {series: 'anthill_supervisors_job_runs_total{instance="b", tenant="acme", status="paused"}', values: '0+9x120'}
      - {series: 'anthill_supervisors_planned_pauses_total{instance="b", tenant="acme"}', values: '0+8x120'}
      - {series: 'anthill_supervisors_stuck_jobs{instance="b", tenant="acme"}', values: '60x120'}
      - {series: 'anthill_supervisors_spent_dollars_total{instance="b", tenant="acme"}', values: '0+0.75x120'}
      - {series: 'anthill_supervisors_job_runs_total{instance="a", tenant="idle", status="succeeded"}', values: '7x120'}
      - {series: 'anthill_supervisors_spent_dollars_total{instance="a", tenant="idle"}', values: '1x120'}
    promql_expr_test:
      - expr: anthill:success_ratio
        eval_time: 2h
        exp_samples: [{labels: 'anthill:success_ratio{tenant="acme"}', value: 0.5}]
      - expr: anthill:dollars_per_success
        eval_time: 2h
        exp_samples: [{labels: 'anthill:dollars_per_success{tenant="acme"}', value: 0.25}]
