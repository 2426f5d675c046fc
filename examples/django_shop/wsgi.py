"""The entry point for a WSGI server."""

import os
from importlib import import_module

from django.conf import settings
from django.core.wsgi import get_wsgi_application

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "examples.django_shop.settings")
application = get_wsgi_application()
import_module(settings.ROOT_URLCONF)  # With --preload, the workers then share the memory of the views.
