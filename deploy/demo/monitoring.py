"""Prometheus configuration for monitoring the demo. Run `prometheus --config.file=.demo/prometheus.yml`."""

from pathlib import Path
from urllib.parse import urlsplit

from fencewatch.demo.keys import write_private
from fencewatch.workitems.features.alerting.monitoring import monitoring_file

CONFIG = """\
# Watches the demo. The demo writes this file at each start.
global: {{scrape_interval: 5s, evaluation_interval: 5s}}
rule_files:
  - {alerts}
  - {limits}
scrape_configs:
  - job_name: fencewatch
    authorization: {{credentials_file: {token}}}
    static_configs: [{{targets: ["{target}"]}}]
"""


def write_monitoring(*, folder: Path, url: str, token: str) -> None:
    """Write the alert rules, with links to the demo's dashboard, and a Prometheus configuration that loads them."""
    alerts, limits, token_file = folder / "alerts.yml", Path(__file__).with_name("limits.yml"), folder / "metrics-token"
    alerts.write_text(monitoring_file("alerts", site=f"{url}/"))
    write_private(token_file, token)
    config = CONFIG.format(alerts=alerts, limits=limits, token=token_file, target=urlsplit(url).netloc)
    (folder / "prometheus.yml").write_text(config)
