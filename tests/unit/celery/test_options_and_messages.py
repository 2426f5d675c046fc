"""Which options and arguments are accepted, how messages are stored, and when they expire."""

import json
import runpy
from datetime import UTC, datetime
from types import SimpleNamespace

import pytest
from celery import signals
from celery.contrib.testing import worker as testing_worker
from celery.worker import WorkController
from kombu import Connection
from kombu.common import oid_from
from kombu.utils import uuid

from streamkeep_celery import RefusedError, cluster, envelopes, letters
from streamkeep_celery.arguments import check_arguments, message_ttl_ms
from streamkeep_celery.options import Options
from streamkeep_celery.routes import is_for_results
from tests.support import release


def options_of(**given):
    return Options.of(Connection("streamkeep://host", transport_options=given))


@pytest.mark.parametrize(
    ("name", "value", "words"),
    [
        ("global_keyprefix", "staging:", "prefix in the URL's path"),
        ("fanout_prefix", "/staging.", "prefix in the URL's path"),
        ("deadletter_queue", "lost", "error for its sender"),
        ("workers", {"max_losses": 1}, "remove them"),
    ],
)
def test_an_option_that_would_be_ignored_is_refused_by_name(name, value, words):
    with pytest.raises(ValueError, match=words) as refusal:
        options_of(visibility_timeout=5, **{name: value})
    assert name in str(refusal.value) and "visibility_timeout" not in str(refusal.value)


def test_options_that_only_tune_redis_or_kombu_change_nothing():
    given = {"visibility_timeout": 9, "fanout_prefix": True, "global_keyprefix": "", "max_retries": 3}
    assert options_of(**given) == options_of()


@pytest.mark.parametrize(
    ("first", "second"),
    [("ann:pw@a", "b"), ("a", "ann:pw@b"), ("ann:pw@a", "ann@b"), ("ann:pw@a", "ann:no@b"), ("a", "b?ssl=1")],
)
def test_urls_that_would_change_the_login_after_a_failure_are_refused_at_once(first, second):
    with pytest.raises(ValueError, match="give each the same"):
        Options.of(Connection(f"streamkeep://{first};streamkeep://{second}"))


def test_arguments_are_refused_together_unless_they_are_honoured_or_only_tune():
    check_arguments("queue 'q'", {"x-queue-type": "quorum", "x-max-priority": 9, "x-a": 1}, "x-a")
    with pytest.raises(RefusedError, match=r"queue 'q' .* max_length \(.*; x-queue-type; x-new$"):
        check_arguments("queue 'q'", {"x-max-length": 1, "x-queue-type": "stream", "x-new": 0})
    for wrong in (-1, "soon", float("nan")):
        with pytest.raises(RefusedError, match="0 or more"):
            message_ttl_ms("q", {"x-message-ttl": wrong})


def message(body="", headers=None, **properties):
    return {
        "body": body,
        "content-type": "application/json",
        "content-encoding": "utf-8",
        "headers": headers or {},
        "properties": {"delivery_info": {}, **properties},
    }


BODIES = [
    json.dumps(["Жук", "😀", "\\u0416", '"\n\x7f\0\u2028', 1e22, {"é": None}]),
    json.dumps(["\ud800"]),
    '[ "\\u0416" ]',
    '["\\u00E9", "é"]',
    '{"\\u00e9": 1, "\\u00e9": 2}',
]


@pytest.mark.parametrize("body", [*BODIES, "\\u and no JSON", "[" * 5_000 + '"\\u00e9"'], ids=len)
def test_a_body_comes_back_byte_for_byte(body):
    sent = message(body, {"note": "é\ud800"})
    assert envelopes.decode(envelopes.encode(sent)) == sent | {"body": body.encode()}


def test_text_takes_no_more_space_than_in_utf_8():
    text = "Съешь ещё этих булок. " * 1_000
    assert len(envelopes.encode(message(json.dumps([text])))) < len(text.encode()) + 300


def test_this_release_and_the_last_read_each_others_messages(tmp_path):
    path = "client/streamkeep_celery/envelopes.py"
    old = runpy.run_path(str(release.unpack(release.LAST_RELEASE, tmp_path, path) / path))
    for body in BODIES:
        assert json.loads(old["decode"](envelopes.encode(message(body)))["body"]) == json.loads(body)
        assert envelopes.decode(old["encode"](message(body)))["body"] == body.encode()


def test_the_shorter_time_to_live_counts():
    for own, of_queue in [("1000", None), (None, 1_000), ("1000", 9_000), ("9000", 1_000), ("?", 1_000)]:
        sent = message(expiration=own)
        for envelope, ttl_ms in [(sent, of_queue), (envelopes.with_ttl(sent, of_queue), None)]:
            assert not envelopes.has_expired(envelope, 5_000, 6_000, ttl_ms)
            assert envelopes.has_expired(envelope, 5_000, 6_001, ttl_ms)
    assert not envelopes.has_expired(message(), 0, 2**50, None)


def test_a_task_does_not_age_before_its_eta_and_celery_itself_applies_expires():
    at_9_s = datetime.fromtimestamp(9, UTC).isoformat()
    later = message(headers={"task": "t", "eta": at_9_s})
    assert [envelopes.has_expired(later, 0, now_ms, 1_000) for now_ms in (10_000, 10_001)] == [False, True]
    expiring = message(headers={"task": "t", "expires": at_9_s}, expiration="9000")
    assert not envelopes.has_expired(expiring, 0, 99_000, None)


def test_only_the_queue_of_a_calling_thread_is_for_results():
    assert is_for_results(oid_from(object()))
    assert not any(map(is_for_results, ["orders", uuid(), f"{oid_from(object())}.orders"]))


def test_pieces_are_joined_among_others_and_never_without_their_beginning(monkeypatch):
    monkeypatch.setattr(letters, "PIECE_BYTES", 2)
    first, second, late = (letters.cut(each) for each in (b"abcde", b"fgh", b"ijkl"))
    assembler, found = letters.Assembler(), []
    for offset, (value, header) in enumerate([late[1], first[0], *second, (b"whole", ""), *first[1:]]):
        headers = [(letters.PIECE_HEADER, header.encode())] if header else []
        found.append(
            assembler.add(SimpleNamespace(value=value, headers=headers, timestamp_ms=7, offset=offset))
        )
    assert list(filter(None, found)) == [(b"fgh", 7, 2), (b"whole", 7, 4), (b"abcde", 7, 1)]


def test_a_worker_inside_a_test_leaves_the_test_a_caller(monkeypatch):
    monkeypatch.setattr(cluster, "THIS_PROGRAM", cluster.Program())
    for kind, is_worker in [(testing_worker.TestWorkController, False), (WorkController, True)]:
        signals.worker_init.send(sender=object.__new__(kind))
        assert cluster.THIS_PROGRAM.is_worker is is_worker
