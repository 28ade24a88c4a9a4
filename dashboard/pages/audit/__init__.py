"""The audit log's pages and its export. Start with views.py."""
