"""The runbook's way to take a lost topic back from its mirror, as printed, on real processes."""

import shlex
import subprocess
from contextlib import ExitStack

import pytest

from tests.integration.test_mirroring_guide import STREAMCTL, Reader
from tests.support.documents import ROOT
from tests.trials.drills.manual import RUNBOOK, commands_in, sections_in

pytestmark = pytest.mark.process


@pytest.fixture
def reader(tmp_path):
    """A reader whose link has copied the topics `orders` and `visits`, and has stopped."""
    reader = Reader(tmp_path)
    (tmp_path / "dr.toml").write_text('name = "dr"\nsource = "a"\ndestination = "b"\ntopics = ["*"]')
    with ExitStack() as stack:
        for name, port in (("a", 7101), ("b", 7301)):
            run(reader, f"dev --data-dir {name} --coordinators 1 --brokers 1 --port-base {port} --detach")
            stack.callback(run, reader, f"dev stop --data-dir {name}")
            run(reader, f"context add {name} localhost:{port}")
        stack.callback(reader.stop_link)
        for topic in ("orders", "visits"):
            run(reader, f"topic create {topic} --partitions 1 --context a")
        write(reader, "orders", "one")
        run(reader, "mirror run dr.toml")
        run(reader, "mirror status dr --max-lag 5 --context b")
        reader.stop_link()
        yield reader


def run(reader, line):
    return reader.type(f".venv/bin/streamctl {line}")


def write(reader, topic, value):
    reader.typist.shell(f"echo {value} | .venv/bin/streamctl produce {topic} --context a")


def test_a_topic_that_was_deleted_and_created_again_returns_from_its_mirror(reader):
    run(reader, "topic delete orders --yes --context a")
    run(reader, "topic create orders --context a")
    section = dict(sections_in((ROOT / RUNBOOK).read_text()))["Taking topics from a mirror"]
    *turning, reversed_link, status, switchover = map(shlex.join, commands_in(section))
    for line in turning:
        run(reader, f"{line} --yes")
    forward = [STREAMCTL, "mirror", "run", "dr.toml"]
    with subprocess.Popen(forward, cwd=reader.home, env=reader.typist.environment()) as link:
        try:
            run(reader, reversed_link)
            run(reader, f"{status} --max-lag 5")
            run(reader, f"{switchover} --yes")
            reader.stop_link()
            write(reader, "orders", "two")
            write(reader, "visits", "three")
            for cluster in ("a", "b"):
                assert run(reader, f"consume orders --count 2 --context {cluster}") == "one\ntwo\n"
            assert run(reader, "consume visits --count 1 --context b") == "three\n"
        finally:
            link.kill()
