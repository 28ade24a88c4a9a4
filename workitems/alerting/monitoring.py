"""The files for Prometheus and Grafana. Their links lead to the pages of one installation."""

from pathlib import Path

from fencewatch import version

EXAMPLE = "https://fencewatch.example/"
FILES = {"alerts": "alerts.yml", "dashboard": "dashboard.json"}


def monitoring_file(what: str, *, site: str) -> str:
    """The alert rules or the dashboard. `site`: the address of the pages, with a slash at its end."""
    folder = Path(version.__file__).with_name("monitoring")
    return (folder / FILES[what]).read_text("utf-8").replace(EXAMPLE, site)
