"""Detection of a restored or replaced database, which suspends all work. Start with marks.py."""
