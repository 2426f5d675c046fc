"""Runs Django's management commands."""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":  # A worker's children import this module too.
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "examples.django_shop.settings")
    execute_from_command_line()
