"""The gunicorn settings that gunicorn_pages.py and gunicorn_intake.py share.

X-Forwarded-Proto (the scheme) and X-Forwarded-For (the client's IP address at sign-in) are trusted only from the peers
in FENCEWATCH_PROXY_ADDRESSES. Other forwarded headers reach the application from any peer, so bind to loopback or to a
socket that only the proxy can reach, and let the proxy overwrite them.
"""

from fencewatch.dashboard import settings
from fencewatch.workitems.conf import environment

workers = settings.WEB_PROCESSES
threads = settings.WEB_THREADS
forwarded_allow_ips = environment.text("FENCEWATCH_PROXY_ADDRESSES", default="127.0.0.1,::1")
worker_connections = 500
timeout = 30
keepalive = 5
limit_request_line = 4094
limit_request_fields = 64
forwarder_headers = ""  # the path prefix comes from FENCEWATCH_SCRIPT_NAME, never from a header
control_socket_disable = True  # gunicorn would create one in the home directory
accesslog = None  # the application logs requests, without raw identifiers
_own = {"level": "INFO", "handlers": ["stderr"], "propagate": False}
logconfig_dict = settings.LOGGING | {"loggers": settings.LOGGING["loggers"] | {"gunicorn.error": _own}}
