"""The read side: the queries behind the dashboard and the read-only commands, grouped like dashboard/pages/.

Start with common/scope.py (tenants, filters and index ranges), then work/lists.py and work/item.py.
"""
