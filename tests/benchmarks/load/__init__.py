"""A steady load of jobs on an installation with the dashboard, for `make bench-pages` and `make sizing`. Read queue.py first."""
