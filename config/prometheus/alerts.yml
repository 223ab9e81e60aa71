# Alert rules for Prometheus. `anthill explain NAME` prints the page of each: what it means, what to look at, and what to do.
# `severity: page` wakes a person, `severity: ticket` waits for the morning. Each is over when its cause is gone, or soon after.
# The tests play alerts_test.yml beside this file, and have these rules judge what real daemons with real faults tell.
groups:
  - name: anthill-daemon
    rules:
      - alert: AnthillDown
        expr: up{job="anthill"} == 0
        for: 2m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: anthill explain AnthillDown

      # Under the shipped unit such a daemon is ended after 70 seconds, so this looks back and waits for nothing.
      - alert: AnthillLoopStalled
        expr: max_over_time(anthill_daemon_loop_age_seconds[5m]) > 45
        for: 0m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} has run and done nothing for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillLoopStalled

      # A daemon that starts or stops is not ready either.
      - alert: AnthillNotReady
        expr: anthill_daemon_ready == 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "something keeps {{ $labels.instance }} from its work"
          runbook: anthill explain AnthillNotReady

      # A process that ends and comes again within the hour is the same one to `up`.
      - alert: AnthillKeepsStarting
        expr: changes(process_start_time_seconds{job="anthill"}[1h]) > 3
        for: 0m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance }} was started {{ $value }} times within an hour"
          runbook: anthill explain AnthillKeepsStarting

      - alert: AnthillPanics
        expr: increase(anthill_daemon_panics_total[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has met a defect of its own"
          runbook: anthill explain AnthillPanics

      # Agents that fail are not among them: their job decides what follows.
      - alert: AnthillPartsRestart
        expr: sum by (instance) (increase(anthill_supervisors_restarts_total[15m])) > 5
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "parts of {{ $labels.instance }} fail again and again"
          runbook: anthill explain AnthillPartsRestart

      - alert: AnthillStoreSlow
        expr: anthill:commit_seconds_p99 > 0.5
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a commit"
          runbook: anthill explain AnthillStoreSlow

      - alert: AnthillDiskNearlyFull
        expr: anthill_daemon_free_disk_bytes < 2 * 1024^3
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "the disk of {{ $labels.instance }} has room for {{ $value | humanize1024 }}B"
          runbook: anthill explain AnthillDiskNearlyFull

      # A round comes every six hours.
      - alert: AnthillCollectionsFailed
        expr: increase(anthill_supervisors_failed_collections_total[1h]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} cannot remove what need not be kept any longer"
          runbook: anthill explain AnthillCollectionsFailed

      - alert: AnthillCertificateEnds
        expr: (anthill_api_certificate_end_seconds > 0) - time() < 14 * 86400
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "the certificate of {{ $labels.instance }} ends within 14 days"
          runbook: anthill explain AnthillCertificateEnds

  - name: anthill-jobs
    rules:
      # A model may take ten minutes for an answer, and a program longer.
      - alert: AnthillJobStuck
        expr: anthill_supervisors_still_seconds > 1800
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "a job of {{ $labels.tenant }} has done nothing for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillJobStuck

      # Most of these jobs are counted as the daemon starts, and a series that is new shows no increase.
      - alert: AnthillJobsLeft
        expr: >-
          increase(anthill_supervisors_left_jobs_total[1h]) > 0
          or (anthill_supervisors_left_jobs_total > 0 unless anthill_supervisors_left_jobs_total offset 1h)
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} cannot go on with open jobs"
          runbook: anthill explain AnthillJobsLeft

      - alert: AnthillQueueOld
        expr: anthill_actors_longest_wait_seconds > 600
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "work of {{ $labels.instance }} has waited for its turn for {{ $value | humanizeDuration }}"
          runbook: anthill explain AnthillQueueOld

      - alert: AnthillBudgetNearlySpent
        expr: anthill_supervisors_budget_used_ratio > 0.8
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: >-
            {{ or $labels.tenant "all tenants together" }}: {{ $value | humanizePercentage }} of the budget for this {{ $labels.period }} are spent
          runbook: anthill explain AnthillBudgetNearlySpent

      # The share does not come to 1: a call that might not fit is not made, and its job is held back. The common budget has no tenant.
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
          summary: "{{ $value }} jobs of {{ $labels.tenant }} are held back, and a budget is used up"
          runbook: anthill explain AnthillBudgetSpent

  - name: anthill-providers
    rules:
      # Jobs wait for a provider and ask it again and again, so an outage is seen as long as tries fail; without any, nothing is known. A
      # key or an account that is refused pauses its jobs at once, until a person has mended it. A refused prompt is an answer.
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
          summary: "{{ $labels.instance }} gets no answer from {{ $labels.provider }}"
          runbook: anthill explain AnthillProviderAway

      # A breaker closes when requests are answered, so without any it stays open and keeps no work waiting.
      - alert: AnthillBreakerOpen
        expr: >-
          anthill_models_open_breakers > 0
          and on (instance, provider) increase(anthill_models_pace_seconds_count[5m]) > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $value }} models of {{ $labels.provider }} are out of order for {{ $labels.instance }}"
          runbook: anthill explain AnthillBreakerOpen

  - name: anthill-fleet
    rules:
      - alert: AnthillNodesAway
        expr: anthill_cluster_away_nodes > 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $value }} nodes of its fleet"
          runbook: anthill explain AnthillNodesAway

      # The constant FACTS_BEHIND of `anthill doctor`: some facts are always on their way.
      - alert: AnthillNodeBehind
        expr: anthill_actors_knowledge_missing_facts > 1000
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} does not keep up with what node {{ $labels.peer }} learns"
          runbook: anthill explain AnthillNodeBehind

      # It is renewed by itself when ten days are left, by the node that keeps the fleet's authority.
      - alert: AnthillNodeCertificateEnds
        expr: (anthill_cluster_certificate_end_seconds > 0) - time() < 7 * 86400
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "the fleet's certificate of {{ $labels.instance }} is not renewed"
          runbook: anthill explain AnthillNodeCertificateEnds

  - name: anthill-knowledge
    rules:
      # The floor is the constant KNOWLEDGE_NOVELTY_RATIO_MIN of the program. A node that chooses for no one tries nothing.
      - alert: AnthillKnowledgeNoveltyCollapsed
        expr: >-
          anthill_actors_knowledge_novelty_ratio < 0.01
          and on (instance) sum by (instance) (increase(anthill_actors_knowledge_recalls_total[1h])) > 20
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} has stopped trying anything new"
          runbook: anthill explain AnthillKnowledgeNoveltyCollapsed

      # The whole interval lies below 0, so this is no chance.
      - alert: AnthillKnowledgeHarms
        expr: >-
          anthill_actors_knowledge_gain_ratio{bound="high"} < 0
          and on (instance) sum by (instance) (increase(anthill_actors_knowledge_recalls_total[1h])) > 20
        for: 1h
        labels:
          severity: ticket
        annotations:
          summary: "agents of {{ $labels.instance }} do worse with what was learned than without"
          runbook: anthill explain AnthillKnowledgeHarms

      - alert: AnthillKnowledgeSignalsQuarantined
        expr: delta(anthill_actors_knowledge_signals{state="quarantined"}[1h]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "signals of {{ $labels.instance }} went into quarantine"
          runbook: anthill explain AnthillKnowledgeSignalsQuarantined

      - alert: AnthillKnowledgeRecallTimeouts
        expr: >-
          sum by (instance) (increase(anthill_supervisors_recall_timeouts_total[15m]))
          > 0.05 * sum by (instance) (increase(anthill_actors_knowledge_recalls_total[15m])) + 2
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "agents of {{ $labels.instance }} begin without what was learned"
          runbook: anthill explain AnthillKnowledgeRecallTimeouts

      # What was given up in a run is told again when the data directory is opened; what is given up then waits for the next opening.
      - alert: AnthillKnowledgeConclusionsGivenUp
        expr: sum by (instance) (increase(anthill_supervisors_given_up_conclusions_total[15m])) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} did not take in how runs ended"
          runbook: anthill explain AnthillKnowledgeConclusionsGivenUp

      # The daemon opens its files anew after a failed write. Where it cannot, it is not ready.
      - alert: AnthillKnowledgeNotKept
        expr: increase(anthill_actors_knowledge_write_failures_total[15m]) > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} could not write what it has learned"
          runbook: anthill explain AnthillKnowledgeNotKept

      - alert: AnthillKnowledgeDamaged
        expr: anthill_actors_knowledge_damaged_rows > 0
        for: 0m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance }} could not read {{ $value }} rows of its knowledge"
          runbook: anthill explain AnthillKnowledgeDamaged
