"""Ways to introduce Fencewatch into an existing system. Start with `project`, which sets it up in a Django project.

`shadow` observes a Celery application, and `watch` mirrors a work table read-only. `adoption` converts a work table in
place, `foreign` declares job types for its rows, and `upgrades` converts data from an older storage format.
"""
