"""A read-only, continuously updated dict of a topic's latest values, which needs no `App`."""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from typing import TypeVar

import msgspec

from streamkeep._cluster.client import client_for
from streamkeep.blocking.client import Bootstrap, on_loop
from streamkeep.blocking.handle import Handle
from streamkeep.security import Credentials, Tls
from streamkeep.streams.codecs import Format, codec_of, key_codec
from streamkeep.streams.null_keys import with_null_key
from streamkeep.streams.runtime.loading import TopicCopy
from streamkeep.streams.times import Duration, duration_ms

K = TypeVar("K")
V = TypeVar("V")


class View(Handle, Mapping[K, V]):
    """A read-only mapping with the latest committed value of each key of a topic. It is held in memory and
    updated in the background.

    `bootstrap` is the cluster's bootstrap addresses or a `streamkeep.blocking.Client`. The constructor
    returns once it has loaded all records that were acknowledged before the call, so it waits for
    transactions that are open on the topic. With a `timeout` it raises NotReadyError if that takes longer. If
    a key is in several partitions, as after partitions were added, the record with the newest timestamp wins.

    For a topic that `to_rows` writes, `key` is the type of the one key column, a tuple of the key columns'
    types in their order, or a frozen class with their names. A NULL is None.

    Reads are thread-safe and never block. They raise an error if the background updates have failed, or if
    they are made in a forked child process. Use the view as a context manager, or `close` it.
    """

    def __init__(
        self,
        bootstrap: Bootstrap,
        topic: str,
        *,
        key: Format[K],
        value: Format[V],
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        timeout: Duration | None = None,
    ) -> None:
        self._key, self._read_value = key_codec(key), codec_of(value).row_reader()
        if self._key.name in ("str", "json"):  # A table of groups can have the key None.
            self._key = with_null_key(self._key)
        timeout_s = None if timeout is None else duration_ms(timeout, "timeout") / 1_000
        shared = on_loop(bootstrap)
        client = client_for(shared, tls, credentials)
        self._copy = TopicCopy(client, topic, self._key, owns_client=client is not shared)
        super().__init__(self._copy, bootstrap)
        try:
            self._call(self._copy.start, timeout_s)
        except BaseException:
            self.close()
            raise

    def __getitem__(self, key: K) -> V:
        data = self._rows().get(self._key.encode(key))
        if data is None:
            raise KeyError(key)
        value: V = self._read_value(data)
        return value

    def __iter__(self) -> Iterator[K]:
        return map(self._decode_key, self._rows().copy())

    def __len__(self) -> int:
        return len(self._rows())

    def items(self) -> ItemsView[K, V]:
        """Return a snapshot of the items, which later updates and deletions do not affect."""
        return self._snapshot().items()

    def values(self) -> ValuesView[V]:
        """Return a snapshot of the values, which later updates and deletions do not affect."""
        return self._snapshot().values()

    def close(self) -> None:
        """Stop updating the view. It can still be read, and keeps the values that it has."""
        self._leave(self._copy.close)

    def _snapshot(self) -> dict[K, V]:
        return {self._decode_key(key): self._read_value(data) for key, data in self._rows().copy().items()}

    def _decode_key(self, data: bytes) -> K:
        try:
            key: K = self._key.decode(data)
        except msgspec.ValidationError as error:
            # A row's key that fits no reading of the declared type is kept as written, so msgspec's own
            # message is about its form, and not about the column that does not fit.
            raise msgspec.ValidationError(
                f"the key {data[:200]!r} does not fit the view's key= ({error}). Declare a type that fits "
                "every key; a column that can be NULL needs None, as in key=tuple[str | None, int]"
            ) from error
        return key

    def _rows(self) -> dict[bytes, bytes]:
        self._check_process()
        self._copy.check()
        return self._copy.rows
