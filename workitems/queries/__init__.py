"""The read side: the queries behind the dashboard and the read-only commands.

Start with scope.py (tenants, filters and index ranges), then lists.py, item.py and overview.py. reading.py has the
shared helpers, and merging.py combines the results of several shards.
"""
