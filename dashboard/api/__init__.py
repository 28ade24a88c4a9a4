"""The HTTP API under /api/v1/. Start with endpoints.py; docs/guides/http-api.md describes it for users."""
