"""Applications in frameworks that are built on Kafka's clients, against `streamctl dev`."""

import json
import shlex
import subprocess
from pathlib import Path

from tests.support.documents import ROOT
from tests.support.waiting import DEADLINE_S

PYTHON = ROOT / ".bench/kafka-frameworks/bin/python"
APPLICATIONS = Path(__file__).with_name("applications")


def run(dev, application, *arguments):
    command = [PYTHON, APPLICATIONS / application, dev.kafka_bootstrap, *arguments]
    subprocess.run(command, check=True, timeout=DEADLINE_S)


def write(dev, topic, *values, key="k"):
    lines = shlex.join(map(json.dumps, values))
    dev.shell(f"printf '%s\\n' {lines} | .venv/bin/streamctl produce {topic} -k {key}")


def read(dev, topic):
    return [json.loads(line) for line in dev.shell(f".venv/bin/streamctl consume {topic} -e").splitlines()]


def test_faststream_consumes_and_publishes(dev):
    dev.shell(".venv/bin/streamctl topic create users")
    write(dev, "users", *({"name": name, "age": 30} for name in ("Ann", "Bob", "Cy")))
    run(dev, "faststream_app.py")

    assert sorted(each["text"] for each in read(dev, "greetings")) == [
        "Hello Ann, 30",
        "Hello Bob, 30",
        "Hello Cy, 30",
    ]


def test_quix_streams_restores_its_state_from_the_changelog(dev, tmp_path):
    dev.shell(".venv/bin/streamctl topic create orders --partitions 2")
    write(dev, "orders", {"amount": 1}, {"amount": 2}, key="ann")
    run(dev, "quix_app.py", tmp_path / "first", "2", "exactly-once")
    write(dev, "orders", {"amount": 4}, key="ann")
    run(dev, "quix_app.py", tmp_path / "empty", "1", "at-least-once")

    assert read(dev, "totals") == [{"total": 1}, {"total": 3}, {"total": 7}]
