"""The Requests page, for two-person approval. See views.py."""
