"""Runs a scenario script of a transaction's host beside a group's host, whose commands it also takes.

There is one transactional id. Producers have names, and use the newest ticket that they were given, or that
of `number=`. Requests run in the background, so an answer appears under the command that releases it.
"""

import asyncio
from functools import partial
from itertools import count

from streamkeep_broker.groups import pending_offsets
from streamkeep_broker.services.groups import GroupsService
from streamkeep_broker.services.transactions import TransactionsService
from streamkeep_broker.transactions import machine
from streamkeep_broker.transactions.host import TransactionEnvironment, TransactionHost
from streamkeep_broker.transactions.participants import pack, unpack
from streamkeep_common.errors import NotEnoughReplicasAfterAppendError, StreamkeepError
from streamkeep_common.seams import CallInfo
from streamkeep_common.topics import OFFSETS_PARTITIONS, OFFSETS_TOPIC, partition_of_transactional_id
from streamkeep_proto.v1 import transactions_pb2 as pb
from streamkeep_proto.v1.errors_pb2 import ErrorCode
from streamkeep_proto.v1.groups_pb2 import FetchOffsetsRequest, GroupPartitions
from tests.golden import group_scenario
from tests.golden.scenario_text import padded
from tests.support.group_world import GROUP, MemoryLog

ID = "tx"
PARTITION = partition_of_transactional_id(ID)
CALL = CallInfo("client:1")


class TransactionScenario(group_scenario.Scenario):
    def __init__(self):
        super().__init__()
        self.world.set_topic(OFFSETS_TOPIC, OFFSETS_PARTITIONS)
        self.world.abort_transaction = self._abort_for_group
        self.log, self.producer_ids, self.tickets = MemoryLog(), count(1), {}
        self.unreachable, self.tasks = set(), []
        environment = TransactionEnvironment(
            expiration_ms=100_000,
            clock=self.world.clock,
            retention_clock=self.world.retention_clock,
            next_producer_id=self._next_producer_id,
            send_markers=self._send_markers,
            on_failure=lambda error: self._say(f"FAILURE {error!r}"),
        )
        self.host = TransactionHost(environment)
        self.service = TransactionsService(self.host, image=lambda: self.world.image, max_timeout_ms=60_000)
        self.tasks.append(asyncio.ensure_future(self.host.run()))
        self._load()

    # --- requests ---

    async def init(self, names, options):
        request = pb.InitTransactionsRequest(
            transactional_id=ID,
            incarnation_id=padded(names[0]),
            timeout_ms=int(options.get("timeout_ms", 60_000)),
        )
        self._ask(names[0], "init", self.service.initialize, request)

    async def add(self, names, options):
        """Registers partitions, or the group by its name."""
        ticket = self._ticket(names[0], options)
        request = pb.AddToTransactionRequest(
            transactional_id=ID,
            producer_id=ticket.producer_id,
            producer_epoch=ticket.producer_epoch,
            participants=pack(each if each == GROUP else self._partition(each) for each in names[1:]),
        )
        self._ask(names[0], "add", self.service.add, request)

    async def end(self, names, options):
        request = pb.EndTransactionRequest(
            transactional_id=ID,
            incarnation_id=padded(names[0]),
            ticket=self._ticket(names[0], options),
            commit=names[1] == "commit",
        )
        self._ask(*names, self.service.end, request)

    async def abort(self, _names, options):
        request = pb.AbortTransactionRequest(transactional_id=ID, reason=pb.ABORTED_BY_OPERATOR)
        if "epoch" in options:
            request.producer_id, request.producer_epoch = 1, int(options["epoch"])
        self._ask("operator", "abort", self.service.abort, request)

    async def stage(self, names, options):
        """A producer's offsets for a member reach the group's host, which has registered the group."""
        request = pb.StageOffsetsRequest(
            transactional_id=ID,
            incarnation_id=padded(names[0]),
            ticket=self._ticket(names[0], options),
            member_id=names[1],
            member_epoch=self.world.members[names[1]].epoch,
        )
        for name, offset in options.items():
            topic_id, number = self._partition(name)
            request.topics.add(topic_id=topic_id).partitions.add(partition=number, offset=int(offset))
        self._change_group(partial(pending_offsets.stage, image=self.world.image), request)

    async def stable(self, _names, _options):
        """Asks for offsets with require_stable."""
        request = FetchOffsetsRequest(groups=[GroupPartitions(group=GROUP)], require_stable=True)
        (answer,) = (await GroupsService(self.world.host, None).fetch_offsets(request, CALL)).groups
        offsets = [each.offset for topic in answer.topics for each in topic.partitions]
        self._say(f"=> {ErrorCode.Name(answer.error.code) if answer.error.code else offsets}")

    # --- faults ---

    async def hold_state(self, _names, _options):
        self.log.is_held = True

    async def store_state(self, _names, _options):
        self.log.is_held = False
        self.log.store()

    async def doubt_state(self, _names, _options):
        self.log.fail(NotEnoughReplicasAfterAppendError())

    async def down(self, names, _options):
        """Only these participants take no markers from now on."""
        self.unreachable = set(names)
        await asyncio.sleep(0.02)

    async def move_host(self, _names, _options):
        """The next host knows only what was stored, and has it compacted."""
        self.log.lose()
        self.log.compact()
        self.log.is_held = False
        self.host.resigned(PARTITION)
        self._load()

    # --- the host's surroundings ---

    async def confirm(self):
        await self.log.partition(PARTITION).confirm()

    def append(self, records):
        for key, value in records:
            if key:
                self._say(f"  [{ID}] {self._state_text(value) if value else 'gone'}")
        return self.log.append(PARTITION, records)

    def _load(self):
        self.host.elected(PARTITION, self)
        for _, records in self.log.batches:
            self.host.replay(PARTITION, records)
        self.host.loaded(PARTITION)

    async def _next_producer_id(self, _transactional_id):
        return next(self.producer_ids)

    async def _send_markers(self, record, missing):
        ended, commit = record.ended, record.state == pb.TRANSACTION_PREPARE_COMMIT
        marker = pb.WriteMarkersRequest(
            producer_id=ended.producer_id, marker_epoch=ended.producer_epoch + 1, commit=commit
        )
        for each in list(missing):
            while self._name(each) in self.unreachable:
                await asyncio.sleep(0.01)
            self._say(f"{'commit' if commit else 'abort'} marker {marker.marker_epoch} to {self._name(each)}")
            if each == GROUP:
                self._change_group(partial(pending_offsets.resolve, image=self.world.image), marker)
            del missing[each]

    async def _abort_for_group(self, transactional_id, incarnation_id):
        request = pb.AbortTransactionRequest(
            transactional_id=transactional_id, incarnation_id=incarnation_id, reason=pb.ABORTED_BY_GROUP
        )
        await self.service.abort(request, CALL)

    def _change_group(self, decide, request):
        store = self.world.host.find(GROUP).store
        store.write(decide(store.existing_or_empty(GROUP), request, now_ms=self.world.clock.now_ms()))

    # --- the trace ---

    def _ticket(self, producer, options):
        tickets = self.tickets[producer]
        return tickets[int(options.pop("number", max(tickets)))]

    def _ask(self, who, what, handler, request):
        async def ask():
            try:
                text = self._answer_text(who, await handler(request, CALL))
            except StreamkeepError as error:
                text = ErrorCode.Name(error.code)
            self._say(f"=> {who} {what}: {text}")

        self.tasks.append(asyncio.ensure_future(ask()))

    def _answer_text(self, who, response):
        if isinstance(response, pb.AddToTransactionResponse):
            return "registered"
        if isinstance(response, pb.AbortTransactionResponse):
            return "aborted" if response.aborted else "nothing to abort"
        ticket = self.tickets.setdefault(who, {})[response.ticket.number] = response.ticket
        text = f"next is {ticket.number} (producer {ticket.producer_id}, epoch {ticket.producer_epoch})"
        if isinstance(response, pb.InitTransactionsResponse):
            return text
        return f"{'aborted' if response.HasField('aborted') else 'committed'}; {text}"

    def _state_text(self, value):
        record = pb.TransactionRecord.FromString(value)
        words = [pb.TransactionState.Name(record.state).removeprefix("TRANSACTION_")]
        if machine.is_preparing(record) and record.abort_reason:
            words.append(pb.AbortReason.Name(record.abort_reason))
        return " ".join([*words, *map(self._name, unpack(record.participants))])

    def _record_text(self, key, value):
        if not key.HasField("producer"):
            return super()._record_text(key, value)
        if value is None:
            return "[producer] gone"
        record = value.producer
        pending = [each.offset for topic in record.pending for each in topic.partitions]
        return f"[producer] epoch={record.producer_epoch} member={record.member_id or '-'} pending={pending}"

    def _name(self, participant):
        return participant if participant == GROUP else self.world.name(participant)

    def _say(self, line):
        self._show_records()
        self.lines.append(line)


run_script = partial(group_scenario.run_script, kind=TransactionScenario)
