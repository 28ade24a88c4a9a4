"""A module of job types with format 1's imports. Its handler reports the roles whose addresses it can read."""

import os

from tests.factories.jobs import define
from workitems.jobs import Target, Work  # noqa: TID251 - as format 1 had it


def roles(work: Work) -> str:
    return ":".join(sorted({name.split("_")[-3] for name in os.environ if name.endswith("_DATABASE_URL")}))


define(Target.A, roles, batch=10)
