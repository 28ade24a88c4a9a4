"""Reports of providers: CSV files that say which effects happened."""
