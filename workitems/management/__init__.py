"""The `fencewatch` command line. Start with command_line.py; commands/ holds one thin module for each command."""
