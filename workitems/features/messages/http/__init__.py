"""The HTTP intake, to which producers post messages with a token and a signature. Start with views.py."""
