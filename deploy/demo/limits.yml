# Alert thresholds for a Prometheus that monitors the demo, where workers die constantly and nobody resolves unknown
# texts. With these thresholds, no alert fires until `make outage`.
groups:
  - name: limits of the demo
    rules:
      - {record: fencewatch:limit, expr: 0.9, labels: {alert: FencewatchManyTakeovers}}
      - {record: fencewatch:limit, expr: 0.9, labels: {alert: FencewatchManyQuarantined}}
      - {record: fencewatch:limit, expr: 1000, labels: {alert: FencewatchLateWrites}}
      - {record: fencewatch:limit, expr: 1000, labels: {alert: FencewatchManyUnknown, job_type: sms.notify}}
      - {record: fencewatch:limit, expr: 1e9, labels: {alert: FencewatchUnknownTooLong}}
      - {record: fencewatch:limit, expr: 1e9, labels: {alert: FencewatchWorkWaits, job_type: unregistered}}
