"""Template tags and filters, one library per subject. states.py defines the colour, shape and label of each state."""
