"""Mail, chat and pager notifications about waiting work and health problems. Start with notifier.py."""
