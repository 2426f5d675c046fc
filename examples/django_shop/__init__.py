"""A Django shop whose orders are billed by a queue's worker. docs/guides/django.md shows how to run it."""
