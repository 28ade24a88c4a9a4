"""Helpers that all features share: rendering, action forms and caching. Start with rendering.py."""
