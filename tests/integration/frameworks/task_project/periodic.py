"""A task that only the settings name."""

from django.tasks import task
from task_project.tasks import note

from streamkeep_django import current_tick


@task(takes_context=True, queue_name="mail")
async def digest(context, *args, **kwargs):
    tick = current_tick()
    note("digest", context.task_result.id, args, kwargs, tick and tick.time.timestamp())
