"""The HTTP intake's WSGI application. Run `gunicorn --config python:fencewatch.dashboard.gunicorn_intake`."""

import json
import os

from django.core.wsgi import get_wsgi_application

from fencewatch.dashboard.processes.only_utf8 import only_utf8

os.environ["DJANGO_SETTINGS_MODULE"] = "fencewatch.dashboard.intake_settings"

_REFUSAL = {"outcome": "refused", "reason": "content_type", "detail": "The body has to be application/json, in UTF-8."}

application = only_utf8(get_wsgi_application(), text=json.dumps(_REFUSAL), content_type="application/json")
