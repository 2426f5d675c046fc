"""The version of this code. `scripts/set_version.py` sets it."""

VERSION = "0.9.0"

MAX_VERSION_LENGTH = 64
"""A coordinator keeps only this much of the version that another server reports."""
