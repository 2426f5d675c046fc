"""Finds a Streams application: in the user's code by `module:variable`, or in the cluster by its name."""

from __future__ import annotations

import importlib
import sys
import traceback
from pathlib import Path
from types import ModuleType
from typing import TYPE_CHECKING

from streamctl.errors import CommandError, ExitCode, did_you_mean

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep.streams import App
    from streamkeep.streams.topology.about import About


def require_streams() -> None:
    """Raise CommandError if the `streams` extra is not installed."""
    try:
        importlib.import_module("streamkeep.streams")
    except ModuleNotFoundError as error:
        raise CommandError(str(error)) from error


def is_program(target: str) -> bool:
    """Return whether `target` names Python code (`module:variable` or a .py file), not an app name."""
    return ":" in target or target.endswith(".py")


def app_name(target: str) -> str:
    require_streams()
    return load_app(target).name if is_program(target) else target


def load_app(target: str) -> App:
    """Load the app named by `module:variable` or `path/file.py:variable`. The default variable is `app`."""
    require_streams()
    from streamkeep.streams import App

    source, _, variable = target.partition(":")
    apps = {name: each for name, each in vars(_import(source)).items() if isinstance(each, App)}
    variable = variable or "app"
    if variable not in apps:
        hint = f"; it has {', '.join(apps)}" if apps else ""
        raise CommandError(f"{source} has no App named '{variable}'{hint}", ExitCode.NOT_FOUND)
    return apps[variable]


async def stored_about(cluster: Cluster, name: str) -> About:
    """Return the description that a Streams application stored in the cluster when it ran.

    Raises CommandError if the application has never run.
    """
    from streamkeep._topics.hidden_topics import may_be_hidden
    from streamkeep.streams.runtime.registry import Registry
    from streamkeep_common.topics import about_topic, application_names

    about = await Registry(cluster.client, name).about()
    if about is None:
        known = application_names(topic.name for topic in await cluster.admin.list_topics())
        missing = f"no application '{name}' has run on this cluster"
        if await may_be_hidden(cluster.admin, about_topic(name)):
            missing += f", or an ACL denies access to topic '{about_topic(name)}'"
        raise CommandError(missing + did_you_mean(name, known), ExitCode.NOT_FOUND)
    return about


def _import(source: str) -> ModuleType:
    path = Path(source).absolute()
    is_file = source.endswith(".py")
    directory, module = (path.parent, path.stem) if is_file else (Path.cwd(), source)
    if not module or (is_file and not path.is_file()):
        raise CommandError(f"there is no file '{source}'", ExitCode.NOT_FOUND)
    sys.path.insert(0, str(directory))
    try:
        return importlib.import_module(module)
    except Exception as error:
        if isinstance(error, ModuleNotFoundError) and f"{module}.".startswith(f"{error.name}."):
            raise CommandError(
                f"there is no module '{module}' in {directory} or on PYTHONPATH", ExitCode.NOT_FOUND
            ) from error
        raise CommandError(f"{source} cannot be imported:\n{traceback.format_exc().rstrip()}") from error
