"""Prints the lines that need no database. It is a process of its own, since WSGI and Celery modules change theirs."""

import django

django.setup()

from tests.docs.surface import commands, imports, services  # noqa: E402
from tests.docs.surface.comparison import SNAPSHOT  # noqa: E402

released = SNAPSHOT.read_text().splitlines()
print(*commands.lines(), *services.lines(), *imports.lines(released), sep="\n")
