"""The admin site, and tasks that only the tests of results need."""

import asyncio
import os
import threading

from django.contrib import admin
from django.db import connection
from django.tasks import task
from django.urls import path

urlpatterns = [path("admin/", admin.site.urls)]


@task
def crash():
    os._exit(1)


@task
def return_set():
    return {1}


@task
def drop_connection():
    if connection.vendor == "postgresql":
        connection.connection.close()


@task
def hang():
    threading.Event().wait()


@task
async def hang_async():
    await asyncio.Event().wait()
