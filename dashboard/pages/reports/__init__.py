"""Pages that resolve unknown items from a provider's report, such as a settlement file. Start with views.py."""
