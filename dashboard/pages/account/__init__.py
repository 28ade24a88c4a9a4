"""The account page: roles, password, sessions and personal tokens. Start with views.py."""
