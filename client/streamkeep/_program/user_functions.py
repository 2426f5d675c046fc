"""Checks the functions that users pass to the SDK. Calling an async or a generator function does not run its
body, so a caller that expects a plain function would skip the user's code without an error.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncGenerator, Coroutine, Generator, Iterable
from functools import partial
from typing import Any, Literal

FunctionKind = Literal["a plain function", "a generator function", "an async function", "an async generator"]

PLAIN: FunctionKind = "a plain function"
GENERATOR: FunctionKind = "a generator function"
ASYNC: FunctionKind = "an async function"
ASYNC_GENERATOR: FunctionKind = "an async generator"

NEEDS_AWAIT = (Coroutine, AsyncGenerator)
"""The types of the results that do nothing until they are awaited."""
UNRUN = (*NEEDS_AWAIT, Generator)
"""The types of the results that do nothing until they are awaited or iterated over."""


def kind_of(function: Any) -> FunctionKind:
    """Return what kind of function a callable is. For an object, that is the kind of its `__call__`."""
    while isinstance(function, partial):
        function = function.func
    for each in (function, type(function).__call__):
        if inspect.iscoroutinefunction(each):
            return ASYNC
        if inspect.isasyncgenfunction(each):
            return ASYNC_GENERATOR
        if inspect.isgeneratorfunction(each):
            return GENERATOR
    return PLAIN


def check_function(function: object, what: str, *also: FunctionKind, advice: str = "") -> None:
    """Raise TypeError unless `function` is a plain function, or of one of the kinds in `also`. `what` names
    the argument in the message.
    """
    if not callable(function):
        raise TypeError(f"{what} takes a function, not {function!r}")
    if (kind := kind_of(function)) not in (PLAIN, *also):
        name = getattr(function, "__qualname__", function)
        raise TypeError(
            f"{what} would never run the body of {name}, because it is {kind}; "
            + (advice or f"use {' or '.join((PLAIN, *also))}")
        )


def check_methods(objects: Iterable[object], *names: str) -> None:
    """Raise TypeError if one of the objects has a method of these names that is not a plain function."""
    for each in objects:
        for name in names:
            if (method := getattr(each, name, None)) is not None:
                check_function(method, f"the call of {type(each).__name__}.{name}")


def unrun_error(result: object) -> TypeError:
    """Return the error for a result of one of the `UNRUN` types, which nothing is going to run."""
    if isinstance(result, Coroutine):
        result.close()  # Otherwise Python warns of it a second time.
    name = getattr(result, "__qualname__", "")
    return TypeError(f"the function returned the {type(result).__name__} {name}(), which would never run")
