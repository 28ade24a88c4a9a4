#!/usr/bin/env python3
"""The first release's path to the audit log checker, workitems/audit/check_audit.py. Both run with any Python 3."""

import runpy
import sys
from pathlib import Path

CHECKER = Path(__file__).resolve().parents[1] / "workitems/audit/check_audit.py"

print("deploy/check_audit.py is an old spelling. Use workitems/audit/check_audit.py.", file=sys.stderr)
globals().update(runpy.run_path(str(CHECKER), run_name=__name__))
