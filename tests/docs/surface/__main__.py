"""Prints the lines that need no database. It is a process of its own, since WSGI and Celery modules change theirs."""

import django

django.setup()

from fencewatch.dashboard.api import openapi, urls  # noqa: E402, F401  # importing the routes adds the endpoints
from tests.docs.surface import commands, http_api, imports, services  # noqa: E402
from tests.docs.surface.comparison import SNAPSHOT  # noqa: E402

released = SNAPSHOT.read_text().splitlines()
print(*commands.lines(), *services.lines(), *http_api.lines(openapi.document()), *imports.lines(released), sep="\n")
