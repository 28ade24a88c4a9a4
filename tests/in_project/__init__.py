"""Jobs in a real Django project, run by real workers (see tests/fixtures/host.py)."""
