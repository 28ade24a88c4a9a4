"""The entry point of `python -m fencewatch`, which is equivalent to the `fencewatch` command."""

from fencewatch.workitems.management.command_line import main

if __name__ == "__main__":
    main()
