"""Helpers for a project's own tests, which `fencewatch.testing` exports. See docs/guides/testing.md.

The worker's Python code runs unchanged. Only Fencewatch's schema is replaced, because it needs database roles that a
test server may lack: queue.py and claim.py restate what its SQL does to one item, and tests compare the two.
"""
