"""Read replicas for the dashboard: their lag, and whether one may serve a request. Start with positions.py."""
