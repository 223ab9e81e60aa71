# Series shared by dashboards and alerts: hourly figures per tenant, and two health measures. To aggregate
# over tenants or nodes, combine the underlying series rather than the ratios.
groups:
  - name: anthill-figures
    interval: 1m
    rules:
      # Finished job runs by status. A paused job can continue in another run.
      - record: anthill:runs_per_hour
        expr: sum by (tenant, status) (increase(anthill_supervisors_job_runs_total[1h]))

      # Runs that count for the success rate: those that succeeded, failed, or paused with a partial result or a
      # fault, plus the jobs that are stuck now. Cancelled runs and planned pauses do not count.
      - record: anthill:rated_runs_per_hour
        expr: >-
          sum by (tenant) (
            anthill:runs_per_hour{status=~"succeeded|failed|paused"}
            or -sum by (tenant) (increase(anthill_supervisors_planned_pauses_total[1h]))
            or anthill_supervisors_stuck_jobs
          )

      # A tenant with no rated run in the last hour has no value. The threshold absorbs rounding errors.
      - record: anthill:success_ratio
        expr: >-
          sum by (tenant) (anthill:runs_per_hour{status="succeeded"}) / (anthill:rated_runs_per_hour > 0.001)

      - record: anthill:run_seconds_p95
        expr: histogram_quantile(0.95, sum by (tenant, le) (rate(anthill_supervisors_job_run_seconds_bucket[1h])))

      - record: anthill:dollars_per_hour
        expr: sum by (tenant) (increase(anthill_supervisors_spent_dollars_total[1h]))

      # Without the calls of the model endpoint, which are not jobs. A node of an older version has no series for them.
      - record: anthill:job_dollars_per_hour
        expr: >-
          sum by (tenant) (
            anthill:dollars_per_hour
            or -increase(anthill_supervisors_endpoint_dollars_total[1h])
          )

      # The cost per success includes the cost of failed jobs.
      - record: anthill:dollars_per_success
        expr: anthill:job_dollars_per_hour / (sum by (tenant) (anthill:runs_per_hour{status="succeeded"}) > 0)

      # Agents that finished with input that had been superseded.
      - record: anthill:superseded_results_per_hour
        expr: sum by (tenant) (increase(anthill_supervisors_superseded_results_total[1h]))

      # Actions blocked by an allow-list, a guard or a quota.
      - record: anthill:refused_actions_per_hour
        expr: sum by (tenant, by) (increase(anthill_actors_refused_actions_total[1h]))

  - name: anthill-health
    rules:
      - record: anthill:commit_seconds_p99
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(anthill_store_commit_seconds_bucket[5m])))

      # Share of requests that the provider failed to serve. A rejected prompt does not count as a failure.
      - record: anthill:request_failures_ratio
        expr: >-
          sum by (instance, provider) (rate(anthill_models_requests_total{outcome!~"ok|refused"}[5m]))
          / (sum by (instance, provider) (rate(anthill_models_requests_total[5m])) > 0)
