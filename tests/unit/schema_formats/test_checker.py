"""The checker's child process survives whatever a schema does to it."""

import asyncio
import json
import os
import signal
import sys

import pytest

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.child_process import ChildProcess
from streamkeep_services.registry.checker import CheckerUnavailableError, InProcessChecker, ProcessChecker

INT, LONG = Schema("AVRO", '"int"'), Schema("AVRO", '"long"')
# Matching this value with this pattern takes years.
SLOW = Schema("JSON", '{"pattern": "^(a+)+$"}'), Schema("JSON", json.dumps({"const": "a" * 60 + "b"}))


@pytest.fixture
def children(monkeypatch):
    started, start = [], ChildProcess.start

    async def recording(*arguments, **options):
        started.append(await start(*arguments, **options))
        return started[-1]

    monkeypatch.setattr(ChildProcess, "start", recording)
    return started


@pytest.fixture
async def checker():
    checker = ProcessChecker(time_limit_s=120)
    yield checker
    await checker.close()


async def test_one_child_answers_concurrent_requests_like_the_pure_functions(checker, children):
    proto = Schema(
        "PROTOBUF", 'import "a.proto"; message B { optional A a = 1; }', (("a.proto", "message A {}"),)
    )
    schemas = [INT, proto, Schema("JSON", '{"title": "größe\\n"}')]
    assert await asyncio.gather(*map(checker.parse, schemas)) == [parse(each) for each in schemas]
    assert await checker.problems(INT, LONG) == problems(INT, LONG) != []
    with pytest.raises(InvalidSchemaError, match=r'1:22: "B" is not defined'):
        await checker.parse(Schema("PROTOBUF", "message A { optional B b = 1; }"))
    assert len(children) == 1


async def test_a_slow_schema_is_refused_and_the_next_is_checked(checker, children):
    checker._time_limit_s = 0.2
    with pytest.raises(InvalidSchemaError, match=r"takes more than 0\.2 s"):
        await checker.problems(*SLOW)
    assert await children[0].wait() == -signal.SIGKILL
    checker._time_limit_s = 120
    assert await checker.problems(LONG, INT) == []


async def test_a_cancelled_request_does_not_hold_up_or_answer_the_next(checker):
    await checker.parse(INT)
    slow = asyncio.create_task(checker.problems(*SLOW))
    await asyncio.sleep(0)
    slow.cancel()
    assert await checker.parse(LONG) == parse(LONG)
    assert slow.cancelled()


async def test_a_child_that_was_killed_is_replaced(checker, children):
    await checker.parse(INT)
    os.kill(children[0].pid, signal.SIGKILL)
    assert await checker.parse(LONG) == parse(LONG)


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux limits the child's memory")
async def test_a_schema_that_needs_too_much_memory_is_refused():
    checker = ProcessChecker(time_limit_s=120, memory_limit_bytes=80 * MIB)
    large = json.dumps({"type": "int", "notes": [{}] * 250_000})
    try:
        await checker.parse(INT)
        with pytest.raises(InvalidSchemaError, match="80 MiB of memory"):
            await checker.parse(
                Schema("JSON", "{}", tuple((str(n), large.replace("int", "null")) for n in range(7)))
            )
        assert await checker.parse(LONG) == parse(LONG)
    finally:
        await checker.close()


async def test_a_closed_checker_starts_no_child(checker, children):
    await checker.close()
    with pytest.raises(CheckerUnavailableError):
        await checker.parse(INT)
    assert not children


async def test_bytes_that_become_a_string_are_allowed_and_logged(caplog):
    assert await InProcessChecker().problems(Schema("AVRO", '"string"'), Schema("AVRO", '"bytes"')) == []
    assert "bytes are read as a string" in caplog.text
