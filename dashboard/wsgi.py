"""The dashboard's WSGI application. `fencewatch web` serves it with the configuration in gunicorn_pages.py."""

import os

from django.core.wsgi import get_wsgi_application

from fencewatch.dashboard.processes.only_utf8 import only_utf8
from fencewatch.workitems.conf import environment
from fencewatch.workitems.telemetry import export as trace_export

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
environment.required("FENCEWATCH_WEB_DATABASE_URL", because="the dashboard reads the work table under that role")

trace_export.start("web")
application = only_utf8(
    get_wsgi_application(), text="Nothing was done. Send the form in UTF-8.\n", content_type="text/plain; charset=utf-8"
)
