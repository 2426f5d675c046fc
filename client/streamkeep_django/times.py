"""Converts Django's times, which may be naive, for the SDK and the database."""

from __future__ import annotations

from datetime import datetime

from django.conf import settings
from django.utils import timezone


def aware(moment: datetime | None) -> datetime | None:
    """Django allows a naive time only without USE_TZ, and it is then in the project's TIME_ZONE."""
    if moment is None or timezone.is_aware(moment):
        return moment
    converted: datetime = timezone.make_aware(moment, timezone.get_default_timezone())
    return converted


def storable(moment: datetime | None) -> datetime | None:
    """Without USE_TZ, some databases refuse a time with a zone."""
    if moment is None or settings.USE_TZ or timezone.is_naive(moment):
        return moment
    naive: datetime = timezone.make_naive(moment, timezone.get_default_timezone())
    return naive
