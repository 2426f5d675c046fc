"""A wrong call or a wrong kind of function raises TypeError in the caller, and never hangs or is ignored."""

import inspect
from contextlib import ExitStack
from functools import partial
from types import SimpleNamespace

import pytest

import streamkeep
from streamkeep import blocking
from tests.unit.sdk.blocking.test_groups import world

__all__ = ["world"]

CLIENTS = {
    "Admin": {},
    "Client": {},
    "Producer": {},
    "Consumer": {"group": "g"},
    "QueueConsumer": {"queue": "q"},
}


@pytest.mark.parametrize("name", CLIENTS)
def test_every_method_reports_a_wrong_keyword_and_a_missing_argument(world, name):
    kind = getattr(blocking, name)
    with ExitStack() as stack:
        client = kind(world.bootstrap, *(["t"] if name == "QueueConsumer" else []), **CLIENTS[name])
        stack.callback(client.close)
        methods = [each for each, _ in inspect.getmembers(kind, inspect.isfunction) if each[0] != "_"]
        assert methods
        for method in (getattr(client, each) for each in methods):
            with pytest.raises(TypeError, match="keyword argument"):
                method(misspelt=1)
            try:
                inspect.signature(method).bind()
            except TypeError:
                with pytest.raises(TypeError, match="missing"):
                    method()


async def coroutine(*_arguments):
    pass


def generator(*_arguments):
    yield


async def async_generator(*_arguments):
    yield


class AsyncCallable:
    async def __call__(self, *_arguments):
        pass


@pytest.mark.parametrize("name", ["on_assigned", "on_revoked", "on_lost"])
@pytest.mark.parametrize(
    "hook", [coroutine, generator, async_generator, partial(coroutine), AsyncCallable(), 1]
)
def test_a_hook_that_would_never_run_is_refused(world, name, hook):
    with blocking.Consumer(world.bootstrap, group="g") as consumer, pytest.raises(TypeError, match=name):
        consumer.subscribe("t", **{name: hook})


def test_a_hook_that_returns_a_coroutine_fails_the_read(world):
    world.fill(1)
    with blocking.Consumer(world.bootstrap, group="g") as consumer:
        consumer.subscribe("t", on_assigned=lambda partitions: coroutine(len(partitions)))
        with pytest.raises(TypeError, match="would never run"):
            next(consumer)


@pytest.mark.parametrize("package", [streamkeep, blocking])
@pytest.mark.parametrize(
    ("client", "method"),
    [
        *(("Consumer", each) for each in ("on_consume", "decode")),
        *(("Producer", each) for each in ("on_send", "on_acknowledged", "on_failed", "encode")),
    ],
)
def test_async_interceptors_and_serializers_are_refused(world, package, client, method):
    given = SimpleNamespace(name="a format", **{method: coroutine})
    options = {"interceptors": [given]} if method.startswith("on_") else {"value_serializer": given}
    with pytest.raises(TypeError, match=method):
        getattr(package, client)(world.bootstrap, **options)
