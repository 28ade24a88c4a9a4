"""The bundled Prometheus alert rules and Grafana dashboard, with links adjusted to this installation."""

from pathlib import Path

from fencewatch import version

EXAMPLE = "https://fencewatch.example/"
FILES = {"alerts": "alerts.yml", "dashboard": "dashboard.json"}


def monitoring_file(what: str, *, site: str) -> str:
    """Return the alert rules or the Grafana dashboard, with links to `site`, a base URL with a trailing slash."""
    folder = Path(version.__file__).with_name("monitoring")
    return (folder / FILES[what]).read_text("utf-8").replace(EXAMPLE, site)
