"""Decides which exported URLs and keys of Fencewatch's own database apply to a start of `fencewatch attach`."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field

from fencewatch.dashboard.embedded import LASTING_DATABASE
from fencewatch.dashboard.embedded.serving import Say
from fencewatch.workitems.conf import environment
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, setup_checks, urls
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.setup.setup_steps import ATTACHED

_SECRETS = (*database_setup.VARIABLES.values(), "FENCEWATCH_SECRET_KEY", "FENCEWATCH_CONTEXT_KEY")
_OF_OTHERS = ("OTHER_DATABASES", "REPLICAS", "PROJECT", "PEOPLE_TABLE", "PEOPLE_COLUMNS")


@dataclass(frozen=True)
class Exported:
    """The variables that override fencewatch.env. With `replaces_file` they are all, and no file is written."""

    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    replaces_file: bool = False


def take(known: Mapping[str, str], *, say: Say) -> Exported:
    """Return what applies beside `known`, the content of fencewatch.env, and unset the rest. Raises FencewatchError."""
    setup_checks.require_valid(known)
    exported = {name: value for name in _SECRETS if (value := environment.text(name))}
    if _is_on_server(known):
        return Exported(exported)
    if _is_on_server(exported) and (attached := environment.text(ATTACHED)):
        if missing := [name for name in _SECRETS if name not in exported]:
            raise FencewatchError(
                f"the environment names a database for Fencewatch's own data, but lacks {', '.join(missing)}."
            )
        return Exported(exported | {ATTACHED: attached}, replaces_file=True)
    if _is_on_server(exported):
        say(
            f"The exported URLs of Fencewatch's own database are ignored: without {ATTACHED}, they count as another"
            " installation's. Unset them before you run other commands here."
        )
    for name in (*_SECRETS, *(f"FENCEWATCH_{other}" for other in _OF_OTHERS)):
        os.environ.pop(name, None)
    return Exported()


def _is_on_server(variables: Mapping[str, str]) -> bool:
    own = [variables[name] for name in database_setup.VARIABLES.values() if name in variables]
    return bool(own) and not urls.names(variables.get(OWNER, own[0]), LASTING_DATABASE)
