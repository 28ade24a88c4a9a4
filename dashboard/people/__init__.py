"""Authentication and authorisation: sign-in, sessions, tokens and tenant access. Start with access.py."""
