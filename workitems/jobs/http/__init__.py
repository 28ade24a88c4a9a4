"""HTTP requests to providers, each sent only once (http_request.py), and their webhooks (webhooks.py)."""
