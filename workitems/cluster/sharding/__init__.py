"""Several databases: which ones there are, where each tenant lives, and how it moves."""
