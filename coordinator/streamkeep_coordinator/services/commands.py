"""Executes a metadata command for an RPC handler, and returns any error in the response's `error` field."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from streamkeep_common.errors import StreamkeepError, to_proto
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata import Command

R = TypeVar("R")


async def answer(controller: Controller, command: Command[R], response: Callable[..., R]) -> R:
    """Execute a metadata command and return its response, or `response(error=...)` if the command fails."""
    try:
        return (await controller.execute(command)).answer
    except StreamkeepError as error:
        return response(error=to_proto(error))
