"""The logic of the commands that install Fencewatch: `setup`, `adopt` and `shard add`. Start with setup.py."""
