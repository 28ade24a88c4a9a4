"""Gunicorn's command line, but a single worker runs in this process. Its master would take a third as much memory again.

Start it under the supervisor, which restarts it as the master would. This is the only module that starts a worker by
gunicorn's undocumented calls.
"""

import os
import signal

from gunicorn import sock, systemd
from gunicorn.app.wsgiapp import WSGIApplication

EXIT_SECONDS = 3  # after the graceful timeout, for threads whose requests still hang


def main() -> None:
    """Serve until SIGTERM, or until the parent process has ended."""
    application = WSGIApplication()
    config = application.cfg
    if config.workers > 1:
        application.run()
        return
    log = config.logger_class(config)
    config.on_starting(None)
    listeners = sock.create_sockets(config, log)
    systemd.sd_notify("READY=1", log)
    worker = config.worker_class(1, os.getppid(), listeners, application, config.timeout / 2, config, log)
    worker.pid = os.getpid()
    # SIGPROF ends a process whose event loop gets no turn. It counts processor time, so a laptop's sleep does no harm.
    worker.notify = lambda: signal.setitimer(signal.ITIMER_PROF, config.timeout)
    try:
        worker.init_process()
    finally:
        signal.alarm(EXIT_SECONDS)


if __name__ == "__main__":
    main()
