"""The inbox page, where teams that enqueue work see their invalid payloads, duplicates and rejected messages."""
