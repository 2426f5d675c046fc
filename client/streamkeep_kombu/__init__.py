"""Registers the scheme `streamkeep://` with kombu, so that the URL alone selects the transport for Celery.

kombu has no entry point for transports, but it loads those for serializers before Celery can connect. Every
program that has both kombu and this package therefore runs this module, which imports nothing of Streamkeep.
"""

from kombu.transport import TRANSPORT_ALIASES

TRANSPORT_ALIASES["streamkeep"] = "streamkeep_celery:Transport"

NO_SERIALIZER = (None, None, "application/x-streamkeep-none")
"""What the entry point gives kombu: a content type with neither an encoder nor a decoder."""
