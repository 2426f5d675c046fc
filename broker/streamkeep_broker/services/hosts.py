"""Assembles the broker's group and transaction hosts, with their internal topics and RPC services."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from random import Random
from typing import Any

from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.groups.store import GroupEnvironment
from streamkeep_broker.groups.topics import Topics
from streamkeep_broker.hosting.internal_topic import InternalTopic
from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.metadata.session import Session
from streamkeep_broker.replication.leadership_check import LeadershipCheck
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.services.groups import GroupsService
from streamkeep_broker.services.lag_monitor import LagMonitor
from streamkeep_broker.services.offsets import OffsetsService
from streamkeep_broker.services.queues import QueuesService
from streamkeep_broker.services.restore_points import RestorePointsService
from streamkeep_broker.services.share_arbiter import ArbiterService
from streamkeep_broker.services.share_letters import DeadLettersService
from streamkeep_broker.services.stopped_groups import watch_stopped_groups
from streamkeep_broker.services.transaction_participants import ParticipantsService
from streamkeep_broker.services.transactional_writes import abort_overtaken
from streamkeep_broker.services.transactions import TransactionsService, transaction_service
from streamkeep_broker.transactions.host import TransactionEnvironment, TransactionHost
from streamkeep_broker.transactions.host_calls import HostCalls
from streamkeep_broker.transactions.markers import MarkerSender
from streamkeep_common.access.control import AccessControl
from streamkeep_common.image import ClusterImage
from streamkeep_common.methods import ARBITRATE, LIST_OFFSETS, SHARE_GROUP_SERVICE, WRITE_DEAD_LETTERS
from streamkeep_common.seams import Clock, Network, Service
from streamkeep_common.seams.network import UnaryHandler, UnaryMethod
from streamkeep_common.settings import BrokerSettings


class Hosts:
    """The broker's group host and transaction host, which are Kafka's group and transaction coordinators.

    They reach each other, and those on other brokers, only through `Peers`.
    """

    def __init__(
        self,
        settings: BrokerSettings,
        *,
        partitions: Partitions,
        leadership_check: LeadershipCheck,
        session: Session,
        offsets: OffsetsService,
        next_producer_id: Callable[[str], Awaitable[int]],
        access: AccessControl,
        network: Network,
        clock: Clock,
        retention_clock: RetentionClock,
        rng: Random,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._settings = settings
        self._partitions = partitions
        self._offsets = offsets
        self._clock = clock
        self._retention_clock = retention_clock
        self.peers = Peers(settings.id, network, self._local_handler)
        self.transaction_calls = HostCalls(self.peers)
        self.groups = self._group_host(session, on_failure, access, rng)
        self.transactions = self._transaction_host(next_producer_id, rng, on_failure)

        topic = partial(
            InternalTopic,
            partitions=partitions,
            leadership_check=leadership_check,
            clock=clock,
            on_failure=on_failure,
        )
        self._offsets_topic = topic(self.groups)
        self._transactions_topic = topic(self.transactions)
        self._assemble_services(access, leadership_check)

    def _assemble_services(self, access: AccessControl, leadership_check: LeadershipCheck) -> None:
        """Create the RPC services of this broker's group host and transaction host."""
        self.group_service = GroupsService(self.groups, access.throttling)
        self.transaction_requests = TransactionsService(
            self.transactions,
            image=lambda: self.peers.image,
            max_timeout_ms=self._settings.transaction_max_timeout_ms,
        )
        participants = ParticipantsService(
            partitions=self._partitions, groups=self.groups, hosts=self.transaction_calls
        )
        self.transaction_service = transaction_service(self.transaction_requests, participants)
        self.lag_monitor = LagMonitor(self.groups, self.peers)
        self.restore_point_service = RestorePointsService(
            self.peers, self.groups, self.transactions, leadership_check, self._clock
        ).service()
        self.queue_service = QueuesService(self.groups).service()
        self.arbiter = ArbiterService(self._clock)
        prefix = self._settings.kafka_share_dead_letter_prefix
        letters = DeadLettersService(self._partitions, lambda: self.peers.image, prefix)
        self.share_service = Service(
            name=SHARE_GROUP_SERVICE,
            unary={WRITE_DEAD_LETTERS: letters.write},
            streams={ARBITRATE: self.arbiter.handle},
        )
        self._local_handlers: dict[UnaryMethod[Any, Any], UnaryHandler] = {
            LIST_OFFSETS: self._offsets.list_offsets,
            **self.group_service.service().unary,
            **self.group_service.config_service().unary,
            **self.queue_service.unary,
            **self.share_service.unary,
            **self.restore_point_service.unary,
            **self.transaction_service.unary,
        }

    def background_work(self) -> list[Coroutine[Any, Any, None]]:
        """Return the background coroutines, which the caller runs once the broker is unfenced."""
        return [
            self.groups.run(),
            self.transactions.run(),
            abort_overtaken(self._partitions, self.transaction_calls, self._clock),
            self.lag_monitor.run(),
            watch_stopped_groups(self.groups, self.peers, self._settings.retention_check_ms),
        ]

    def image_changed(self, image: ClusterImage) -> None:
        """Pass new metadata to this broker's group host and transaction host.

        Call this after the broker's partitions have applied the metadata.
        """
        self.peers.image_changed(image)
        self.groups.image_changed(image)
        self._transactions_topic.start()
        self._offsets_topic.start()

    async def stop_groups(self) -> None:
        """Stop writing to `__consumer_offsets`, and stop the work queues.

        This does not disconnect the groups' members; `GroupsService.close` does that.
        """
        await self._offsets_topic.stop()
        self.groups.stop_queues()

    async def stop_transactions(self) -> None:
        """Stop acting as a transaction host, and close the connections to other brokers."""
        await self._transactions_topic.stop()
        self.transactions.resign_all()
        await self.peers.close()

    def _group_host(
        self, session: Session, on_failure: Callable[[Exception], None], access: AccessControl, rng: Random
    ) -> GroupHost:
        environment = GroupEnvironment(
            topics=Topics(access.policy.authorizer if access.is_enforcing else None),
            clock=self._clock,
            rng=rng,
            retention_clock=self._retention_clock,
            session_timeout_ms=self._settings.group_session_timeout_ms,
            grace_ms=self._settings.group_grace_ms,
            offset_retention_ms=self._settings.offset_retention_ms,
            has_lease=lambda: not session.unconfirmed,
            takeover_s=lambda: session.timeout_s,
            abort_transaction=self.transaction_calls.abort_for_group,
            peers=self.peers,
            on_failure=on_failure,
            share_delivery_limit=self._settings.kafka_share_delivery_limit,
        )
        return GroupHost(environment)

    def _transaction_host(
        self,
        next_producer_id: Callable[[str], Awaitable[int]],
        rng: Random,
        on_failure: Callable[[Exception], None],
    ) -> TransactionHost:
        environment = TransactionEnvironment(
            clock=self._clock,
            retention_clock=self._retention_clock,
            expiration_ms=self._settings.transactional_id_expiration_ms,
            max_ids=self._settings.max_transactional_ids,
            next_producer_id=next_producer_id,
            send_markers=MarkerSender(self.peers, clock=self._clock, rng=rng).send,
            on_failure=on_failure,
        )
        return TransactionHost(environment)

    def _local_handler(self, method: UnaryMethod[Any, Any]) -> UnaryHandler:
        """Return the handler for a call that this broker makes to itself."""
        return self._local_handlers[method]
