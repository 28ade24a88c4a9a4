"""The demo: a fictional company, the external services that it calls, and injected faults. Start with run.py.

The product never imports this package.
"""
