"""Start-up validation of what the optional periodic tasks need: their files, and packages that a project may lack."""

from importlib import import_module
from pathlib import Path

from fencewatch.workitems.conf import options
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.audit.tasks import check_publishing
from fencewatch.workitems.features.messages import configuration


def bad_files() -> list[str]:
    """Return one error message for each configured TOML file, of notification channels or queues, that is invalid."""
    return [why for why in (_bad_notices(), _bad_messages()) if why]


def obstacle(setting: str | None) -> str:
    """Return why this process cannot run the periodic task that `setting` enables. Return "" if it can, or need not."""
    try:
        match setting:
            case "AUDIT_PUBLISH" if options.AUDIT_PUBLISH:
                check_publishing()
            case "NOTICES":
                return _bad_notices()
            case "MESSAGES":
                return _bad_messages(loads_clients=True)
    except ModuleNotFoundError as error:
        return f"the package {str(error.name).partition('.')[0]} is missing. The extra `web` has it."
    except FencewatchError as error:
        return str(error)
    return ""


def _bad_notices() -> str:
    if options.NOTICES:
        from fencewatch.workitems.features.alerting.notifications import channels  # slow: it imports apprise

        try:
            channels.read(Path(options.NOTICES))
        except channels.BadNotices as error:
            return str(error)
    return ""


def _bad_messages(*, loads_clients: bool = False) -> str:
    if options.MESSAGES:
        try:
            outcomes = configuration.read(Path(options.MESSAGES)).outcomes
        except configuration.BadConfiguration as error:
            return str(error)
        if outcomes is not None and loads_clients:
            import_module("fencewatch.workitems.features.messages.relay")
    return ""
