"""The `fencewatch` command line. Start with command_line.py; each module in commands/ parses, calls and prints."""
