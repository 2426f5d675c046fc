"""Fills the queues that live in this process, from the topics for commands, replies and events."""

from __future__ import annotations

import logging
import threading
import weakref
from collections import OrderedDict, deque
from collections.abc import Callable

from streamkeep.blocking import Client, Consumer, Record
from streamkeep.errors import ClosedError
from streamkeep_celery.letters import Assembler, Letter, address_of
from streamkeep_celery.names import OwnTopic
from streamkeep_celery.routes import Binding, topics_for
from streamkeep_celery.topics import Topics

MAX_MAILBOX_BYTES = 64 * 1024 * 1024
FETCH_BUFFER_BYTES = 4 * 1024 * 1024
MAX_CALLERS = 10_000
"""Beyond this many queues for results, those of the threads that ended first are forgotten."""

_logger = logging.getLogger(__name__)


class Mailbox:
    """The messages that have arrived for one queue since it was opened."""

    def __init__(self, queue: str) -> None:
        self.queue = queue
        self.bindings: list[Binding] = []
        self.on_change: Callable[[], None] | None = None
        self.failure: Exception | None = None
        """Why no more messages arrive."""
        self._lock = threading.RLock()
        self._letters: deque[Letter] = deque()
        self._size_bytes, self._has_overflowed = 0, False

    def __len__(self) -> int:
        return len(self._letters)

    def put(self, letter: Letter, *, at_front: bool = False) -> None:
        with self._lock:
            (self._letters.appendleft if at_front else self._letters.append)(letter)
            self._size_bytes += len(letter.value)
            while self._size_bytes > MAX_MAILBOX_BYTES and len(self._letters) > 1:
                self._drop_oldest()
            self._on_new_front()
        self._tell()

    def get(self) -> Letter | None:
        with self._lock:
            if not self._letters:
                return None
            letter = self._letters.popleft()
            self._size_bytes -= len(letter.value)
            self._on_new_front()
            return letter

    def _on_new_front(self) -> None:
        """Called under the lock, whenever the first message may have changed."""

    def fail(self, error: Exception) -> None:
        self.failure = error
        self._tell()

    def _drop_oldest(self) -> None:
        self.get()
        if not self._has_overflowed:
            self._has_overflowed = True
            _logger.warning(
                "queue '%s' drops its oldest messages, because this process has left %d MiB of them unread; "
                "with rpc://, give ignore_result to the tasks whose results nobody reads",
                self.queue,
                MAX_MAILBOX_BYTES >> 20,
            )

    def _tell(self) -> None:
        if (on_change := self.on_change) is not None:
            on_change()


class _Caller:
    """What remains of a queue for results when its mailbox is gone: where its unread results are."""

    __slots__ = ("end", "first_unread", "is_behind", "lock", "mailbox")

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.mailbox: Callable[[], _Results | None] = lambda: None
        self.first_unread: int | None = None
        self.end = 0
        """The offset after its latest result."""
        self.is_behind = False
        """Its unread results are only in the topic."""

    def open(self, queue: str) -> _Results:
        with self.lock:
            if (mailbox := self.mailbox()) is None:
                self.is_behind = self.first_unread is not None
                self.mailbox = weakref.ref(mailbox := _Results(queue, self))
            return mailbox

    def put(self, letter: Letter, end: int) -> None:
        with self.lock:
            self.end = end
            if not self.is_behind and (mailbox := self.mailbox()) is not None:
                mailbox.put(letter)
            elif self.first_unread is None or letter.offset < self.first_unread:
                self.first_unread = letter.offset


class _Results(Mailbox):
    """The results of `rpc://` for one thread. It lasts while that thread does, or a consumer refers to it."""

    def __init__(self, queue: str, caller: _Caller) -> None:
        super().__init__(queue)
        self._caller, self._lock = caller, caller.lock
        self._catching_up = threading.Lock()

    def catch_up(self, read: Callable[[str, int, int], list[Letter]]) -> None:
        """Get the results that an earlier mailbox has left unread, or that arrived while there was none."""
        caller = self._caller
        with self._catching_up:
            with self._lock:
                if not caller.is_behind:
                    return
                start, end = caller.first_unread, caller.end
                assert start is not None, "a caller is behind only with unread results"
                caller.is_behind = False  # The feed adds the results after `end` meanwhile.
            try:
                missed = read(self.queue, start, end)
            except BaseException:
                with self._lock:
                    self._letters.clear()
                    self._size_bytes, caller.is_behind, caller.first_unread = 0, True, start
                raise
            with self._lock:
                for letter in [*missed, *iter(self.get, None)]:
                    self.put(letter)
                self._on_new_front()

    def _on_new_front(self) -> None:
        self._caller.first_unread = self._letters[0].offset if self._letters else None


class _Feed:
    """A thread that follows one topic from its present end, and fills the mailboxes that depend on it."""

    def __init__(self, client: Client, topics: Topics, own: OwnTopic) -> None:
        self.bound: list[Mailbox] = []
        self.callers: OrderedDict[str, _Caller] = OrderedDict()
        """The queues for results, which are addressed by name. The one that was used last comes last."""
        self._assembler = Assembler()
        self.is_running = True
        self._consumer = Consumer(client, reset="earliest", fetch_buffer_bytes=FETCH_BUFFER_BYTES)
        try:
            topics.with_own(own, lambda topic: self._consumer.assign([(topic, 0)], start="latest"))
        except BaseException:
            self._consumer.close()
            raise
        threading.Thread(target=self._follow, name=f"streamkeep-celery{own.value}", daemon=True).start()

    def close(self) -> None:
        self.is_running = False
        self._consumer.close()

    def _follow(self) -> None:
        try:
            for record in self._consumer:
                self._distribute(record)
        except Exception as error:  # Whoever reads one of the mailboxes gets it.
            was_closed = isinstance(error, ClosedError) and not self.is_running
            self.is_running = False
            if not was_closed:
                for mailbox in [*self.bound, *(each.mailbox() for each in list(self.callers.values()))]:
                    if mailbox is not None:
                        mailbox.fail(error)
                self._consumer.close()

    def _distribute(self, record: Record[bytes, bytes]) -> None:
        exchange, routing_key = address_of(record)
        caller = None if exchange else self.callers.get(routing_key)
        mailboxes = [
            mailbox
            for mailbox in list(self.bound)
            if any(each.matches(exchange, routing_key) for each in mailbox.bindings)
        ]
        if (caller is None and not mailboxes) or (letter := self._assembler.add(record)) is None:
            return
        if caller is not None:
            caller.put(letter, record.offset + 1)
        for mailbox in mailboxes:
            mailbox.put(letter)


class Feeds:
    """The feeds of one process. Each runs only while a mailbox depends on it."""

    def __init__(self, client: Client, topics: Topics) -> None:
        self._client, self._topics = client, topics
        self._lock = threading.RLock()
        self._feeds: dict[OwnTopic, _Feed] = {}
        self._of_this_thread = threading.local()

    def bind(self, mailbox: Mailbox, binding: Binding) -> None:
        """Have the mailbox get every matching message that is sent from now on."""
        with self._lock:
            for own in topics_for(binding):
                if mailbox not in (feed := self._feed(own)).bound:
                    feed.bound.append(mailbox)
            if binding not in mailbox.bindings:
                mailbox.bindings.append(binding)

    def expect_results(self, queue: str) -> None:
        """Note the results that are sent to this name from now on."""
        with self._lock:
            callers = self._feed(OwnTopic.REPLIES).callers
            if queue not in callers:
                _forget_an_ended_caller(callers)
                callers[queue] = _Caller()
            callers.move_to_end(queue)

    def keep_results(self, queue: str) -> None:
        """If results are expected for this name, keep them in memory until the calling thread ends."""
        feed = self._feeds.get(OwnTopic.REPLIES)
        if feed is not None and (caller := feed.callers.get(queue)) is not None:
            vars(self._of_this_thread)[queue] = caller.open(queue)

    def results(self, queue: str) -> Mailbox:
        """Return the mailbox with this name. All connections share it, as `rpc://` expects."""
        with self._lock:
            self.expect_results(queue)
            mailbox = self._feeds[OwnTopic.REPLIES].callers[queue].open(queue)
        mailbox.catch_up(self._read_results)
        return mailbox

    def _read_results(self, queue: str, start: int, end: int) -> list[Letter]:
        def read(topic: str) -> list[Letter]:
            with Consumer(self._client, reset="earliest", fetch_buffer_bytes=FETCH_BUFFER_BYTES) as consumer:
                consumer.assign([(topic, 0)], start=start)
                records, assembler = consumer.records(until={(topic, 0): end}), Assembler()
                found = (assembler.add(each) for each in records if address_of(each) == ("", queue))
                return [letter for letter in found if letter is not None]

        return self._topics.with_own(OwnTopic.REPLIES, read)

    def remove(self, mailbox: Mailbox) -> None:
        with self._lock:
            for own, feed in list(self._feeds.items()):
                feed.bound = [each for each in feed.bound if each is not mailbox]
                if (caller := feed.callers.get(mailbox.queue)) is not None and caller.mailbox() is mailbox:
                    del feed.callers[mailbox.queue]
                if not feed.bound and not feed.callers:
                    self._feeds.pop(own).close()

    def close(self) -> None:
        for feed in list(self._feeds.values()):
            feed.close()

    def _feed(self, own: OwnTopic) -> _Feed:
        if own not in self._feeds or not self._feeds[own].is_running:
            self._feeds[own] = _Feed(self._client, self._topics, own)
        return self._feeds[own]


def _forget_an_ended_caller(callers: OrderedDict[str, _Caller]) -> None:
    """Look at two for each new one, so that the callers shrink again after a burst of live threads."""
    for _ in range(2):
        if len(callers) >= MAX_CALLERS:
            queue = next(iter(callers))
            if callers[queue].mailbox() is None:
                del callers[queue]
            else:
                callers.move_to_end(queue)
