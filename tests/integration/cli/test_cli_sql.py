"""`streamctl sql`, and the restricted process that runs the console's queries."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import select
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pyarrow.parquet
import pytest

from streamctl.errors import CommandError, ExitCode
from streamctl.sql.restricted import run_query
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.child_process import ChildProcess
from tests.support.cli.program import TIMEOUT_S, Streamctl, is_running

pytestmark = pytest.mark.process

ENDLESS = "select sum(hash(n + range)) from sql_numbers, range(10000000000000)"


@pytest.fixture(scope="module")
def streamctl(shared_cluster) -> Streamctl:
    streamctl = shared_cluster.streamctl()
    if "sql_numbers" not in streamctl("topic", "list", "-o", "name").out.decode().split():
        streamctl("topic", "create", "sql_numbers", "--partitions", "1")
        words = (b'{"n": %d, "m": %s}\n' % (n, b'"NA"' if n == 600 else b"1") for n in range(1_200))
        streamctl.produce("sql_numbers", b"".join(words))
    return streamctl


@pytest.fixture
def spill(tmp_path: Path, monkeypatch) -> Path:
    """The folder in which queries create their spill folders."""
    (folder := tmp_path / "spill").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    return folder


@pytest.fixture
def children(monkeypatch) -> list[int]:
    """The ids of the processes that `run_query` has started."""
    pids, start = [], ChildProcess.start

    async def recording(*arguments, **options):
        pids.append((child := await start(*arguments, **options)).pid)
        return child

    monkeypatch.setattr(ChildProcess, "start", recording)
    return pids


def test_results_are_printed_as_a_table_json_or_csv(streamctl: Streamctl, tmp_path: Path) -> None:
    query = "select n, n / 4 as f, null as x from sql_numbers where _offset in (9, 10)"
    table = streamctl("sql", query)
    assert table.out.decode().splitlines() == [" n     f  x", " 9  2.25  NULL", "10   2.5  NULL"]
    assert "2 records read, 1,198 skipped" in table.err
    assert streamctl("sql", query, "-o", "csv").out == b"n,f,x\n9,2.25,\n10,2.5,\n"
    assert json.loads(streamctl("sql", query, "-o", "json").out.splitlines()[0]) == {
        "n": 9,
        "f": 2.25,
        "x": None,
    }
    assert "first 2 rows" in streamctl("sql", "select n from sql_numbers", "--max-rows", "2").err
    streamctl("sql", f"copy (select n from sql_numbers) to '{tmp_path}/n.parquet'")
    assert pyarrow.parquet.read_table(tmp_path / "n.parquet")["n"].to_pylist() == list(range(1_200))


def test_a_record_that_does_not_fit_is_named_with_the_options_that_help(streamctl: Streamctl) -> None:
    query = ("sql", "select count(m) from sql_numbers", "-o", "csv")
    failed = streamctl(*query, expect=ExitCode.FAILED)
    assert "partition 0, offset 600" in failed.err and "--columns m=text" in failed.err
    assert (failed.out, streamctl(*query, "--columns", "m=text,p=decimal(9,2)").out.split()[1]) == (
        b"",
        b"1200",
    )
    nulled = streamctl(*query, "--on-error", "null")
    assert nulled.out.split()[1] == b"1199" and "1 of the records did not fit" in nulled.err


@pytest.mark.parametrize(
    "options",
    [["--since", "14:30"], ["--since", "1h", "--until", "2h"], ["--columns", "n=int"], ["--memory", "1"]],
)
def test_invalid_options_are_usage_errors(bare: Streamctl, options: list[str]) -> None:
    bare("sql", "select 1", *options, expect=ExitCode.USAGE)


def test_a_closed_pipe_ends_the_query_quietly(streamctl: Streamctl) -> None:
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with streamctl.start(
        "sql", "select n from sql_numbers, range(1000000000)", "-o", "csv", **pipes
    ) as process:
        assert process.stdout.readline() == b"n\n"
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(TIMEOUT_S) >= 0


def test_a_terminal_shows_progress_and_ctrl_c_cancels(streamctl: Streamctl, monkeypatch) -> None:
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.delenv("NO_COLOR", raising=False)
    screen, terminal = pty.openpty()
    with streamctl.start("sql", ENDLESS, stdout=subprocess.PIPE, stderr=terminal) as process:
        try:
            shown = b""
            while b"of about 1,200 records" not in shown:
                assert select.select([screen], [], [], TIMEOUT_S)[0], shown
                shown += os.read(screen, 4_096)
            process.send_signal(signal.SIGINT)
            assert process.wait(TIMEOUT_S) == ExitCode.INTERRUPTED
        finally:
            process.kill()
            os.close(screen)
            os.close(terminal)
    assert list(streamctl.home.glob("streamctl-sql-*")) == []


def test_a_console_query_reads_times_and_objects_as_the_command_does(streamctl, spill) -> None:
    streamctl("topic", "create", "sql_stored", "--partitions", "1")
    streamctl.produce("sql_stored", b'{"t": "2024-03-25T10:00:00+02:00", "s": {"x": 1}}\n')
    query = "select t, s::varchar, json_exists(s, '$.y') from (from sql_stored)"
    result = asyncio.run(run_query(query, streamctl.bootstrap, {}))
    assert result.rows == [["2024-03-25 08:00:00+00", '{"x":1}', "false"]]


async def test_a_console_query_returns_text_up_to_the_row_limit(streamctl, spill) -> None:
    query = "select 73314510714175489 + n as id, null::text as x from sql_numbers order by n"
    result = await run_query(query, streamctl.bootstrap, {}, max_rows=2)
    assert result.columns == [("id", "BIGINT"), ("x", "VARCHAR")]
    assert result.rows == [["73314510714175489", None], ["73314510714175490", None]]
    assert (result.is_truncated, result.records_read) == (True, 1_200)
    assert list(spill.iterdir()) == []


async def test_a_console_result_is_limited_in_bytes(streamctl) -> None:
    result = await run_query("select repeat('x', 5000000) from range(5)", streamctl.bootstrap, {})
    assert (len(result.rows), result.is_truncated) == (3, True)


async def test_a_console_query_runs_in_the_restricted_session(streamctl, tmp_path: Path) -> None:
    (file := tmp_path / "private.txt").write_text("private")
    with pytest.raises(CommandError, match="disabled"):
        await run_query(f"from read_text('{file}')", streamctl.bootstrap, {})


async def test_a_console_query_cannot_exceed_its_memory(streamctl) -> None:
    with pytest.raises(CommandError, match=r"(?i)memory|alloc"):
        await run_query(
            "select len(repeat('x', 2000000000 + range)) from range(1)",
            streamctl.bootstrap,
            {},
            memory_bytes=64 * MIB,
        )


async def test_a_console_query_is_killed_at_its_time_limit(streamctl, spill, children) -> None:
    with pytest.raises(CommandError, match=r"stopped after 0\.2 s"):
        await run_query(ENDLESS, streamctl.bootstrap, {}, timeout_s=0.2)
    assert not is_running(children[0]) and list(spill.iterdir()) == []


async def test_cancelling_kills_the_child_which_has_no_secrets_in_its_environment(
    streamctl, spill, children, monkeypatch
) -> None:
    monkeypatch.setenv("STREAMKEEP_PASSWORD", "the console's own")
    counts = asyncio.Queue()
    query = asyncio.create_task(run_query(ENDLESS, streamctl.bootstrap, {}, on_progress=counts.put_nowait))
    async with asyncio.timeout(TIMEOUT_S):
        while not await counts.get():
            pass
    environment = await asyncio.to_thread(Path(f"/proc/{children[0]}/environ").read_bytes)
    query.cancel()
    with pytest.raises(asyncio.CancelledError):
        await query
    assert b"STREAMKEEP" not in environment
    assert not is_running(children[0]) and list(spill.iterdir()) == []


def test_the_child_ends_and_cleans_up_when_its_parent_is_killed(streamctl, spill) -> None:
    program = (
        "import asyncio, os, sys; from streamctl.sql.restricted import run_query; "
        "asyncio.run(run_query(*sys.argv[1:], {}, on_progress=lambda _: os.kill(os.getpid(), 9)))"
    )
    command = [sys.executable, "-c", program, ENDLESS, streamctl.bootstrap]
    # The child inherits the pipe, so this returns only once the child has exited too.
    environment = os.environ | {"TMPDIR": str(spill)}
    done = subprocess.run(command, env=environment, stderr=subprocess.PIPE, timeout=TIMEOUT_S, check=False)
    assert done.returncode == -signal.SIGKILL and list(spill.iterdir()) == []
