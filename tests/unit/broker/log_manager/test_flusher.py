"""Group commit: what one flush covers, how it is done, and what follows when it fails or is late."""

from __future__ import annotations

import asyncio
import errno

import pytest

from streamkeep_broker.log.directories import flusher
from streamkeep_broker.log.segment.file_cache import CachedFile
from tests.unit.broker.log_manager.flusher_bench import ROOT, Bench, Log, Target
from tests.unit.broker.log_manager.hand_worker import passes


async def test_one_flush_serves_everything_appended_in_one_pass_of_the_loop() -> None:
    bench = Bench()
    logs = [bench.log(str(number)) for number in range(3)]
    for log in [*logs, *logs]:
        bench.produce(log)
    await passes()
    assert len(bench.worker.queue) == 1
    await bench.worker.do_next()
    assert [log.flushed_end for log in logs] == [2, 2, 2]
    assert [log.heard for log in logs] == [1, 1, 1]


async def test_what_is_appended_while_a_flush_runs_is_covered_by_the_next_one_alone() -> None:
    bench = Bench()
    log = bench.log()
    bench.produce(log)
    await passes()
    for _ in range(100):
        bench.produce(log)
    await passes()
    assert len(bench.worker.queue) == 1
    await bench.worker.do_next()
    assert log.flushed_end == 1
    await bench.worker.do_next()
    assert log.flushed_end == 101
    assert not bench.worker.queue
    assert bench.disk.file_syncs == 2


async def test_who_is_in_a_hurry_does_not_wait_for_the_bytes_of_who_is_not_and_that_one_waits_once() -> None:
    bench = Bench()
    live, copied = bench.log("live"), bench.log("copied")
    copied.append()
    bench.flusher.request(copied, unhurried=True)
    bench.produce(live)
    await passes()
    bench.produce(live)
    await bench.worker.do_next()
    assert (live.flushed_end, copied.flushed_end) == (1, 0)
    await bench.worker.do_next()
    assert (live.flushed_end, copied.flushed_end) == (2, 1)
    assert not bench.worker.queue


async def test_who_is_in_no_hurry_is_flushed_though_none_of_the_hurried_can_be() -> None:
    bench = Bench()
    full, copied = bench.log("full"), bench.log("copied")

    def no_room() -> Target:
        raise OSError(errno.ENOSPC, "No space left on device")

    full.flush_target = no_room  # type: ignore[method-assign]
    copied.append()
    bench.flusher.request(copied, unhurried=True)
    bench.produce(full)
    settled = asyncio.ensure_future(bench.flusher.settle())
    await passes()
    await bench.worker.do_next()
    await settled
    assert copied.flushed_end == 1


async def test_nothing_is_called_flushed_before_it_is() -> None:
    bench = Bench()
    log = bench.log()
    bench.produce(log)
    await passes()
    assert log.flushed_end == log.heard == 0
    await bench.worker.do_next()
    bench.disk.power_cut()
    assert bench.disk.read_file(ROOT / "log") == b"x"


async def test_many_files_are_synced_on_several_threads_and_flushed_when_all_have_ended() -> None:
    bench = Bench(threads=3)
    logs = [bench.log(str(number)) for number in range(9)]
    for log in logs:
        bench.produce(log)
    await passes()
    assert len(bench.worker.queue) == 3
    for _ in range(3):
        assert not any(log.flushed_end for log in logs)
        await bench.worker.do_next()
    assert (bench.disk.file_syncs, [log.flushed_end for log in logs]) == (9, [1] * 9)
    bench.disk.power_cut()
    assert [bench.disk.read_file(log.path) for log in logs] == [b"x"] * 9


def _no_descriptor(_file: CachedFile) -> None:
    raise OSError(errno.EMFILE, "Too many open files")


async def test_a_flush_that_cannot_open_a_file_is_tried_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """And no disk is blamed. What waits for its end, to remove files, waits for the last attempt."""
    monkeypatch.setattr(flusher, "RETRY_S", 0.0)
    bench = Bench()
    log = bench.log()
    bench.produce(log)
    await passes()
    barrier = asyncio.ensure_future(bench.flusher.barrier())
    with monkeypatch.context() as short:
        short.setattr(CachedFile, "sync", _no_descriptor)
        for _ in range(3):
            await bench.worker.do_next()
    assert (log.flushed_end, barrier.done(), bench.flusher.failed) == (0, False, False)
    await bench.worker.do_next()
    assert (log.flushed_end, barrier.done()) == (1, True)


@pytest.mark.parametrize("files", [1, 9])
async def test_a_failed_flush_is_never_tried_again_and_nothing_that_waited_is_called_safe(files: int) -> None:
    bench = Bench()
    logs = [bench.log(str(number)) for number in range(files)]
    for log in logs:
        bench.produce(log)
    await passes()
    bench.produce(logs[0])
    bench.disk.fail("sync")
    await bench.worker.do_next()
    bench.disk.heal()
    bench.produce(logs[0])
    await passes()
    assert not bench.worker.queue
    assert bench.flusher.failed
    assert bench.observer.heard == ["failed: Input/output error"]
    assert [log.flushed_end for log in logs] == [0] * files
    await bench.flusher.settle()


async def test_a_flush_that_takes_too_long_is_said_and_so_is_its_end() -> None:
    bench = Bench(stall_ms=0)
    log = bench.log()
    bench.produce(log)
    async with asyncio.timeout(10):
        await bench.observer.spoken.wait()
    assert bench.observer.heard == ["late"]
    assert log.flushed_end == 0
    await bench.worker.do_next()
    assert bench.observer.heard == ["late", "answered"]
    assert log.flushed_end == 1


async def test_a_log_that_cannot_take_note_does_not_keep_the_news_from_others(
    caplog: pytest.LogCaptureFixture,
) -> None:
    bench = Bench()
    bad, good = bench.log("bad"), bench.log("good")

    def refuse() -> None:
        raise RuntimeError("no")

    bad.owner.log_advanced = refuse
    bench.produce(bad)
    bench.produce(good)
    await passes()
    await bench.worker.do_next()
    assert good.heard == 1
    assert "the flush succeeded, but updating" in caplog.text


async def test_a_forgotten_log_is_not_flushed() -> None:
    bench = Bench()
    log = bench.log()
    bench.produce(log)
    let_go: list[Log] = []
    bench.flusher.forget(log, lambda: let_go.append(log))
    assert let_go == [log]
    await passes()
    assert not bench.worker.queue
    await bench.flusher.settle()


@pytest.mark.parametrize("fails", [False, True])
async def test_a_log_forgotten_during_its_flush_is_let_go_when_that_has_ended(fails: bool) -> None:
    bench = Bench()
    log = bench.log()
    bench.produce(log)
    await passes()
    let_go: list[Log] = []
    log.needs_flush = True
    bench.flusher.forget(log, lambda: let_go.append(log))
    await passes()
    assert not let_go
    if fails:
        bench.disk.fail("sync")
    await bench.worker.do_next()
    assert let_go == [log]
    assert not bench.worker.queue


async def test_a_log_with_a_bug_in_it_leaves_nobody_waiting_without_a_word() -> None:
    bench = Bench()
    broken, good = bench.log("broken"), bench.log("good")

    def stumble() -> Target:
        raise RuntimeError("a bug")

    broken.flush_target = stumble  # type: ignore[method-assign]
    bench.produce(good)
    bench.produce(broken)
    await passes()
    assert bench.observer.heard == ["failed: RuntimeError('a bug')"]
    await bench.flusher.settle()


async def test_settling_waits_for_all_that_was_asked_for() -> None:
    bench = Bench()
    log = bench.log()
    bench.produce(log)
    settling = asyncio.ensure_future(bench.flusher.settle())
    await passes()
    bench.produce(log)
    await bench.worker.do_next()
    assert not settling.done()
    await bench.worker.do_next()
    assert settling.done()
    assert log.flushed_end == 2


async def test_a_log_without_room_to_prepare_its_flush_is_tried_again_and_holds_up_no_other() -> None:
    bench = Bench()
    cramped, good = bench.log("cramped"), bench.log("good")
    prepare = cramped.flush_target

    def refuse() -> Target:
        raise OSError(errno.ENOSPC, "No space left on device")

    cramped.flush_target = refuse  # type: ignore[method-assign]
    bench.produce(cramped)
    bench.produce(good)
    await passes()
    await bench.worker.do_next()
    assert (good.flushed_end, cramped.flushed_end) == (1, 0)
    assert set(bench.observer.heard) == {"full"}
    assert not bench.flusher.failed
    await bench.flusher.settle()
    cramped.flush_target = prepare  # type: ignore[method-assign]
    bench.flusher.retry()
    await passes()
    await bench.worker.do_next()
    assert cramped.flushed_end == 1


async def test_a_log_that_wants_another_flush_gets_one() -> None:
    bench = Bench()
    log = bench.log()
    log.needs_flush = True
    bench.produce(log)
    await passes()
    await bench.worker.do_next()
    log.needs_flush = False
    await bench.worker.do_next()
    assert not bench.worker.queue
    assert log.heard == 2


async def test_new_names_are_durable_with_the_next_flush_of_any_log() -> None:
    bench = Bench()
    log = bench.log()
    bench.disk.make_directories(ROOT / "new")
    bench.flusher.add_names(ROOT)
    log.new = False
    bench.produce(log)
    await passes()
    await bench.worker.do_next()
    bench.disk.power_cut()
    assert bench.disk.exists(ROOT / "new")
