"""A Django shop whose orders are billed by a task. docs/guides/django.md shows how to run it."""
