"""User accounts. Start with host_users.py, which reuses a host project's accounts; passwords.py hashes local passwords."""
