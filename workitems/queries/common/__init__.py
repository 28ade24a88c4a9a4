"""What the queries of several pages share. Start with scope.py."""
