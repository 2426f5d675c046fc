"""Shell completion callbacks for setting names, and for a cluster's topics, partitions, groups and brokers.

The user's shell is blocked while a callback runs, so a callback returns no candidates after an error or a
short timeout.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING

import click

from streamctl.invocation import Invocation

if TYPE_CHECKING:
    from streamctl.cluster import Cluster
    from streamkeep_common.settings.types import SettingType

ANSWER_S = 0.3
"""The timeout for the cluster's response, short enough not to hold up typing."""


def topics(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete topic names."""
    return _matching(context, incomplete, _topic_names)


def partitions(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete TOPIC:PARTITION."""
    return _matching(context, incomplete, _partition_names)


def brokers(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete broker ids."""
    return _matching(context, incomplete, _broker_ids)


def queues(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the names of work queues."""
    return _matching(context, incomplete, _queue_names)


def groups(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete consumer group names."""
    return _matching(context, incomplete, _group_names)


def transactional_ids(context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete transactional ids."""
    return _matching(context, incomplete, _transactional_ids)


def settings(context: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete NAME= for topic settings, and then the value if the setting has fixed choices."""
    from streamkeep_common.settings import TOPIC_SETTINGS

    name, equals, value = incomplete.partition("=")
    if not equals:
        return [f"{each}=" for each in setting_names(context, parameter, name)]
    words = _words(TOPIC_SETTINGS[name].type) if name in TOPIC_SETTINGS else []
    return [f"{name}={word}" for word in words if word.startswith(value)]


def setting_names(_context: click.Context, _parameter: click.Parameter, incomplete: str) -> list[str]:
    """Complete the names of topic settings."""
    from streamkeep_common.settings import TOPIC_SETTINGS

    return [setting.name for setting in TOPIC_SETTINGS if setting.name.startswith(incomplete)]


def _words(kind: SettingType) -> list[str]:
    from streamkeep_common.settings.types import Choice, Integer

    if isinstance(kind, Choice):
        return list(kind.words)
    return [str(value) for value, _ in kind.special] if isinstance(kind, Integer) else []


def _matching(
    context: click.Context, incomplete: str, names: Callable[[Cluster], Awaitable[list[str]]]
) -> list[str]:
    from streamctl.connection import ask

    invocation = replace(
        context.ensure_object(Invocation), timeout=ANSWER_S, is_warned=True, may_prompt=False
    )
    try:
        found = ask(invocation, names)
    except Exception:
        return []
    # Clients choose these names. A control character would reach the terminal or forge another candidate.
    return [name for name in found if name.startswith(incomplete) and name.isprintable()]


async def _topic_names(cluster: Cluster) -> list[str]:
    return [topic.name for topic in await cluster.admin.list_topics()]


async def _partition_names(cluster: Cluster) -> list[str]:
    topics = await cluster.admin.list_topics()
    return [f"{topic.name}:{number}" for topic in topics for number in range(topic.partitions)]


async def _group_names(cluster: Cluster) -> list[str]:
    from streamctl.reports.listings import groups_at_hand

    return [each.group for each in await groups_at_hand(cluster)]


async def _queue_names(cluster: Cluster) -> list[str]:
    from streamctl.reports.listings import groups_at_hand
    from streamkeep_common.queues import PROTOCOL_TYPE

    return [each.group for each in await groups_at_hand(cluster) if each.protocol_type == PROTOCOL_TYPE]


async def _transactional_ids(cluster: Cluster) -> list[str]:
    return [each.transactional_id for each in await cluster.admin.list_transactions()]


async def _broker_ids(cluster: Cluster) -> list[str]:
    return [str(broker.broker_id) for broker in (await cluster.admin.describe_cluster()).brokers]
