"""Classification of provider responses as success, pending, refusal, retry or doubt. Start with classifier.py."""
