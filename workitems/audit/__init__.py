"""The append-only audit log (start with entries.sql), and its offline checker. features/audit/ reads and publishes it."""
