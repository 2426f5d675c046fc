"""Has a release write three coordinators and three brokers: `python -m tests.compat.write_cluster 0.4.0`.

`cluster.tar.xz` is what killing all six leaves. `recovered.tar.xz` is the same cluster after the release has
made coordinator 1 the only voter by force, and has gone on writing. Beside each is a JSON file with what the
release itself read from the cluster, and with the image to which it replayed each coordinator's log.
"""

import asyncio
import json
import sys
import tempfile
from pathlib import Path

from tests.compat.mixed_cluster import MixedCluster, Release
from tests.compat.write_data import pack

SNAPSHOT_ENTRIES = {"snapshot-entries": "10"}
"""So that there is a snapshot, and a log behind it."""


async def record(cluster, release, coordinators, archive):
    contents = await release.run("read", cluster.bootstrap)
    await cluster.kill(cluster.servers)
    expected = {
        "addresses": [each.address for each in coordinators],
        "contents": contents,
        "images": {
            each.name: await release.run("replay", cluster.folder / each.name) for each in coordinators
        },
    }
    archive.with_suffix(".json").write_text(json.dumps(expected, indent=1) + "\n")
    names = [each.name for each in (*coordinators, *cluster.brokers)]
    pack(cluster.folder, names, archive.parent, f"{archive.name}.tar.xz")


async def write(name, folder):
    release, target = Release(name, folder), Path(__file__).with_name(name)
    async with MixedCluster(folder, coordinator_flags=SNAPSHOT_ENTRIES) as cluster:
        if name not in ("0.1.0", "level-10"):  # Those have no journal.
            for broker in cluster.brokers:
                broker.flags["journal-bytes"] = "1MiB"
        await cluster.start(cluster.servers, release)
        await release.run("fill", cluster.bootstrap)
        await record(cluster, release, cluster.coordinators, target / "cluster")

        survivor = cluster.coordinators[0]
        del survivor.flags["snapshot-entries"]  # The recovery must stay in the log, to be replayed.
        await release.run("recover", folder / survivor.name)
        await cluster.start([survivor, *cluster.brokers], release)
        await release.run("produce", cluster.bootstrap)
        await record(cluster, release, [survivor], target / "recovered")


if __name__ == "__main__":
    for each in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as temporary:
            asyncio.run(write(each, Path(temporary)))
