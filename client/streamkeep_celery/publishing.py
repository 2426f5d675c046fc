"""Stores a published message in the topics that its exchange and routing key lead to."""

from __future__ import annotations

from datetime import UTC, datetime

from kombu.serialization import loads

from streamkeep_celery import envelopes, sides
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.envelopes import Envelope
from streamkeep_celery.errors import UnroutableError
from streamkeep_celery.names import OwnTopic
from streamkeep_celery.revocations import keys_of_command
from streamkeep_celery.routes import builtin_topic, is_command, is_for_results

EVENT_BINDINGS_AGE_S = 1.0
"""An event is routed by bindings that are this old. Other messages look them up."""


def publish(
    cluster: Cluster, envelope: Envelope, exchange: str, routing_key: str, *, is_mandatory: bool
) -> None:
    """Return once the message is stored, unless it is an event or an answer to a command."""
    is_task = envelopes.is_task(envelope)
    if not exchange:
        _send_by_name(cluster, envelope, routing_key)
    elif is_task or (own := builtin_topic(exchange, routing_key)) is None:
        if not _send_by_bindings(cluster, envelope, exchange, routing_key) and (is_task or is_mandatory):
            raise UnroutableError(
                f"no queue is bound to exchange {exchange!r} with a key that matches {routing_key!r}, so the "
                "message was not sent; name its queue, or first start a worker that consumes from that"
            )
    elif is_command(exchange):
        cluster.revocations.store(keys_of_command(_own_command(envelope)))
        cluster.topics.announce(own, exchange, routing_key, envelopes.encode(envelope))
    else:
        cluster.topics.notify(own, exchange, routing_key, envelopes.encode(envelope))


def _send_by_name(cluster: Cluster, envelope: Envelope, queue: str) -> None:
    if is_for_results(queue) and envelopes.is_reply(envelope) and not cluster.bindings.of_queue(queue):
        cluster.topics.announce(OwnTopic.REPLIES, "", queue, envelopes.encode(envelope))
    else:
        _send_to_queue(cluster, envelope, queue)


def _send_by_bindings(cluster: Cluster, envelope: Envelope, exchange: str, routing_key: str) -> bool:
    """Returns whether any binding matches."""
    is_event = envelopes.is_event(envelope)
    max_age_s = EVENT_BINDINGS_AGE_S if is_event else 0
    bindings = cluster.bindings.matching(exchange, routing_key, max_age_s=max_age_s)
    if envelopes.is_task(envelope):
        cluster.bindings.share(bindings)
    queues = {each.queue for each in bindings}
    for queue in queues:
        if queue is not None:
            _send_to_queue(cluster, envelope, queue)
        else:
            send = cluster.topics.notify if is_event else cluster.topics.announce
            send(OwnTopic.BROADCAST, exchange, routing_key, envelopes.encode(envelope))
    return bool(queues)


def _send_to_queue(cluster: Cluster, envelope: Envelope, queue: str) -> None:
    value = envelopes.encode(envelopes.with_ttl(envelope, cluster.bindings.ttls_ms.get(queue)))
    if (due := envelopes.eta_of(envelope)) is not None and sides.is_far(due, datetime.now(UTC)):
        # Without a due time, the task reaches a worker at once, and that moves it to a side topic. An older
        # worker would keep it in memory instead.
        crew = cluster.workforce.of(cluster.options.names.of_queue(queue))
        due = due if crew is not None and crew.has_older else None
    cluster.topics.send_to_queue(queue, value, due)


def _own_command(envelope: Envelope) -> object:
    """Return the command that this process has just serialized. Nothing that was received comes here."""
    content_type = envelope["content-type"]
    return loads(envelope["body"], content_type, envelope["content-encoding"], accept=[content_type])
