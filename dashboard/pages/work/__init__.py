"""The work list, the item page with its actions, and the search. Start with views.py."""
