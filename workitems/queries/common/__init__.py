"""Tenant scope, filters, cursors and display rows, shared by the queries of several pages. Start with scope.py."""
