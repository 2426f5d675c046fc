"""Stores on disk are restored in large writes, beside the event loop."""

import threading

import pytest

from streamkeep.blocking import Producer
from streamkeep.blocking.portal import THREAD_NAME
from streamkeep.streams import App
from streamkeep.streams.runtime import loading
from streamkeep.streams.runtime.disk_backends import DiskBackend
from tests.integration.test_streams import cluster, running, topic

__all__ = ["cluster", "topic"]


@pytest.mark.parametrize("write_bytes", [1, 10**9])
def test_a_restore_applies_updates_and_deletions_in_order(cluster, topic, tmp_path, monkeypatch, write_bytes):
    app, rows = App(topic), {}
    app.table(topic, key=bytes, value=bytes)
    for every, value in ((1, b"old"), (2, None), (3, b"new")):
        changes = {b"%d" % number: value for number in range(0, 2_000, every)}
        rows |= changes
        with Producer(cluster.bootstrap) as producer:
            producer.send_many(topic, list(changes.values()), keys=list(changes))
        app.run(cluster.bootstrap, until="end")
    threads, write = [], DiskBackend.write
    monkeypatch.setattr(loading, "_WRITE_BYTES", write_bytes)
    monkeypatch.setattr(
        DiskBackend, "write", lambda *given: threads.append(threading.current_thread().name) or write(*given)
    )
    app = App(topic, store="sqlite", state_dir=tmp_path)
    table = app.table(topic, key=bytes, value=bytes)
    with running(cluster, app):
        assert dict(table.items()) == {key: value for key, value in rows.items() if value}
    assert THREAD_NAME not in threads and (len(threads) == 2) == (write_bytes > 1)
