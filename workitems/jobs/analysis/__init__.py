"""Static analysis of handlers, which finds provider calls that bypass `work`. Start with call_graph.py."""
