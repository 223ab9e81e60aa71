# Prometheus alert rules. `anthill explain NAME` prints the runbook for an alert; see also
# docs/operations/runbook.md. `severity: page` needs immediate attention, and `severity: ticket` can wait for
# working hours. Every alert resolves when its cause is gone, or soon after. The rules are tested with
# alerts_test.yml and against real daemons with injected faults.
groups:
  - name: anthill-daemon
    rules:
      - alert: AnthillDown
        expr: up{job="anthill"} == 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          runbook: anthill explain AnthillDown

      # The shipped systemd unit kills a stalled daemon after 70 seconds, so this rule looks back and fires
      # immediately.
      - alert: AnthillLoopStalled
        expr: max_over_time(anthill_daemon_loop_age_seconds[5m]) > 45
        for: 0m
        labels:
          severity: page
        annotations:
          summary: "the main loop of {{ $labels.instance }} stalled for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillLoopStalled

      # A daemon is also not ready while it starts or stops.
      - alert: AnthillNotReady
        expr: anthill_daemon_ready == 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          runbook: anthill explain AnthillNotReady

      # `up` does not reveal quick restarts, so this rule counts changes of the start time.
      - alert: AnthillKeepsStarting
        expr: changes(process_start_time_seconds{job="anthill"}[1h]) > 3
        for: 0m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in the last hour"
          runbook: anthill explain AnthillKeepsStarting

      - alert: AnthillPanics
        expr: increase(anthill_daemon_panics_total[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "a component of {{ $labels.instance }} panicked"
          runbook: anthill explain AnthillPanics

      # Failed agents are not counted: their job handles them.
      - alert: AnthillPartsRestart
        expr: sum by (instance) (increase(anthill_supervisors_restarts_total{kind!="agent"}[15m])) > 5
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "components of {{ $labels.instance }} keep restarting"
          runbook: anthill explain AnthillPartsRestart

      - alert: AnthillStoreSlow
        expr: anthill:commit_seconds_p99 > 0.5
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "p99 commit latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillStoreSlow

      - alert: AnthillDiskNearlyFull
        expr: anthill_daemon_free_disk_bytes < 2 * 1024^3
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space"
          runbook: anthill explain AnthillDiskNearlyFull

      # Garbage collection runs every six hours.
      - alert: AnthillCollectionsFailed
        expr: increase(anthill_supervisors_failed_collections_total[1h]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "garbage collection failed on {{ $labels.instance }}"
          runbook: anthill explain AnthillCollectionsFailed

      - alert: AnthillCertificateEnds
        expr: (anthill_api_certificate_end_seconds > 0) - time() < 14 * 86400
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "the TLS certificate of {{ $labels.instance }} expires within 14 days"
          runbook: anthill explain AnthillCertificateEnds

  - name: anthill-jobs
    rules:
      # A model response can take ten minutes, and a program longer.
      - alert: AnthillJobStuck
        expr: anthill_supervisors_still_seconds > 1800
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "a job of {{ $labels.tenant }} has made no progress for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillJobStuck

      # Most of these jobs are counted at startup, and a new series shows no increase.
      - alert: AnthillJobsLeft
        expr: >-
          increase(anthill_supervisors_left_jobs_total[1h]) > 0
          or (anthill_supervisors_left_jobs_total > 0 unless anthill_supervisors_left_jobs_total offset 1h)
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} cannot resume open jobs"
          runbook: anthill explain AnthillJobsLeft

      - alert: AnthillQueueOld
        expr: anthill_actors_longest_wait_seconds > 600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "work on {{ $labels.instance }} has been queued for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillQueueOld

      - alert: AnthillBudgetNearlySpent
        expr: anthill_supervisors_budget_used_ratio > 0.8
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: >-
            {{ or $labels.tenant "all tenants" }}: {{ $value | humanizePercentage }} of the budget for this {{ $labels.period }} is spent
          runbook: anthill explain AnthillBudgetNearlySpent

      # The ratio never reaches 1: a job is paused before a call that could exceed the budget. The shared
      # budget has no tenant label.
      - alert: AnthillBudgetSpent
        expr: >-
          anthill_supervisors_open_jobs{state="held"} > 0
          and on (instance, tenant) anthill_supervisors_budget_used_ratio > 0.8
          or anthill_supervisors_open_jobs{state="held"} > 0
          and on (instance) anthill_supervisors_budget_used_ratio{tenant=""} > 0.8
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.tenant }} are paused and a budget is exhausted"
          runbook: anthill explain AnthillBudgetSpent

  - name: anthill-effects
    rules:
      # Only a person can resolve these writes, so there is nothing to wait for.
      - alert: AnthillEffectsInDoubt
        expr: anthill_supervisors_in_doubt_effects > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} writes of {{ $labels.tenant }} may or may not have taken effect"
          runbook: anthill explain AnthillEffectsInDoubt

      - alert: AnthillApprovalOld
        expr: anthill_supervisors_approval_age_seconds > 3600
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "a call of {{ $labels.tenant }} has waited for approval for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillApprovalOld

      # A person who aborts a rollout needs no alert.
      - alert: AnthillRolloutRolledBack
        expr: increase(anthill_daemon_ended_rollouts_total{outcome="rolled_back"}[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} rolled a new version of a bundle back"
          runbook: anthill explain AnthillRolloutRolledBack

  - name: anthill-providers
    rules:
      # Jobs keep retrying an unavailable provider, so an outage is visible while attempts fail; without
      # attempts, its state is unknown. A rejected key or account pauses jobs immediately, until someone fixes
      # it. A rejected prompt counts as a response.
      - alert: AnthillProviderAway
        expr: >-
          (
            sum by (instance, provider) (increase(anthill_models_retries_total[3m])) > 0
            or sum by (instance, provider) (increase(anthill_models_requests_total{outcome!~"ok|refused"}[3m])) > 0
            or sum by (instance, provider) (increase(anthill_models_requests_total{outcome=~"key|account"}[30m])) > 0
            and on (instance) sum by (instance) (anthill_supervisors_open_jobs{state="paused"}) > 0
          )
          unless sum by (instance, provider) (increase(anthill_models_requests_total{outcome=~"ok|refused"}[3m])) > 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "all requests from {{ $labels.instance }} to {{ $labels.provider }} are failing"
          runbook: anthill explain AnthillProviderAway

      # A breaker closes only when requests succeed. Without requests it stays open, but blocks no work.
      - alert: AnthillBreakerOpen
        expr: >-
          anthill_models_open_breakers > 0
          and on (instance, provider) increase(anthill_models_pace_seconds_count[5m]) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "the circuit breaker is open for {{ $value }} models of {{ $labels.provider }} on {{ $labels.instance }}"
          runbook: anthill explain AnthillBreakerOpen

  - name: anthill-fleet
    rules:
      - alert: AnthillNodesAway
        expr: anthill_cluster_away_nodes > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes in its fleet"
          runbook: anthill explain AnthillNodesAway

      # The threshold matches FACTS_BEHIND in `anthill doctor`. Some facts are always in flight.
      - alert: AnthillNodeBehind
        expr: anthill_actors_knowledge_missing_facts > 1000
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} is lagging behind node {{ $labels.peer }}"
          runbook: anthill explain AnthillNodeBehind

      # The fleet's CA node renews the certificate automatically ten days before it expires.
      - alert: AnthillNodeCertificateEnds
        expr: (anthill_cluster_certificate_end_seconds > 0) - time() < 7 * 86400
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "the node certificate of {{ $labels.instance }} has not been renewed"
          runbook: anthill explain AnthillNodeCertificateEnds

  - name: anthill-cluster
    rules:
      # A restart of the database or a promotion of its replica is usually over sooner.
      - alert: AnthillDatabaseDown
        expr: anthill_postgres_ready == 0 or anthill_daemon_lease_remaining_seconds == 0
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} cannot reach the database"
          runbook: anthill explain AnthillDatabaseDown

      - alert: AnthillLeaseLost
        expr: increase(anthill_daemon_lost_leases_total[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} lost its lease while it was running"
          runbook: anthill explain AnthillLeaseLost

      # Jobs that a node hands over when it stops are not counted.
      - alert: AnthillJobsFailedOver
        expr: increase(anthill_supervisors_failovers_total[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} took over jobs from a dead node"
          runbook: anthill explain AnthillJobsFailedOver

      - alert: AnthillJobsUnclaimed
        expr: anthill_supervisors_unclaimed_jobs > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} jobs that no node can run"
          runbook: anthill explain AnthillJobsUnclaimed

      # Settings differ for a while during every rolling change.
      - alert: AnthillSettingsDiffer
        expr: anthill_daemon_differing_settings > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} settings of {{ $labels.instance }} differ from those of other nodes"
          runbook: anthill explain AnthillSettingsDiffer

  - name: anthill-knowledge
    rules:
      # The threshold matches KNOWLEDGE_NOVELTY_RATIO_MIN in the code. Idle nodes are excluded, because they
      # try no signals.
      - alert: AnthillKnowledgeNoveltyCollapsed
        expr: >-
          anthill_actors_knowledge_novelty_ratio < 0.01
          and on (instance) sum by (instance) (increase(anthill_actors_knowledge_recalls_total[1h])) > 20
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has stopped trying new signals"
          runbook: anthill explain AnthillKnowledgeNoveltyCollapsed

      # The entire interval is below 0, so the effect is statistically significant.
      - alert: AnthillKnowledgeHarms
        expr: >-
          anthill_actors_knowledge_gain_ratio{bound="high"} < 0
          and on (instance) sum by (instance) (increase(anthill_actors_knowledge_recalls_total[1h])) > 20
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "agents on {{ $labels.instance }} perform worse with knowledge than without"
          runbook: anthill explain AnthillKnowledgeHarms

      - alert: AnthillKnowledgeSignalsQuarantined
        expr: delta(anthill_actors_knowledge_signals{state="quarantined"}[1h]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "signals were quarantined on {{ $labels.instance }}"
          runbook: anthill explain AnthillKnowledgeSignalsQuarantined

      - alert: AnthillKnowledgeRecallTimeouts
        expr: >-
          sum by (instance) (increase(anthill_supervisors_recall_timeouts_total[15m]))
          > 0.05 * sum by (instance) (increase(anthill_actors_knowledge_recalls_total[15m])) + 2
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "knowledge lookups on {{ $labels.instance }} are timing out"
          runbook: anthill explain AnthillKnowledgeRecallTimeouts

      # Undelivered outcomes are retried each time the data directory is opened.
      - alert: AnthillKnowledgeConclusionsGivenUp
        expr: sum by (instance) (increase(anthill_supervisors_given_up_conclusions_total[15m])) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} failed to record run outcomes"
          runbook: anthill explain AnthillKnowledgeConclusionsGivenUp

      # The daemon reopens its files after a failed write. If it cannot, it reports not ready.
      - alert: AnthillKnowledgeNotKept
        expr: increase(anthill_actors_knowledge_write_failures_total[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} failed to write to its knowledge store"
          runbook: anthill explain AnthillKnowledgeNotKept

      - alert: AnthillKnowledgeDamaged
        expr: anthill_actors_knowledge_damaged_rows > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} could not read {{ $value }} rows of its knowledge store"
          runbook: anthill explain AnthillKnowledgeDamaged
