"""The transport's connections, and how they deliver messages with and without Celery's event loop."""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Any

from kombu.transport import base

import streamkeep
from streamkeep_celery.channel import Channel
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.declarations import Declarations
from streamkeep_celery.doorbell import Doorbell
from streamkeep_celery.errors import BindingTimeoutError, ClusterUnavailableError, as_kombu_errors
from streamkeep_celery.options import DEFAULT_PORT, Options
from streamkeep_celery.routes import EXCHANGE_TYPES
from streamkeep_celery.sides import Ordering


class Connection:
    """The channels whose messages one thread delivers. Its sockets are those of the shared `Cluster`."""

    def __init__(self, client: Any, cluster: Cluster, ordering: Ordering) -> None:
        self.client, self.cluster, self.ordering = client, cluster, ordering
        self.declarations, self.doorbell = Declarations(cluster), Doorbell()
        self.channels: list[Channel] = []
        self._hub: Any = None

    @property
    def is_inherited(self) -> bool:
        return self.cluster.pid != os.getpid()

    def register(self, hub: Any) -> None:
        self._hub = hub
        hub.add_reader(self.doorbell.socket(), self.deliver_one)

    def deliver_one(self) -> bool:
        """Deliver a message, if there is one.

        It is only one, because the solo pool runs a task right here. Celery's event loop must then get to its
        acknowledgement before the next task starts.
        """
        if (deliver := self._next()) is None:
            self.doorbell.clear()
            if (deliver := self._next()) is None:  # Otherwise it has arrived just before the clearing.
                return False
            self.doorbell.ring()
        deliver()
        return True

    def _next(self) -> Callable[[], None] | None:
        """Commands go first, so that a backlog of tasks delays no revocation."""
        for find in (Channel.next_from_mailboxes, Channel.next_from_queues):
            for channel in list(self.channels):
                if (deliver := find(channel)) is not None:
                    return deliver
        return None

    def close(self) -> None:
        if self.is_inherited:
            return
        for channel in list(self.channels):
            channel.close()
        self.declarations.close()
        if self._hub is not None:
            self._hub.remove(self.doorbell.socket())
            self._hub = None
        self.doorbell.close()


class Transport(base.Transport):
    """The transport for URLs of the form `streamkeep://user:password@host:port/prefix`."""

    driver_type = driver_name = "streamkeep"
    default_port = DEFAULT_PORT
    implements = base.Transport.implements.extend(asynchronous=True, exchange_type=EXCHANGE_TYPES)
    recoverable_connection_errors = base.Transport.connection_errors
    connection_errors = (*recoverable_connection_errors, BindingTimeoutError)
    recoverable_channel_errors = ()

    @property
    def default_connection_params(self) -> dict[str, object]:
        return {"hostname": "localhost", "port": DEFAULT_PORT}

    def driver_version(self) -> str:
        return streamkeep.__version__

    @as_kombu_errors()
    def establish_connection(self) -> Connection:
        ordering = Ordering.of(self.client.transport_options)
        cluster = Cluster.of(Options.of(self.client))
        cluster.check_connection(self.client.connect_timeout)
        return Connection(self.client, cluster, ordering)

    def verify_connection(self, connection: Connection) -> bool:
        """The SDK reconnects by itself. Only a forked child needs a new connection."""
        return not connection.is_inherited

    def close_connection(self, connection: Connection) -> None:
        connection.close()

    def create_channel(self, connection: Connection) -> Channel:
        connection.channels.append(channel := Channel(connection))
        return channel

    def close_channel(self, channel: Channel) -> None:
        channel.close()

    def register_with_event_loop(self, connection: Connection, loop: Any) -> None:
        connection.register(loop)

    def drain_events(self, connection: Connection | None, timeout: float | None = None) -> None:
        """Deliver one message. Raises TimeoutError if none comes within `timeout` seconds."""
        if connection is None:
            raise ClusterUnavailableError("the connection is closed")
        began_s = time.monotonic()
        while not connection.deliver_one():
            left_s = None if timeout is None else began_s + timeout - time.monotonic()
            if (left_s is not None and left_s <= 0) or not connection.doorbell.wait(left_s):
                raise TimeoutError("timed out")
