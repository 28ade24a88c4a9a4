"""Operator actions, such as revoke, redrive and approve, with batches, search and key rotation.

Each action is an SQL function that checks permission and state, applies the change and audits it. The Python modules
are thin wrappers. Start with actions.py and act.sql; the actions themselves are declared in workitems/verbs.
"""
