"""Batches, which apply one action to many items. create.py selects the items; views.py previews and controls a batch."""
