"""Static analysis that finds provider calls which bypass a handler's `work` argument. Start with call_graph.py."""
