"""The producer teams' inbox: invalid payloads, suspected duplicates and refused messages. Start with views.py."""
