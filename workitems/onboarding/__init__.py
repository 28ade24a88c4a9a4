"""Ways to introduce Fencewatch into an existing system. Start with `project`, which sets it up in a Django project.

`shadow` observes a Celery application, and `watch` shows an existing work table read-only. `adoption` converts such a
table in place, and `foreign` declares job types that other programs' workers run. `upgrades` converts a database of
Fencewatch's first release.
"""
