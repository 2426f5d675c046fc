import json
import os
import secrets
import sys
from contextlib import nullcontext
from pathlib import Path

import pytest

from streamkeep.connect import Batch, Context, Refused, Unavailable
from streamkeep.connect.connectors.tap.source import TapSource

COMMAND = (sys.executable, "-S", str(Path(__file__).with_name("scripted_tap.py")))
SCHEMA = {"type": "SCHEMA", "stream": "a b", "key_properties": ["id"]}
AIRBYTE_STREAMS = [
    {"name": "a", "supported_sync_modes": ["incremental"], "source_defined_cursor": True},
    {"name": "b", "namespace": "n", "source_defined_primary_key": [["user", "id"]]},
]
CATALOGS = {
    "singer": {"streams": [{"stream": "a b"}, {"stream": "other"}]},
    "airbyte": {"type": "CATALOG", "catalog": {"streams": AIRBYTE_STREAMS}},
}


def record(number):
    return {"type": "RECORD", "stream": "a b", "record": {"id": number}}


def state(number):
    return {"type": "STATE", "value": {"at": number}}


def stream_state(name, number):
    return {"type": "STREAM", "stream": {"stream_descriptor": {"name": name}, "stream_state": {"at": number}}}


class Tap:
    def __init__(self, notes):
        self._notes = notes
        self.batches = []

    def source(self, script, protocol="singer", **settings):
        script = {"notes": str(self._notes), "discover": [CATALOGS[protocol]]} | script
        source = TapSource(
            **{"command": COMMAND, "protocol": protocol, "settings": script, "on_second_copy": "append"}
            | settings
        )
        source.context = Context(name="c", id=secrets.token_hex(8), client=None)
        return source

    async def run(self, script, **settings):
        async for batch in self.source(script, **settings).read(
            "", self.batches[-1].offset if self.batches else None
        ):
            self.batches.append(batch)

    @property
    def given(self):
        return json.loads(self._notes.read_text())

    @property
    def keys(self):
        return [[int(each.key) for each in batch.records] for batch in self.batches]


@pytest.fixture
def tap(tmp_path):
    return Tap(tmp_path / "notes")


async def test_a_failed_run_keeps_what_a_state_covers_and_the_next_starts_there(tap):
    with pytest.raises(Unavailable, match=r"status 1.*wrong password"):
        await tap.run(
            {"read": [SCHEMA, record(1), state(1), record(2), '{"type": "REC'], "error": "wrong password"}
        )
    await tap.run({"read": [SCHEMA, record(2)]})
    assert (tap.keys, tap.given["state"]) == ([[1], [2]], {"at": 1})
    assert tap.batches[0].records[0].topic == "c.a_b"


async def test_the_interval_survives_a_restart(tap):
    for interval_seconds, runs in [(3600, 1), (3600, 1), (0, 2)]:
        await tap.run({}, interval_seconds=interval_seconds, discover=False)
        assert len(tap.batches) == runs


async def test_records_beyond_the_buffer_go_out_with_the_old_state(tap):
    await tap.run({"read": [SCHEMA, record(1), record(2), record(3), state(3)]}, buffer_bytes=400)
    assert (tap.keys, tap.batches[0].offset["state"]) == ([[1, 2], [3], []], None)


async def test_numbers_keep_their_digits_noise_is_skipped_and_broken_messages_are_rejected(tap):
    value = '{"n":0.12345678901234567890,"id":123456789012345678901234}'
    await tap.run(
        {"read": ["starting", "", f'{{"type":"RECORD","stream":"s","record":{value}}}', {"type": "RECORD"}]}
    )
    (batch,) = tap.batches
    assert [each.value.decode() for each in batch.records] == [value]
    assert [why for _, why in batch.rejected] == ["malformed tap message: 'stream' is missing"]


async def test_only_the_named_streams_are_selected(tap):
    await tap.run({}, streams=("other",))
    assert [each["metadata"][0]["metadata"]["selected"] for each in tap.given["catalog"]["streams"]] == [
        False,
        True,
    ]


@pytest.mark.parametrize(
    ("script", "settings", "cause"),
    [
        ({}, {"streams": ("typo",)}, "no stream 'typo'; it has a b, other"),
        ({}, {"command": "./no-such-tap"}, "cannot run"),
        ({"discover": ["usage: ..."]}, {}, "not a catalog"),
        ({"read": [{"type": "BATCH"}]}, {}, "batch_config"),
        ({"read": [record(1), record(2) | {"stream": "a/b"}]}, {}, "share the topic"),
    ],
)
async def test_what_a_retry_cannot_fix_is_refused(tap, script, settings, cause):
    with pytest.raises(Refused, match=cause):
        await tap.run(script, **settings)


async def test_stopping_ends_the_tap_and_removes_its_settings(tap):
    batches = tap.source({"read": [state(1)], "hang": True}).read("", None)
    await anext(batches)
    folder = Path(tap.given["paths"]["config"]).parent
    assert folder.stat().st_mode & 0o077 == 0
    await batches.aclose()
    assert not folder.exists()
    with pytest.raises(ProcessLookupError):
        os.kill(tap.given["pid"], 0)


async def test_a_silent_tap_is_stopped(tap):
    with pytest.raises(Unavailable, match="idle_timeout_seconds"):
        await tap.run({"hang": True}, idle_timeout_seconds=0.1, discover=False)


async def test_a_tap_does_not_inherit_the_workers_secrets(tap, monkeypatch):
    monkeypatch.setenv("SHOP_DSN", "secret")
    await tap.run({}, environment={"OWN": "1"})
    assert {"SHOP_DSN", "OWN", "PATH"} & set(tap.given["env"]) == {"OWN", "PATH"}


async def test_airbyte_states_are_kept_per_stream_across_runs(tap):
    for states in ([stream_state("a", 1), stream_state("other", 1)], [stream_state("a", 2)], []):
        await tap.run(
            {"read": [{"type": "STATE", "state": each} for each in states]},
            protocol="airbyte",
            interval_seconds=0,
        )
    assert tap.given["state"] == [stream_state("a", 2), stream_state("other", 1)]
    assert [each["sync_mode"] for each in tap.given["catalog"]["streams"]] == ["incremental", "full_refresh"]


async def test_airbyte_records_have_their_namespace_and_primary_key(tap):
    message = {"type": "RECORD", "record": {"stream": "b", "namespace": "n", "data": {"user": {"id": 7}}}}
    await tap.run({"read": [message]}, protocol="airbyte")
    assert (tap.keys, tap.batches[0].records[0].topic) == ([[7]], "c.n.b")


async def test_airbyte_errors_count_even_with_exit_status_zero(tap):
    failed = {"type": "CONNECTION_STATUS", "connectionStatus": {"status": "FAILED", "message": "bad token"}}
    with pytest.raises(Unavailable, match="bad token"):
        await tap.source({"check": [failed]}, "airbyte").check()
    trace = {"type": "TRACE", "trace": {"type": "ERROR", "error": {"message": "rate limit"}}}
    with pytest.raises(Unavailable, match="rate limit"):
        await tap.run({"read": [trace]}, protocol="airbyte")


def airbyte_state(kind, names):
    descriptors = {"a": {"name": "a"}, "n.b": {"name": "b", "namespace": "n"}}
    streams = [{"stream_descriptor": descriptors[name], "stream_state": {"at": 1}} for name in names]
    return {
        "STREAM": [{"type": "STREAM", "stream": each} for each in streams],
        "GLOBAL": [{"type": "GLOBAL", "global": {"shared_state": {"lsn": 1}, "stream_states": streams}}],
        "LEGACY": {name: {"at": 1} for name in names},
    }[kind]


@pytest.mark.parametrize("kind", ["STREAM", "GLOBAL", "LEGACY"])
async def test_a_full_refresh_resumes_after_a_failure_and_starts_over_after_a_success(tap, kind):
    both = airbyte_state(kind, ["a", "n.b"])
    messages = [{"type": "STATE", "state": each} for each in ([{"data": both}] if kind == "LEGACY" else both)]
    with pytest.raises(Unavailable):
        await tap.run({"read": messages, "error": "crash"}, protocol="airbyte")
    await tap.run({}, protocol="airbyte")
    assert tap.given["state"] == both
    await tap.run({}, protocol="airbyte", interval_seconds=0)
    assert tap.given["state"] == airbyte_state(kind, ["a"])


async def test_an_incomplete_airbyte_stream_fails_the_run(tap):
    status = {"stream_descriptor": {"name": "a"}, "status": "INCOMPLETE"}
    with pytest.raises(Unavailable, match="stream a is incomplete"):
        await tap.run({"read": [{"type": "TRACE", "trace": {"stream_status": status}}]}, protocol="airbyte")


@pytest.mark.parametrize("protocol", ["singer", "airbyte"])
async def test_nan_is_a_string_in_records_and_stays_a_number_in_the_state(tap, protocol):
    row, cursor = {"n": [float("nan"), float("-inf")], "text": 'a "NaN"'}, {"a": float("inf")}
    messages = {
        "singer": [{"type": "RECORD", "stream": "a", "record": row}, {"type": "STATE", "value": cursor}],
        "airbyte": [
            {"type": "RECORD", "record": {"stream": "a", "data": row}},
            {"type": "STATE", "state": {"data": cursor}},
        ],
    }
    await tap.run({"read": [json.dumps(each) for each in messages[protocol]]}, protocol=protocol)
    await tap.run({}, protocol=protocol, interval_seconds=0)
    assert json.loads(tap.batches[0].records[0].value) == row | {"n": ["NaN", "-Infinity"]}
    assert tap.given["state"] == cursor


@pytest.mark.parametrize(
    ("stream", "metadata", "chosen"),
    [
        ({}, {}, ["FULL_TABLE", None]),
        ({}, {"valid-replication-keys": ["at"]}, ["INCREMENTAL", "at"]),
        ({}, {"valid-replication-keys": ["at", "id"]}, ["FULL_TABLE", None]),
        ({"replication_key": "id"}, {"valid-replication-keys": ["at", "id"]}, ["INCREMENTAL", "id"]),
        ({}, {"valid-replication-keys": ["at"], "replication-method": "LOG_BASED"}, ["LOG_BASED", None]),
        ({}, {"valid-replication-keys": ["at"], "forced-replication-method": "FULL_TABLE"}, [None, None]),
        ({"replication_method": "FULL_TABLE"}, {"valid-replication-keys": ["at"]}, [None, None]),
    ],
)
async def test_a_stream_gets_a_method_unless_one_is_named(tap, stream, metadata, chosen):
    catalog = {"streams": [{"stream": "a", **stream, "metadata": [{"breadcrumb": [], "metadata": metadata}]}]}
    for _ in range(2):
        await tap.run({"discover": [catalog]}, interval_seconds=0)
        given = tap.given["catalog"]["streams"][0]["metadata"][0]["metadata"]
        assert [given.get("replication-method"), given.get("replication-key")] == chosen


@pytest.mark.parametrize("is_file", [False, True])
async def test_a_catalog_file_and_a_tap_that_has_run_without_methods_get_none(tap, tmp_path, is_file):
    metadata = {"valid-replication-keys": ["at"], "selected": True}
    catalog = {"streams": [{"stream": "a", "metadata": [{"breadcrumb": [], "metadata": metadata}]}]}
    (file := tmp_path / "catalog").write_text(json.dumps(catalog))
    tap.batches += [] if is_file else [Batch([], {"state": None, "finished_ms": 1})]
    for _ in range(2):
        await tap.run({"discover": [catalog]}, catalog=str(file) if is_file else None, interval_seconds=0)
        assert tap.given["catalog"]["streams"][0]["metadata"][0]["metadata"] == metadata


@pytest.mark.parametrize("protocol", ["singer", "airbyte"])
async def test_the_topic_of_a_stream_with_a_key_is_compacted_unless_streams_may_share_it(tap, protocol):
    rows = [{"type": "RECORD", "record": {"stream": "b", "namespace": "n", "data": {"user": {"id": 1}}}}]
    script = {"read": [SCHEMA, record(1)] if protocol == "singer" else rows}
    source = tap.source(script, protocol)
    (topic,) = [each.topic async for batch in source.read("", None) for each in batch.records]
    assert source.topic_spec(topic).settings == {"cleanup_policy": "compact"}
    assert source.topic_spec("c.other").settings == {}
    source.context.routed = lambda _topic: "all"
    assert source.topic_spec(topic).settings == {}


@pytest.mark.parametrize(
    ("protocol", "stream", "is_repeated"),
    [
        ("singer", {"stream": "a"}, True),
        ("singer", {"stream": "a", "key_properties": ["id"]}, False),
        ("singer", {"stream": "a", "replication_key": "at"}, False),
        ("airbyte", {"name": "a"}, True),
        *(("airbyte", each, False) for each in AIRBYTE_STREAMS),
    ],
)
async def test_a_stream_without_a_key_and_a_cursor_is_read_only_once(tap, protocol, stream, is_repeated):
    catalog = {"streams": [stream]}
    script = {"discover": [catalog if protocol == "singer" else {"type": "CATALOG", "catalog": catalog}]}
    source = tap.source(script, protocol, on_second_copy="stop")
    refusal = pytest.raises(Refused, match=r"'a'.*on_second_copy") if is_repeated else nullcontext()
    with refusal:
        await source.check()
    source.context.once = True
    (batch,) = [each async for each in source.read("", None)]
    with refusal:
        await anext(source.read("", batch.offset))
