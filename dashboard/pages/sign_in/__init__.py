"""The sign-in and sign-out pages. Start with views.py; `dashboard.people` does the authentication."""
