"""Stores the state of development clusters: a process list and a lock file in each data directory.

A per-user registry lists these directories, so that `dev status` and `dev stop` can find a cluster without
being given its directory. A copy of each process list is kept beside it, so that the processes can still be
stopped after their directory was removed.
"""

from __future__ import annotations

import hashlib
import json
import os
import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from streamkeep_local.cluster_file import CLUSTER_FILE, ClusterFileError, ProcessRecord, decode, encode
from streamkeep_local.failures import ClusterBusyError, LocalClusterError
from streamkeep_local.plan import COORDINATOR, ROLES
from streamkeep_local.processes import is_alive
from streamkeep_local.system import lock
from streamkeep_local.xdg import base_directory

LOCK_FILE = "dev.lock"
PORTS_FILE = "ports.json"
START_FILE = "dev.start"
STOPS_FILE = "dev.stops"


def default_data_dir() -> Path:
    """Return the default data directory: streamkeep/dev under $XDG_DATA_HOME, or else ~/.local/share."""
    return base_directory("XDG_DATA_HOME", ".local/share") / "streamkeep" / "dev"


class ClusterStore:
    """Reads and writes the files that record the processes and ports of the development cluster in one data
    directory. With `listed`, the directory is also added to the user's registry of clusters.
    """

    def __init__(self, data_dir: Path, *, listed: bool = True) -> None:
        self.data_dir = data_dir
        self._file = data_dir / CLUSTER_FILE
        self._pointer = _list_directory() / hashlib.sha256(os.fsencode(data_dir)).hexdigest()[:16]
        self._copy = _list_directory().with_name("dev-processes") / self._pointer.name
        self._listed = listed

    def read(self) -> list[ProcessRecord]:
        """Return the cluster's recorded processes, or an empty list if the cluster has been stopped.

        Raises LocalClusterError if the file that lists them is unreadable.
        """
        try:
            records = decode(self._file.read_text())
        except FileNotFoundError:
            return self._orphans()
        except (ClusterFileError, UnicodeDecodeError) as error:
            raise LocalClusterError(
                f"{self._file} cannot be read by this version ({error}): stop any of the cluster's "
                "processes that are still running, then remove that file"
            ) from error
        # A list that was copied or moved here names the processes of another directory.
        is_foreign = bool(records) and Path(records[0].log).parent.parent.resolve() != self.data_dir.resolve()
        return [] if is_foreign else records

    @property
    def has_list(self) -> bool:
        """Whether the process list is in the data directory, as it is unless that was removed or moved."""
        return self._file.exists()

    def _orphans(self) -> list[ProcessRecord]:
        """Return the copy of a process list that was removed, if any of its processes still runs."""
        try:
            records = decode(self._copy.read_text())
        except (OSError, ValueError):  # the cluster was stopped, or no copy could be written
            return []
        return records if any(map(is_alive, records)) else []

    def write(self, records: Sequence[ProcessRecord]) -> None:
        """Atomically replace the cluster's list of processes with `records`."""
        _write_atomically(self._file, encode(records))
        if self._listed:
            with suppress(OSError):  # without a writable home, --data-dir still finds the cluster
                self._pointer.parent.mkdir(parents=True, exist_ok=True)
                self._pointer.write_text(str(self.data_dir))
                self._copy.parent.mkdir(exist_ok=True)
                _write_atomically(self._copy, encode(records))

    def replace(self, record: ProcessRecord) -> None:
        """Replace the record of the process with the same name."""
        self.write([record if known.name == record.name else known for known in self.read()])

    def begin_start(self) -> str:
        """Return a new id for the cluster that is about to start, and forget the earlier one's stops."""
        _write_atomically(self.data_dir / START_FILE, start_id := secrets.token_hex(8))
        (self.data_dir / STOPS_FILE).unlink(missing_ok=True)
        return start_id

    def has_started_since(self, start_id: str) -> bool:
        """Return whether the directory's files belong to a later start than that one."""
        try:
            return (self.data_dir / START_FILE).read_bytes() != start_id.encode()
        except FileNotFoundError:  # earlier releases store no id
            return self.has_list

    def announce_stop(self, record: ProcessRecord) -> None:
        """Record that this process is about to be stopped on request.

        A cluster in the foreground cannot read the exit status of a process that another command has started.
        """
        # A full disk must not keep the process running. Its end then counts as a failure.
        with suppress(OSError), (self.data_dir / STOPS_FILE).open("ab") as file:
            file.write(_stop_line(record))

    def was_stopped(self, record: ProcessRecord) -> bool:
        """Return whether a command has announced that it stops this process."""
        try:
            with (self.data_dir / STOPS_FILE).open("rb") as file:
                return _stop_line(record) in file
        except FileNotFoundError:
            return False

    def read_ports(self) -> dict[str, int]:
        """Return the ports of the last start, by process name. They are kept after the processes stop."""
        try:
            ports = json.loads((self.data_dir / PORTS_FILE).read_bytes())
        except FileNotFoundError:
            return {}
        except ValueError:
            ports = None
        if not isinstance(ports, dict) or not all(isinstance(port, int) for port in ports.values()):
            raise LocalClusterError(
                f"{self.data_dir / PORTS_FILE} is damaged: write the processes' ports into it again, as in"
                ' {"coordinator 1": 7101}, or remove it if they are the default ones'
            )
        return ports

    def write_ports(self, ports: Mapping[str, int]) -> None:
        """Save these ports by process name, keeping the saved ports of all other processes."""
        _write_atomically(
            self.data_dir / PORTS_FILE, json.dumps({**self.read_ports(), **ports}, indent=2) + "\n"
        )

    def coordinators(self) -> list[int]:
        """Return the ids of the coordinators that have data in this directory."""
        names = (path.name.partition("-")[2] for path in self.data_dir.glob(f"{COORDINATOR}-*"))
        return sorted(int(name) for name in names if name.isdecimal())

    def server_directories(self) -> list[Path]:
        """Return the directories in which the coordinators and brokers keep their data."""
        paths = (path for role in ROLES for path in self.data_dir.glob(f"{role}-*"))
        return sorted(path for path in paths if path.name.partition("-")[2].isdecimal() and path.is_dir())

    def forget(self) -> None:
        """Remove the process records after the processes have exited."""
        self._file.unlink(missing_ok=True)
        for path in (self._pointer, self._copy):
            with suppress(OSError):  # a leftover is ignored once the processes are gone
                path.unlink()

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Hold a lock that prevents other processes from starting or stopping the cluster in this directory.

        Raises ClusterBusyError if another process holds it.
        """
        self.data_dir.mkdir(parents=True, exist_ok=True)
        with (self.data_dir / LOCK_FILE).open("w") as file:
            try:
                lock(file.fileno())
            except BlockingIOError:
                raise ClusterBusyError(
                    f"another `streamctl dev` is starting or stopping a cluster in {self.data_dir}:"
                    " wait for it, or use another --data-dir"
                ) from None
            yield


def _stop_line(record: ProcessRecord) -> bytes:
    return b"%d %d\n" % (record.pid, record.start_ticks)


def _write_atomically(path: Path, text: str) -> None:
    aside = path.with_suffix(".new")
    _write_text(aside, text)
    aside.replace(path)


def _write_text(path: Path, text: str) -> None:
    """Like Path.write_text, but a disk-full error names the file."""
    try:
        path.write_text(text)
    except OSError as error:
        raise OSError(error.errno, error.strerror, str(path)) from error


def _list_directory() -> Path:
    return base_directory("XDG_STATE_HOME", ".local/state") / "streamkeep" / "dev-clusters"


def known_data_dirs() -> list[Path]:
    """Return the data directories of the clusters that were started and have not been stopped."""
    try:
        pointers = sorted(_list_directory().iterdir())
    except OSError:  # no cluster is registered, or the home directory is missing or unreadable
        return []
    return list({path.resolve(): path for path in map(_target, pointers) if path is not None}.values())


def _target(pointer: Path) -> Path | None:
    """Return the data directory that a registry entry names, or None if it no longer has a cluster."""
    try:
        path = Path(pointer.read_text())
    except FileNotFoundError:  # the cluster has just been stopped
        return None
    return path if (path / CLUSTER_FILE).exists() or ClusterStore(path).read() else None
