"""Helpers for writing access rules, which state the permissions that each RPC requires."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from copy import copy
from dataclasses import dataclass
from typing import Any

from streamkeep_common.access.caller import Caller, Refusal
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, DESCRIBE_CONFIGS
from streamkeep_common.errors import UnavailableError, to_proto
from streamkeep_common.seams import RpcError, Status, StreamMethod, UnaryMethod

MAX_ITEMS = 10_000
"""The most items, such as topics or partitions, that one request may list.

A larger request is rejected before its items are authorized.
"""

_ITEMS_PER_TURN = 1_000

Method = UnaryMethod[Any, Any] | StreamMethod[Any, Any]
Proceed = Callable[[Any], Awaitable[Any]]
"""A function that passes an authorized request or stream on to the RPC's handler."""
Guard = Callable[[Caller, Any, Proceed], Awaitable[Any]]
"""An RPC's access check. It denies the request, or forwards its allowed part and filters the response."""


@dataclass(frozen=True, slots=True)
class Rule:
    """The access rule of one RPC.

    `audited` marks an administrative RPC, which is written to the audit log. `between_servers` marks an RPC
    that the cluster itself depends on; quotas never delay it when a server calls it. `commits` marks an RPC
    that commits offsets; its bytes are limited by the client's produce quota. `always_checked` marks
    an RPC that returns secrets; its guard also runs if the authorizer is off.
    """

    guard: Guard
    audited: bool = False
    between_servers: bool = False
    commits: bool = False
    always_checked: bool = False


Rules = Mapping[Method, Rule]


def require(refusal: Refusal) -> None:
    """Fail the whole call if `refusal` holds an authorization error, and do nothing if it is None."""
    if refusal is not None:
        status = Status.UNAVAILABLE if isinstance(refusal, UnavailableError) else Status.PERMISSION_DENIED
        raise RpcError(status, refusal.message)


def whole_call(check: Callable[[Caller, Any], Refusal]) -> Guard:
    async def guard(caller: Caller, request: Any, proceed: Proceed) -> Any:
        require(check(caller, request))
        return await proceed(request)

    return guard


def on_cluster(operation: str) -> Guard:
    return whole_call(lambda caller, _: caller.check(operation, CLUSTER))


async def _describe_process_settings(caller: Caller, request: Any, proceed: Proceed) -> Any:
    """A shortage names a principal, which only those may learn who may describe the cluster."""
    require(caller.check(DESCRIBE_CONFIGS, CLUSTER))
    response = await proceed(request)
    if not caller.may(DESCRIBE, CLUSTER):
        for setting in response.settings:
            setting.shortage = ""
    return response


def _check_broker(caller: Caller, _request: object) -> Refusal:
    return None if caller.info.is_broker else caller.refuse("only brokers may call this RPC")


def _check_coordinator(caller: Caller, _request: object) -> Refusal:
    return None if caller.info.is_coordinator else caller.refuse("only coordinators may call this RPC")


PROCESS_SETTINGS = Rule(_describe_process_settings)
BROKERS_ONLY = Rule(whole_call(_check_broker), between_servers=True)
COORDINATORS_ONLY = Rule(whole_call(_check_coordinator), between_servers=True)
NO_RULE = Rule(whole_call(lambda caller, _: caller.refuse("this RPC has no access rule")))


def each_item(
    method: UnaryMethod[Any, Any],
    checks: Mapping[str, Callable[[Caller, Any], Refusal]],
    answers: str,
    identify: Callable[[Any], Mapping[str, object]],
) -> Guard:
    """Return an access check for a batch RPC, whose response has one result per request item, in order.

    The handler receives only the allowed items, and each denied item gets an authorization error as its
    result. `checks` maps each repeated field of the request to the check for its items. `answers` names the
    response's repeated field of results. `identify` returns the fields that identify a denied item in its
    result.
    """

    async def guard(caller: Caller, request: Any, proceed: Proceed) -> Any:
        allowed, checked = copy(request), []
        for field, check in checks.items():
            check_count(len(getattr(request, field)))
            items = [(item, check(caller, item)) for item in getattr(request, field)]
            replace_items(getattr(allowed, field), (item for item, refusal in items if refusal is None))
            checked += items
        passed = sum(refusal is None for _, refusal in checked)
        response = await proceed(allowed) if passed else method.response_type()
        given = getattr(response, answers)
        if len(given) == passed:  # Otherwise the request failed as a whole.
            remaining = iter(list(given))
            del given[:]
            for item, refusal in checked:
                if refusal is None:
                    given.append(next(remaining))
                else:
                    given.add(error=to_proto(refusal), **identify(item))
        return response

    return guard


def check_count(items: int) -> None:
    if items > MAX_ITEMS:
        raise RpcError(Status.INVALID_ARGUMENT, f"a request may contain at most {MAX_ITEMS} items")


def replace_items(field: Any, items: Iterable[object]) -> None:
    """Replace the contents of a repeated protobuf field. `items` may be elements of that same field."""
    kept = list(items)
    del field[:]
    field.extend(kept)


async def select(items: Iterable[Any], is_visible: Callable[[Any], bool]) -> list[Any]:
    """Return the items for which `is_visible` is true.

    It regularly yields to other tasks, so that a long list does not delay the server's heartbeats.
    """
    visible = []
    for number, item in enumerate(items, start=1):
        if is_visible(item):
            visible.append(item)
        if number % _ITEMS_PER_TURN == 0:
            await asyncio.sleep(0)
    return visible


async def keep_visible(field: Any, is_visible: Callable[[Any], bool]) -> None:
    """Remove from a repeated protobuf field the items for which `is_visible` is false."""
    visible = await select(field, is_visible)
    if len(visible) < len(field):
        replace_items(field, visible)
