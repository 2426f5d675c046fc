"""No log that a release has stored is taken for damaged when a broker starts."""

import tarfile
from pathlib import Path

import pytest

from streamkeep_broker.log.directories.partition_name import parse_directory_name
from streamkeep_broker.log.recovery.closed_segments import find_hole
from tests.simulator.simulation import run_simulation
from tests.support.broker.host import DISK1, Host

HERE = Path(__file__).parent


def files_of_brokers(archive):
    """Return the contents of each broker's log directory, by path."""
    with tarfile.open(archive) as packed:
        files = {DISK1 / each.name: packed.extractfile(each).read() for each in packed if each.isfile()}
    folders = [path.parent for path in files if path.match("broker-*/identity")]
    return {
        folder: {path: data for path, data in files.items() if folder in path.parents} for folder in folders
    }


async def check_start(simulation, folder, files):
    host = Host(simulation, directories=[folder])
    host.disk.set_capacity(1 << 40, mount=DISK1)
    for path, data in files.items():
        host.disk.make_directories(path.parent)
        host.disk.write_file(path, data)
    logs = host.manager(id=folder.name.removeprefix("broker-"))
    await host.machine.spawn(logs.start())
    assert {log.path for log in logs} == {
        each.parent for each in files if parse_directory_name(each.parent.name)
    }
    for log in logs:
        assert not log.defects
        assert not log.hole_at_start
        # Few of these logs have closed segments, so their active ones are checked as if they were.
        assert not find_hole(host.disk, [*log.segments, log.segments[-1]], log.log_start_offset)
    host.die()


@pytest.mark.parametrize("archive", sorted(HERE.glob("*/*.tar.xz")), ids=lambda at: str(at.relative_to(HERE)))
def test_undamaged_data_starts_without_a_finding(archive):
    brokers = files_of_brokers(archive)
    assert brokers

    async def story(simulation):
        for folder, files in brokers.items():
            await check_start(simulation, folder, files)

    run_simulation(0, story)
