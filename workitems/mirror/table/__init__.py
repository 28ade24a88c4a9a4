"""The team's database, and their table as a profile describes it. Start with profile.py and table.py."""
