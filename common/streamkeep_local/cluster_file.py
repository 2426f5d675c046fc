"""The format of `dev.json`, the file that lists a development cluster's processes. This module performs no
I/O.

A process is identified by pid, start time and boot id, so that a reused pid is never mistaken for it.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from enum import Enum
from itertools import pairwise
from pathlib import Path
from typing import Any

from streamkeep_local.plan import KAFKA_ADVERTISED, KAFKA_LISTEN, OUTSIDE_ADVERTISED

CLUSTER_FILE = "dev.json"
_LAYOUT = 2


class ProcessState(Enum):
    """The current state of a recorded process."""

    RUNNING = "running"
    PAUSED = "paused"
    DEAD = "dead"
    STOPPED = "stopped"
    """The user stopped this one process, as opposed to DEAD, which means that it exited or was killed."""


EXITED_STATES = (ProcessState.DEAD, ProcessState.STOPPED)


@dataclass(frozen=True, slots=True)
class ProcessRecord:
    """One process of a development cluster. `pid` is 0 if it has not been started or was stopped on request.

    `boot_id` identifies the machine's boot, and `start_ticks` is the process's start time; `system.py`
    explains both. `arguments` are the arguments of the Python interpreter that runs it.
    """

    role: str
    id: int
    pid: int
    start_ticks: int
    boot_id: str
    address: str
    data_dir: str
    log: str
    arguments: Sequence[str]

    @classmethod
    def of_service(cls, role: str, address: str, data_dir: Path, words: Sequence[str]) -> ProcessRecord:
        """Return the record of `streamctl ROLE WORDS...` before it is started."""
        return cls(
            role=role,
            id=1,
            pid=0,
            start_ticks=0,
            boot_id="",
            address=address,
            data_dir=str(data_dir),
            log=str(data_dir / "logs" / f"{role}-1.log"),
            arguments=["-m", "streamctl", role, *words],
        )

    @property
    def name(self) -> str:
        return f"{self.role} {self.id}"

    @property
    def kafka_address(self) -> str | None:
        """The address of the process's Kafka listener, if it has one."""
        return self.flag(KAFKA_ADVERTISED) or self.flag(KAFKA_LISTEN)

    @property
    def outside_address(self) -> str | None:
        """The address for SDK clients that cannot use loopback, if the process has one."""
        return self.flag(OUTSIDE_ADVERTISED)

    def flag(self, name: str) -> str | None:
        """Return the value of a command-line option of the process, by its name without leading dashes."""
        return dict(pairwise(self.arguments)).get(f"--{name}")

    def stopped(self) -> ProcessRecord:
        """Return a copy of this record that marks the process as not running."""
        return replace(self, pid=0, start_ticks=0, boot_id="")


class ClusterFileError(ValueError):
    """The cluster file is damaged, or has a format that this release cannot read."""


def encode(records: Sequence[ProcessRecord]) -> str:
    """Return the JSON text of the cluster file for these processes."""
    content = {"layout": _LAYOUT, "processes": [asdict(record) for record in records]}
    return json.dumps(content, indent=2) + "\n"


def decode(text: str) -> list[ProcessRecord]:
    """Parse the cluster file's JSON text into process records. Raises ClusterFileError."""
    try:
        content = json.loads(text)
        if content["layout"] != _LAYOUT:
            raise ClusterFileError(
                f"unknown layout version {content['layout']}: use the Streamkeep release that wrote the file"
            )
        return [_record(fields) for fields in content["processes"]]
    except (ValueError, KeyError, TypeError) as error:
        raise ClusterFileError(str(error)) from error


def _record(fields: dict[str, Any]) -> ProcessRecord:
    record = ProcessRecord(**fields)
    if not all(isinstance(number, int) for number in (record.id, record.pid, record.start_ticks)):
        raise ClusterFileError(f"the id, pid and start_ticks of {record} must be integers")
    if not all(isinstance(argument, str) for argument in record.arguments):
        raise ClusterFileError(f"{record} has an argument that is not a string")
    return record
