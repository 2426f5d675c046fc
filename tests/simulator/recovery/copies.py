"""Copies of a simulated server's data directory, as a snapshot of its file system would hold them."""

from pathlib import Path

from streamkeep_common.seams import make_directories_durably
from tests.simulator.whole_cluster import DATA


def take_copy(host, path=Path(DATA)):
    """Return the content of every file by path, and None for every directory."""
    copy = {path: None}
    for name in host.disk.list_directory(path):
        try:
            copy |= take_copy(host, path / name)
        except NotADirectoryError:
            copy[path / name] = host.disk.read_file(path / name)
    return copy


def restore(host, copy):
    """Replace the data directory of a host that is down. An empty `copy` leaves it without one."""
    host.disk.remove_tree(Path(DATA))
    host.disk.sync_directory(Path(DATA).parent)
    for path, content in copy.items():
        if content is None:
            make_directories_durably(host.disk, path)
        else:
            host.disk.write_file(path, content)
    host.disk.power_cut()  # the machine boots from the copy
