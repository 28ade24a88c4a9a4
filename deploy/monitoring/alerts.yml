# Alert rules for Prometheus. `fencewatch monitoring alerts` prints them with links to your own installation.
#
# severity: page wakes somebody, ticket can wait until the morning.
# job: the name of the scrape job. If Prometheus watches several installations, each has alerts of its own.
# fencewatch:limit: other limits, for single job types or for all. See docs/runbooks/README.md "Other limits".
# An alert that another one explains stays silent: without workers, for example, all work waits.
groups:
  - name: fencewatch
    rules:
      - alert: FencewatchMetricsMissing
        # The metrics existed within the last day but are gone, or neither keepers nor workers advance them.
        expr: |
          max by (job) (max_over_time(fencewatch_counted_until_timestamp_seconds[1d]))
            unless (time() - max by (job) (fencewatch_counted_until_timestamp_seconds) < 300)
            unless on (job) max by (job) (fencewatch_trouble{kind=~"no_worker|no_broker|no_beat|suspended"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Fencewatch's metrics are missing
          description: >-
            Prometheus gets no new metrics from the dashboard ({{ $labels.job }}). The last ones are from {{ with $value
            | toTime }}{{ .Format "15:04" }}{{ end }} UTC. While this lasts, no other alert can fire. First check the
            dashboard: curl https://fencewatch.example/health/
          runbook_url: https://fencewatch.example/runbooks/metrics-missing/

      - alert: FencewatchDatabaseRestored
        expr: max by (job, why) (fencewatch_suspended) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: The database is suspended
          description: >-
            {{ if eq $labels.why "other_database" }}It is a copy, or was restored or upgraded{{ else if eq $labels.why
            "by_hand" }}Somebody has suspended it{{ else if eq $labels.why "awaits_confirmation" }}Two users have to
            record that nothing was lost{{ else if eq $labels.why "table_restored" }}The attached table was restored, or
            has failed over{{ else }}It went back in time, as after a restore{{ end }}. Fencewatch runs no work and
            changes no item. Enqueues are accepted and wait. The workers of an attached table are not stopped. Run
            fencewatch doctor, which names the next step.
          runbook_url: https://fencewatch.example/runbooks/database-restored/

      - alert: FencewatchNoWorker
        expr: max by (job) (fencewatch_trouble{kind="no_worker"}) > 0
        for: 3m
        labels: {severity: page}
        annotations:
          summary: No worker reports
          description: No worker has reported for more than 3 minutes. New work is accepted, and all of it waits.
          runbook_url: https://fencewatch.example/runbooks/no-worker/

      - alert: FencewatchMoveBrokenOff
        expr: max by (job) (fencewatch_trouble{kind="half_moved"}) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: A tenant's move was interrupted
          description: Its work may be paused. Other tenants continue. Run fencewatch doctor, which names the next step.
          runbook_url: https://fencewatch.example/runbooks/move-broken-off/

      - alert: FencewatchTableNotRead
        expr: max by (job, kind) (fencewatch_trouble{kind=~"table_unreadable|mirror_stale|change_unconfirmed|cannot_act"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Fencewatch has lost touch with the attached table
          description: >-
            {{ if eq $labels.kind "change_unconfirmed" }}A change was sent to it, and may have been applied{{ else if
            eq $labels.kind "cannot_act" }}It is still read, but actions on it fail{{ else }}The
            dashboard shows it as it was, and misses work that has got stuck since{{ end }}. Run fencewatch doctor.
          runbook_url: https://fencewatch.example/runbooks/table-not-read/

      - alert: FencewatchNothingWakesWorkers
        expr: max by (job, kind) (fencewatch_trouble{kind=~"no_broker|no_beat"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Nothing wakes the workers
          description: >-
            {{ if eq $labels.kind "no_broker" }}The broker does not answer{{ else }}Celery beat does not run{{ end }},
            so queued work and retries wait.
          runbook_url: https://fencewatch.example/runbooks/nothing-wakes-workers/

      - alert: FencewatchWorkWaits
        expr: |
          max by (job, job_type) (fencewatch_queue_age_seconds)
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchWorkWaits"})
               or max by (job_type) (fencewatch_queue_age_seconds) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchWorkWaits", job_type=""}) or vector(900)))
            unless on (job, job_type) max by (job, job_type) (fencewatch_held) > 0
            unless on (job, job_type) max by (job, job_type) (fencewatch_paused_seconds) > 60
            unless on (job) max by (job) (fencewatch_trouble{kind=~"no_worker|no_broker|no_beat|suspended"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Work of {{ $labels.job_type }} waits too long
          description: >-
            The oldest item of {{ $labels.job_type }} has been due for {{ $value | humanizeDuration }}, and no worker
            has taken it.
          runbook_url: https://fencewatch.example/runbooks/work-waits/?type={{ $labels.job_type }}

      - alert: FencewatchWorkStalled
        expr: |
          max by (job, job_type) (fencewatch_stalled_age_seconds{why="lease_over"})
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchWorkStalled"})
               or max by (job_type) (fencewatch_stalled_age_seconds) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchWorkStalled", job_type=""}) or vector(600)))
            unless on (job, job_type) max by (job, job_type) (fencewatch_held) > 0
            unless on (job, job_type) max by (job, job_type) (fencewatch_paused_seconds) > 60
            unless on (job) max by (job) (fencewatch_trouble{kind=~"no_worker|no_broker|no_beat|suspended"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Claimed work of {{ $labels.job_type }} is stalled
          description: >-
            The worker of an item of {{ $labels.job_type }} lost its lease {{ $value | humanizeDuration }} ago, and no
            other worker has taken the item over.
          runbook_url: https://fencewatch.example/runbooks/work-stalled/?type={{ $labels.job_type }}

      - alert: FencewatchKeepsFailing
        expr: max by (job, job_type) (fencewatch_retrying_items{failure="lasting"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Jobs of {{ $labels.job_type }} keep failing
          description: >-
            {{ $value }} jobs of {{ $labels.job_type }} have failed three times, or have been retrying for a quarter of
            an hour.
          runbook_url: https://fencewatch.example/runbooks/keeps-failing/?type={{ $labels.job_type }}

      - alert: FencewatchLongPause
        expr: |
          max by (job, job_type) (fencewatch_paused_seconds)
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchLongPause"})
               or max by (job_type) (fencewatch_paused_seconds) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchLongPause", job_type=""}) or vector(1800)))
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The provider of {{ $labels.job_type }} keeps asking for a pause
          description: >-
            For {{ $value | humanizeDuration }}, the provider has slowed or stopped the work of {{ $labels.job_type }}.
            The items wait, and lose no attempt. More workers do not help.
          runbook_url: https://fencewatch.example/runbooks/long-pause/?type={{ $labels.job_type }}

      - alert: FencewatchNoProgress
        expr: |
          max by (job, job_type) (fencewatch_stalled_age_seconds{why="no_progress"})
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchNoProgress"})
               or max by (job_type) (fencewatch_stalled_age_seconds) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchNoProgress", job_type=""}) or vector(600)))
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: A worker holds work of {{ $labels.job_type }} without making progress
          description: >-
            A worker has kept its lease on an item of {{ $labels.job_type }} for {{ $value | humanizeDuration }}
            without progress. No other worker can take the item.
          runbook_url: https://fencewatch.example/runbooks/no-progress/?type={{ $labels.job_type }}

      - alert: FencewatchManyUnknown
        expr: |
          max by (job, job_type) (fencewatch_unknown_items)
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchManyUnknown"})
               or max by (job_type) (fencewatch_unknown_items) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchManyUnknown", job_type=""}) or vector(20)))
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Nobody knows how {{ $value | humanize }} items of {{ $labels.job_type }} ended
          description: >-
            {{ $value | humanize }} items of {{ $labels.job_type }} are unknown. So many at once usually mean that the
            other system is down, or was. Nothing runs twice in the meantime.
          runbook_url: https://fencewatch.example/runbooks/many-unknown/?type={{ $labels.job_type }}

      - alert: FencewatchUnknownTooLong
        expr: |
          max by (job, job_type) (fencewatch_unknown_age_seconds)
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchUnknownTooLong"})
               or max by (job_type) (fencewatch_unknown_age_seconds) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchUnknownTooLong", job_type=""}) or vector(3600)))
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: An item of {{ $labels.job_type }} needs a decision
          description: >-
            For {{ $value | humanizeDuration }}, nobody has found out whether an item of {{ $labels.job_type }} took
            effect.
          runbook_url: https://fencewatch.example/runbooks/unknown-too-long/?type={{ $labels.job_type }}

      - alert: FencewatchManyQuarantined
        # A tenth of the finished items, and more than ten, so that a single bad payload raises no alert.
        # An attached table has no counters. There, the items that wait count, and only a whole number is a limit.
        expr: |
          max by (job, job_type) (increase(fencewatch_events_total{verb="quarantine"}[15m])) > 10
            and on (job, job_type)
              max by (job, job_type) (increase(fencewatch_events_total{verb="quarantine"}[15m]))
                / sum by (job, job_type) (
                    max by (job, job_type, verb) (
                      increase(fencewatch_events_total{verb=~"complete|fail|park|sweep|quarantine|webhook"}[15m])))
                > on (job_type) group_left ()
                  (max by (job_type) (fencewatch:limit{alert="FencewatchManyQuarantined"})
                   or max by (job_type) (fencewatch_events_total) * 0
                      + scalar(max(fencewatch:limit{alert="FencewatchManyQuarantined", job_type=""}) or vector(0.1)))
          or label_replace(
            max by (job, job_type) (fencewatch_quarantined_items)
              > on (job_type) group_left ()
                (max by (job_type) (fencewatch:limit{alert="FencewatchManyQuarantined"} == floor(fencewatch:limit))
                 or max by (job_type) (fencewatch_quarantined_items) * 0
                    + scalar(
                        max(fencewatch:limit{alert="FencewatchManyQuarantined", job_type=""} == floor(fencewatch:limit))
                        or vector(10)))
              unless on (job) fencewatch_events_total,
            "table", "attached", "", "")
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Many payloads of {{ $labels.job_type }} are invalid
          description: >-
            {{ $value | printf "%.0f" }} items of {{ $labels.job_type }} {{ if $labels.table }}are quarantined{{ else
            }}were quarantined within 15 minutes{{ end }}. A producer probably sends a new payload format since its last
            release.
          runbook_url: https://fencewatch.example/runbooks/many-quarantined/?type={{ $labels.job_type }}

      - alert: FencewatchManyTakeovers
        expr: |
          max by (job, job_type) (increase(fencewatch_events_total{verb="takeover"}[30m])) > 10
            and on (job, job_type)
              max by (job, job_type) (increase(fencewatch_events_total{verb="takeover"}[30m]))
                / sum by (job, job_type) (
                    max by (job, job_type, verb) (increase(fencewatch_events_total{verb=~"claim|takeover"}[30m])))
                > on (job_type) group_left ()
                  (max by (job_type) (fencewatch:limit{alert="FencewatchManyTakeovers"})
                   or max by (job_type) (fencewatch_events_total) * 0
                      + scalar(max(fencewatch:limit{alert="FencewatchManyTakeovers", job_type=""}) or vector(0.1)))
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Workers often lose their leases on {{ $labels.job_type }}
          description: >-
            Within 30 minutes, {{ $value | printf "%.0f" }} items of {{ $labels.job_type }} went to another worker,
            because the first worker's lease expired. Workers die, or the work takes longer than its lease.
          runbook_url: https://fencewatch.example/runbooks/many-takeovers/?type={{ $labels.job_type }}

      - alert: FencewatchHappenedTwice
        expr: max by (job, job_type) (fencewatch_double_effects) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: Work of {{ $labels.job_type }} happened twice
          description: >-
            Open double effects of {{ $labels.job_type }}: {{ $value | printf "%.0f" }}. The overview names the items
            and their owner, who must undo the extra effect and close each.
          runbook_url: https://fencewatch.example/runbooks/happened-twice/?type={{ $labels.job_type }}

      - alert: FencewatchRowAlarms
        expr: max by (job, kind) (fencewatch_row_alarms) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Rows ran again, vanished or were written after a decision
          description: >-
            Open alarms of the kind {{ $labels.kind }}: {{ $value | printf "%.0f" }}. Check whether the work happened,
            and acknowledge them on the dashboard.
          runbook_url: https://fencewatch.example/runbooks/row-alarms/

      - alert: FencewatchLateWrites
        expr: |
          sum by (job, job_type) (
              max by (job, job_type, verb) (increase(fencewatch_events_total{verb=~"late_outcome|rejected"}[1h])))
            > on (job_type) group_left ()
              (max by (job_type) (fencewatch:limit{alert="FencewatchLateWrites"})
               or max by (job_type) (fencewatch_events_total) * 0
                  + scalar(max(fencewatch:limit{alert="FencewatchLateWrites", job_type=""}) or vector(10)))
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: Workers of {{ $labels.job_type }} finish after losing their claim
          description: >-
            {{ $value | printf "%.0f" }} results of {{ $labels.job_type }} came too late within an hour, and ended
            no item. Check the other system: it may have acted for both workers.
          runbook_url: https://fencewatch.example/runbooks/late-writes/?type={{ $labels.job_type }}

      - alert: FencewatchSweepLate
        expr: |
          max by (job) (fencewatch_sweep_lag_seconds) > 600
            unless on (job) max by (job) (fencewatch_suspended) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The sweep is not running
          description: >-
            An item whose worker is gone has waited for {{ $value | humanizeDuration }} for the sweep, which workers
            and the keeper run.
          runbook_url: https://fencewatch.example/runbooks/sweep-late/

      - alert: FencewatchAuditLogLate
        expr: |
          (max by (job) (fencewatch_seal_lag_seconds) > 900
            or max by (job) (fencewatch_publication_lag_seconds) > 3600)
            unless on (job) max by (job) (fencewatch_suspended) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: The audit log is not sealed and published
          description: >-
            For {{ $value | humanizeDuration }}, entries of the audit log have no published seal. Work goes on, but
            tampering with these entries would go undetected.
          runbook_url: https://fencewatch.example/runbooks/audit-log-late/

      - alert: FencewatchOutcomesNotSent
        expr: |
          max by (job) (fencewatch_outbox_age_seconds) > 900
            unless on (job) max by (job) (fencewatch_suspended) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: Outcome messages are not sent
          description: >-
            The outcome of an item has waited for {{ $value | humanizeDuration }} to be sent. Work goes on, and no
            outcome is lost.
          runbook_url: https://fencewatch.example/runbooks/outcomes-not-sent/

      - alert: FencewatchNoticesFail
        expr: max by (job, channel) (fencewatch_notices_failing_seconds) > 1800
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: Notifications to {{ $labels.channel }} do not arrive
          description: >-
            For {{ $value | humanizeDuration }}, no notification has reached {{ $labels.channel }}. Its recipients are
            not told that work waits for them.
          runbook_url: https://fencewatch.example/runbooks/notices-fail/

      - alert: FencewatchRetentionOverdue
        expr: |
          max by (job, kind) (fencewatch_retention_overdue_seconds) > 86400
            unless on (job) max by (job) (fencewatch_suspended) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: Data is kept for too long
          description: >-
            Data of the kind {{ $labels.kind }} should have been deleted {{ $value | humanizeDuration }} ago.
          runbook_url: https://fencewatch.example/runbooks/retention-overdue/
