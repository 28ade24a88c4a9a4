"""Replaces the warm Python of `start_process` by a new one, which reads PYTHONPATH and has imported nothing."""

import os
import sys

os.execv(sys.executable, [sys.executable, *sys.argv[1:]])  # noqa: S606 - this Python
