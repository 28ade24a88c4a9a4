"""Read replicas: how far one has got, and whether pages may be read from it."""
