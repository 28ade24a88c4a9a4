"""The pages that ask for a code, and that set up and change a second factor. Start with views.py."""
