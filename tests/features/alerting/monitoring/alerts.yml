# promtool runs these tests of deploy/monitoring/alerts.yml. Most series belong to the scrape job "shop".
# fencewatch_counted_until_timestamp_seconds moves on with the clock (0+60x60), or the metrics would be missing.
rule_files: [../../../../deploy/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a quiet installation has no alert
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_trouble{job="shop",kind="no_worker"}', values: 0x120}
      - {series: 'fencewatch_trouble{job="shop",kind="no_beat"}', values: 0x120}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="refund"}', values: 800x120}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="refund",why="lease_over"}', values: 30x120}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="refund"}', values: 20x120}
      - {series: 'fencewatch_unknown_age_seconds{job="shop",job_type="refund"}', values: 3600x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="enqueue"}', values: 0+10x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="claim"}', values: 0+10x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="complete"}', values: 0+10x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="quarantine"}', values: 0+1x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="takeover"}', values: 0+1x120}
      - {series: 'fencewatch_sweep_lag_seconds{job="shop"}', values: 5x120}
      - {series: 'fencewatch_seal_lag_seconds{job="shop"}', values: 60x120}
      - {series: 'fencewatch_outbox_age_seconds{job="shop"}', values: 0x120}
      - {series: 'fencewatch_notices_failing_seconds{job="shop",channel="billing"}', values: 0x120}
      - {series: 'fencewatch_retention_overdue_seconds{job="shop",kind="history"}', values: 0x120}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 115m}

  - name: a blip of a few minutes wakes nobody
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x20 _x4 1500+60x30}
      - {series: 'fencewatch_trouble{job="shop",kind="no_worker"}', values: 0x10 1x2 0x40}
      - {series: 'fencewatch_trouble{job="shop",kind="no_broker"}', values: 0x10 1x4 0x40}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="payout"}', values: 0x10 70x4 3x40}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="payout"}', values: 0x10 1200x4 0x40}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[50m])', eval_time: 50m}

  - name: no worker runs, and what follows from it has no alerts of its own
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0x60}
      - {series: 'fencewatch_trouble{job="shop",kind="no_worker"}', values: 1x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="refund"}', values: 0+60x60}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="refund",why="lease_over"}', values: 0+60x60}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 59m
        exp_samples:
          - {labels: 'ALERTS{alertname="FencewatchNoWorker",alertstate="firing",job="shop",severity="page"}', value: 1}

  - name: figures that nobody counts any more are as bad as none
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x10 600x50}
      - {series: 'fencewatch_trouble{job="shop",kind="no_worker"}', values: 0x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="FencewatchMetricsMissing"}', value: 1}

  - name: two hosts with the pages raise one alert, and one installation says nothing about another
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop",instance="a"}', values: 0+60x60}
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop",instance="b"}', values: 0+60x60}
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="test",instance="c"}', values: 0+60x60}
      - {series: 'fencewatch_trouble{job="test",instance="c",kind="no_worker"}', values: 1x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",instance="a",job_type="refund"}', values: 1800x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",instance="b",job_type="refund"}', values: 1810x60}
      - {series: 'fencewatch_queue_age_seconds{job="test",instance="c",job_type="refund"}', values: 1800x60}
    promql_expr_test:
      - expr: count by (alertname, job, job_type) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="FencewatchNoWorker",job="test"}', value: 1}
          - {labels: '{alertname="FencewatchWorkWaits",job="shop",job_type="refund"}', value: 1}

  - name: a job type that a person has put on hold waits without an alert
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="refund"}', values: 0+60x60}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="refund",why="lease_over"}', values: 0+60x60}
      - {series: 'fencewatch_held{job="shop",job_type="refund"}', values: 1x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 59m}

  - name: a long pause of the provider is a ticket, and its backlog wakes nobody; single short ones hide no late work
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="refund"}', values: 0+60x60}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="refund",why="lease_over"}', values: 0+60x60}
      - {series: 'fencewatch_paused_seconds{job="shop",job_type="refund"}', values: 0+60x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="payout"}', values: 0+60x60}
      - {series: 'fencewatch_paused_seconds{job="shop",job_type="payout"}', values: 2x60}
    promql_expr_test:
      - expr: count by (alertname, job_type) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="FencewatchLongPause",job_type="refund"}', value: 1}
          - {labels: '{alertname="FencewatchWorkWaits",job_type="payout"}', value: 1}

  - name: a worker that hangs wakes nobody because other workers lose their items now and then
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x60}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="refund",why="lease_over"}', values: 5x60}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="refund",why="no_progress"}', values: 7200x60}
      - {series: 'fencewatch_stalled_items{job="shop",job_type="refund",why="lease_over"}', values: 1x60}
      - {series: 'fencewatch_stalled_items{job="shop",job_type="refund",why="no_progress"}', values: 1x60}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - {labels: '{alertname="FencewatchNoProgress"}', value: 1}

  - name: an installation can have other limits for all job types, and again others for one of them
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x60}
      - {series: 'fencewatch:limit{alert="FencewatchManyUnknown"}', values: 100x60}
      - {series: 'fencewatch:limit{alert="FencewatchManyUnknown",job_type="payout"}', values: 2x60}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="payout"}', values: 3x60}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="refund"}', values: 30x60}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="text"}', values: 101x60}
    promql_expr_test:
      - expr: count by (alertname, job_type) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="FencewatchManyUnknown",job_type="payout"}', value: 1}
          - {labels: '{alertname="FencewatchManyUnknown",job_type="text"}', value: 1}

  - name: a job type can have limits of its own
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x60}
      - {series: 'fencewatch:limit{alert="FencewatchWorkWaits",job_type="report"}', values: 86400x60}
      - {series: 'fencewatch:limit{alert="FencewatchManyUnknown",job_type="payout"}', values: 2x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="report"}', values: 7200x60}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="refund"}', values: 7200x60}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="payout"}', values: 3x60}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="refund"}', values: 3x60}
    promql_expr_test:
      - expr: count by (alertname, job_type) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="FencewatchWorkWaits",job_type="refund"}', value: 1}
          - {labels: '{alertname="FencewatchManyUnknown",job_type="payout"}', value: 1}

  - name: payloads that workers quarantine count once, so that the share can reach the whole
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x60}
      - {series: 'fencewatch:limit{alert="FencewatchManyQuarantined"}', values: 0.6x60}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="enqueue"}', values: 0+10x60}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="quarantine"}', values: 0+10x60}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="enqueue"}', values: 0+10x60}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="quarantine"}', values: 0+5x60}
      - {series: 'fencewatch_events_total{job="shop",job_type="refund",verb="complete"}', values: 0+5x60}
    promql_expr_test:
      - expr: count by (alertname, job_type) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="FencewatchManyQuarantined",job_type="payout"}', value: 1}

  # Each alert, with what people read.
  - name: a suspension explains all that waits
    interval: 1m
    input_series:
      - {series: 'fencewatch_suspended{job="shop",why="went_back"}', values: 1x120}
      - {series: 'fencewatch_trouble{job="shop",kind="suspended"}', values: 1x120}
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0x120}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="payout"}', values: 90000x120}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="payout",why="lease_over"}', values: 90000x120}
      - {series: 'fencewatch_sweep_lag_seconds{job="shop"}', values: 90000x120}
      - {series: 'fencewatch_seal_lag_seconds{job="shop"}', values: 90000x120}
      - {series: 'fencewatch_publication_lag_seconds{job="shop"}', values: 90000x120}
      - {series: 'fencewatch_outbox_age_seconds{job="shop"}', values: 90000x120}
      - {series: 'fencewatch_retention_overdue_seconds{job="shop",kind="work"}', values: 90000x120}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 100m
        exp_samples: [{labels: '{alertname="FencewatchDatabaseRestored"}', value: 1}]

  - name: FencewatchMetricsMissing
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x30}
    alert_rule_test:
      - alertname: FencewatchMetricsMissing
        eval_time: 45m
        exp_alerts:
          - exp_labels: {job: shop, severity: page}
            exp_annotations:
              summary: Fencewatch's metrics are missing
              description: >-
                Prometheus gets no new metrics from the dashboard (shop). The last ones are from 00:30 UTC. While this
                lasts, no other alert can fire. First check the dashboard: curl https://fencewatch.example/health/
              runbook_url: https://fencewatch.example/runbooks/metrics-missing/

  - name: FencewatchDatabaseRestored
    interval: 1m
    input_series:
      - {series: 'fencewatch_suspended{job="other_database",why="other_database"}', values: 1x10}
      - {series: 'fencewatch_suspended{job="went_back",why="went_back"}', values: 1x10}
      - {series: 'fencewatch_suspended{job="by_hand",why="by_hand"}', values: 1x10}
      - {series: 'fencewatch_suspended{job="awaits_confirmation",why="awaits_confirmation"}', values: 1x10}
      - {series: 'fencewatch_suspended{job="test",why="went_back"}', values: 0x10}
    alert_rule_test:
      - alertname: FencewatchDatabaseRestored
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: other_database, why: other_database, severity: page}
            exp_annotations:
              summary: The database is suspended
              description: >-
                It is a copy, or was restored or upgraded. Fencewatch runs no work and changes no item.
                Enqueues are accepted and wait. The workers of an attached table are not stopped. Run fencewatch doctor,
                which names the next step.
              runbook_url: https://fencewatch.example/runbooks/database-restored/
          - exp_labels: {job: went_back, why: went_back, severity: page}
            exp_annotations:
              summary: The database is suspended
              description: >-
                It went back in time, as after a restore. Fencewatch runs no work and changes no item.
                Enqueues are accepted and wait. The workers of an attached table are not stopped. Run fencewatch doctor,
                which names the next step.
              runbook_url: https://fencewatch.example/runbooks/database-restored/
          - exp_labels: {job: by_hand, why: by_hand, severity: page}
            exp_annotations:
              summary: The database is suspended
              description: >-
                Somebody has suspended it. Fencewatch runs no work and changes no item.
                Enqueues are accepted and wait. The workers of an attached table are not stopped. Run fencewatch doctor,
                which names the next step.
              runbook_url: https://fencewatch.example/runbooks/database-restored/
          - exp_labels: {job: awaits_confirmation, why: awaits_confirmation, severity: page}
            exp_annotations:
              summary: The database is suspended
              description: >-
                Two users have to record that nothing was lost. Fencewatch runs no work and changes no item.
                Enqueues are accepted and wait. The workers of an attached table are not stopped. Run fencewatch doctor,
                which names the next step.
              runbook_url: https://fencewatch.example/runbooks/database-restored/

  - name: FencewatchNoWorker
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_trouble{job="shop",kind="no_worker"}', values: 1x120}
    alert_rule_test:
      - alertname: FencewatchNoWorker
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: shop, severity: page}
            exp_annotations:
              summary: No worker reports
              description: >-
                No worker has reported for more than 3 minutes. New work is accepted, and all of it waits.
              runbook_url: https://fencewatch.example/runbooks/no-worker/

  - name: FencewatchMoveBrokenOff
    interval: 1m
    input_series:
      - {series: 'fencewatch_trouble{job="shop",kind="half_moved"}', values: 1x10}
      - {series: 'fencewatch_trouble{job="test",kind="half_moved"}', values: 0x10}
    alert_rule_test:
      - alertname: FencewatchMoveBrokenOff
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: shop, severity: page}
            exp_annotations:
              summary: A tenant's move was interrupted
              description: >-
                Its work may be paused. Other tenants continue. Run fencewatch doctor, which names the next step.
              runbook_url: https://fencewatch.example/runbooks/move-broken-off/

  - name: FencewatchTableNotRead
    interval: 1m
    input_series:
      - {series: 'fencewatch_trouble{job="shop",kind="mirror_stale"}', values: 1x10}
      - {series: 'fencewatch_trouble{job="test",kind="first_scan"}', values: 1x10}
    alert_rule_test:
      - alertname: FencewatchTableNotRead
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: shop, kind: mirror_stale, severity: page}
            exp_annotations:
              summary: Fencewatch has lost touch with the attached table
              description: >-
                The dashboard shows it as it was, and misses work that has got stuck since. Run fencewatch doctor.
              runbook_url: https://fencewatch.example/runbooks/table-not-read/

  - name: FencewatchNothingWakesWorkers
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_trouble{job="shop",kind="no_broker"}', values: 1x120}
    alert_rule_test:
      - alertname: FencewatchNothingWakesWorkers
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: shop, kind: no_broker, severity: page}
            exp_annotations:
              summary: Nothing wakes the workers
              description: The broker does not answer, so queued work and retries wait.
              runbook_url: https://fencewatch.example/runbooks/nothing-wakes-workers/

  - name: FencewatchWorkWaits
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_queue_age_seconds{job="shop",job_type="payout"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchWorkWaits
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: page}
            exp_annotations:
              summary: Work of payout waits too long
              description: The oldest item of payout has been due for 30m 0s, and no worker has taken it.
              runbook_url: https://fencewatch.example/runbooks/work-waits/?type=payout

  - name: FencewatchWorkStalled
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="payout",why="lease_over"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchWorkStalled
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: page}
            exp_annotations:
              summary: Claimed work of payout is stalled
              description: >-
                The worker of an item of payout lost its lease 30m 0s ago, and no other worker has taken the item over.
              runbook_url: https://fencewatch.example/runbooks/work-stalled/?type=payout

  - name: FencewatchKeepsFailing
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_retrying_items{job="shop",job_type="webhook",failure="lasting"}', values: 40x120}
      - {series: 'fencewatch_retrying_items{job="shop",job_type="email",failure="brief"}', values: 9x120}
    alert_rule_test:
      - alertname: FencewatchKeepsFailing
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: shop, job_type: webhook, severity: ticket}
            exp_annotations:
              summary: Jobs of webhook keep failing
              description: 40 jobs of webhook have failed three times, or have been retrying for a quarter of an hour.
              runbook_url: https://fencewatch.example/runbooks/keeps-failing/?type=webhook

  - name: FencewatchLongPause
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_paused_seconds{job="shop",job_type="payout"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchLongPause
        eval_time: 40m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: ticket}
            exp_annotations:
              summary: The provider of payout keeps asking for a pause
              description: >-
                For 40m 0s, the provider has slowed or stopped the work of payout. The items wait, and lose no attempt.
                More workers do not help.
              runbook_url: https://fencewatch.example/runbooks/long-pause/?type=payout

  - name: FencewatchNoProgress
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_stalled_age_seconds{job="shop",job_type="payout",why="no_progress"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchNoProgress
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: ticket}
            exp_annotations:
              summary: A worker holds work of payout without making progress
              description: >-
                A worker has kept its lease on an item of payout for 30m 0s without progress. No other worker can take
                the item.
              runbook_url: https://fencewatch.example/runbooks/no-progress/?type=payout

  - name: FencewatchManyUnknown
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_unknown_items{job="shop",job_type="payout"}', values: 70x120}
    alert_rule_test:
      - alertname: FencewatchManyUnknown
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: page}
            exp_annotations:
              summary: Nobody knows how 70 items of payout ended
              description: >-
                70 items of payout are unknown. So many at once usually mean that the other system is down, or was.
                Nothing runs twice in the meantime.
              runbook_url: https://fencewatch.example/runbooks/many-unknown/?type=payout

  - name: FencewatchUnknownTooLong
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_unknown_age_seconds{job="shop",job_type="payout"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchUnknownTooLong
        eval_time: 90m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: ticket}
            exp_annotations:
              summary: An item of payout needs a decision
              description: For 1h 30m 0s, nobody has found out whether an item of payout took effect.
              runbook_url: https://fencewatch.example/runbooks/unknown-too-long/?type=payout

  - name: FencewatchManyQuarantined
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="quarantine"}', values: 0+4x120}
      - {series: 'fencewatch_quarantined_items{job="shop",job_type="refund"}', values: 11x120}
      - {series: 'fencewatch_quarantined_items{job="mirror",job_type="refund"}', values: 11x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="enqueue"}', values: 0+10x120}
    alert_rule_test:
      - alertname: FencewatchManyQuarantined
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: ticket}
            exp_annotations:
              summary: Many payloads of payout are invalid
              description: >-
                60 items of payout were quarantined within 15 minutes. A producer probably sends a new payload format
                since its last release.
              runbook_url: https://fencewatch.example/runbooks/many-quarantined/?type=payout
          - exp_labels: {job: mirror, job_type: refund, severity: ticket, table: attached}
            exp_annotations:
              summary: Many payloads of refund are invalid
              description: >-
                11 items of refund are quarantined. A producer probably sends a new payload format since its last
                release.
              runbook_url: https://fencewatch.example/runbooks/many-quarantined/?type=refund

  - name: FencewatchManyTakeovers
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="takeover"}', values: 0+2x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="claim"}', values: 0+10x120}
    alert_rule_test:
      - alertname: FencewatchManyTakeovers
        eval_time: 60m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: ticket}
            exp_annotations:
              summary: Workers often lose their leases on payout
              description: >-
                Within 30 minutes, 60 items of payout went to another worker, because the first worker's lease expired.
                Workers die, or the work takes longer than its lease.
              runbook_url: https://fencewatch.example/runbooks/many-takeovers/?type=payout

  - name: FencewatchHappenedTwice
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_double_effects{job="shop",job_type="payout"}', values: 0x9 1x20 0x90}
    alert_rule_test:
      - alertname: FencewatchHappenedTwice
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: page}
            exp_annotations:
              summary: Work of payout happened twice
              description: >-
                Open double effects of payout: 1. The overview names the items and their owner, who must undo the extra
                effect and close each.
              runbook_url: https://fencewatch.example/runbooks/happened-twice/?type=payout

  - name: FencewatchRowAlarms
    interval: 1m
    input_series:
      - {series: 'fencewatch_row_alarms{job="shop",kind="vanished"}', values: 3x10}
      - {series: 'fencewatch_row_alarms{job="shop",kind="contradicted"}', values: 0x10}
    alert_rule_test:
      - alertname: FencewatchRowAlarms
        eval_time: 8m
        exp_alerts:
          - exp_labels: {job: shop, kind: vanished, severity: ticket}
            exp_annotations:
              summary: Rows ran again, vanished or were written after a decision
              description: >-
                Open alarms of the kind vanished: 3. Check whether the work happened, and acknowledge them on the
                dashboard.
              runbook_url: https://fencewatch.example/runbooks/row-alarms/

  - name: FencewatchLateWrites
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="late_outcome"}', values: 0+1x120}
      - {series: 'fencewatch_events_total{job="shop",job_type="payout",verb="claim"}', values: 0+10x120}
    alert_rule_test:
      - alertname: FencewatchLateWrites
        eval_time: 90m
        exp_alerts:
          - exp_labels: {job: shop, job_type: payout, severity: ticket}
            exp_annotations:
              summary: Workers of payout finish after losing their claim
              description: >-
                60 results of payout came too late within an hour, and ended no item. Check the other system: it
                may have acted for both workers.
              runbook_url: https://fencewatch.example/runbooks/late-writes/?type=payout

  - name: FencewatchSweepLate
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_sweep_lag_seconds{job="shop"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchSweepLate
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: shop, severity: ticket}
            exp_annotations:
              summary: The sweep is not running
              description: >-
                An item whose worker is gone has waited for 30m 0s for the sweep, which workers and the keeper run.
              runbook_url: https://fencewatch.example/runbooks/sweep-late/

  - name: FencewatchAuditLogLate
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_seal_lag_seconds{job="shop"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchAuditLogLate
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: shop, severity: ticket}
            exp_annotations:
              summary: The audit log is not sealed and published
              description: >-
                For 30m 0s, entries of the audit log have no published seal. Work goes on, but tampering with these
                entries would go undetected.
              runbook_url: https://fencewatch.example/runbooks/audit-log-late/

  - name: FencewatchOutcomesNotSent
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_outbox_age_seconds{job="shop"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchOutcomesNotSent
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: shop, severity: page}
            exp_annotations:
              summary: Outcome messages are not sent
              description: >-
                The outcome of an item has waited for 30m 0s to be sent. Work goes on, and no outcome is lost.
              runbook_url: https://fencewatch.example/runbooks/outcomes-not-sent/

  - name: FencewatchNoticesFail
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_notices_failing_seconds{job="shop",channel="billing"}', values: 0+60x120}
    alert_rule_test:
      - alertname: FencewatchNoticesFail
        eval_time: 60m
        exp_alerts:
          - exp_labels: {channel: billing, job: shop, severity: ticket}
            exp_annotations:
              summary: Notifications to billing do not arrive
              description: >-
                For 1h 0m 0s, no notification has reached billing. Its recipients are not told that work waits for them.
              runbook_url: https://fencewatch.example/runbooks/notices-fail/

  - name: FencewatchRetentionOverdue
    interval: 1m
    input_series:
      - {series: 'fencewatch_counted_until_timestamp_seconds{job="shop"}', values: 0+60x120}
      - {series: 'fencewatch_retention_overdue_seconds{job="shop",kind="history"}', values: 90000x120}
    alert_rule_test:
      - alertname: FencewatchRetentionOverdue
        eval_time: 100m
        exp_alerts:
          - exp_labels: {job: shop, kind: history, severity: ticket}
            exp_annotations:
              summary: Data is kept for too long
              description: Data of the kind history should have been deleted 1d 1h 0m 0s ago.
              runbook_url: https://fencewatch.example/runbooks/retention-overdue/
