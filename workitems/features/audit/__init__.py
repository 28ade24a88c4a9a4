"""The tamper-evident audit log: entries, the Merkle checkpoints (seals) over them, and their publication.

Start with entries.sql, which writes and seals entries, and seals.py, which verifies them. publication.py signs seals
and stores them outside the database. check_audit.py is a standalone verifier for auditors.
"""
