"""`make kubernetes`: the manifests on a real Kubernetes, with a client that writes and reads through all of
it.

It makes a cluster of three nodes in namespaces of this machine, or uses that of KUBECONFIG, whose nodes
need the image streamkeep:0.1.0. TRIALS=all tries everything, and takes a quarter of an hour; STRICT=1 fails
if a stall is longer than it may be on a machine that does nothing else.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.kubernetes import changes, orderly, used
from tests.kubernetes.client import Client, Step
from tests.kubernetes.cluster import FOLDER, Cluster, KubectlError, OwnKubernetes, UsersKubernetes, say
from tests.kubernetes.image import Builder
from tests.kubernetes.misuse import misuse
from tests.kubernetes.orderly import TAG

IS_SHORT = os.environ.get("TRIALS") != "all"
SLOW_MACHINE = 4
"""So many times the limit may a stall take where others work beside."""
ALLOWED = 1 if os.environ.get("STRICT") else SLOW_MACHINE


def main() -> int:
    with _cluster() as cluster:
        if cluster is None:
            return 2
        try:
            return _run(cluster)
        except (KubectlError, AssertionError) as error:
            say(f"FAILED: {error}")
            _show_trouble(cluster)
            return 1


@contextmanager
def _cluster() -> Iterator[Cluster | None]:
    if os.environ.get("KUBECONFIG"):
        cluster = Cluster(UsersKubernetes())
        if taken := orderly.names_in_use(cluster):
            say(f"the trials would change and delete {taken}, which this cluster has: use an empty one")
            yield None
            return
        try:
            yield cluster
        finally:
            orderly.clean(cluster)
        return
    if lacks := OwnKubernetes.lacks():
        say(
            "make kubernetes makes a cluster of its own: it takes root, cgroup v1, micromamba and Debian 12; "
            f"missing here: {lacks}. Or give it a test cluster, kind's for example: "
            "KUBECONFIG=... make kubernetes"
        )
        yield None
        return
    kubernetes = OwnKubernetes()
    kubernetes.install()
    builder = Builder(FOLDER / "images")
    try:
        with ThreadPoolExecutor() as pool:
            say("starting a cluster, building the image")
            archive = pool.submit(builder.build, TAG)
            pool.submit(kubernetes.up).result()
            kubernetes.load(archive.result())
        if not IS_SHORT:
            kubernetes.load(builder.build_with_lower_level(TAG, changes.LOWER_TAG))
        whole, own = builder.size_mib(TAG)
        say(f"  the image takes {whole} MiB, {own} of them beside its base")
        yield Cluster(kubernetes)
    finally:
        kubernetes.down()


def _run(cluster: Cluster) -> int:
    client = Client(cluster)
    say("the production overlay")
    has_versions = not IS_SHORT and isinstance(cluster.kubernetes, OwnKubernetes)
    took_s = orderly.cold_start(cluster, changes.LOWER_TAG if has_versions else TAG)
    assert took_s <= orderly.COLD_START_S * ALLOWED, "the start took too long"
    client.start()
    if has_versions:
        changes.change_version(cluster, client)
    orderly.open_outside(cluster, client)
    orderly.drain(cluster, client, nodes=1 if IS_SHORT else cluster.kubernetes.nodes)
    orderly.kill_leader(cluster, client)
    orderly.delete_all(cluster, client)
    if not IS_SHORT:
        orderly.restart_everything(cluster, client)
        changes.grow_and_shrink(cluster, client)
        changes.lose_volumes(cluster, client)
        changes.lose_node(cluster, client)
    used.tell(cluster)
    summary = client.finish()
    if not IS_SHORT:
        misuse(cluster)
        changes.grow_the_quorum(cluster)
    return _judge(client, summary)


def _judge(client: Client, summary: dict[str, int]) -> int:
    say(f"{summary['acked']:,} records acknowledged, {summary['failed']} failed, {summary['lost']} lost")
    if summary["detours"]:
        say("WRONG: the client could not reach the port for records of some broker")
    slow: list[Step] = [step for step in client.steps if step.stall_s > step.limit_s * ALLOWED]
    for step in slow:
        say(f"TOO SLOW: {step.name}: {step.stall_s:.1f} s")
    is_good = not (summary["failed"] or summary["lost"] or summary["detours"] or slow)
    passed = len(client.steps) - len(slow)
    print(f"{passed + is_good} passed, {len(slow) + (not is_good and not slow)} failed")
    return 0 if is_good else 1


def _show_trouble(cluster: Cluster) -> None:
    say(cluster.kubectl("get", "pods", "-o", "wide"))
    say("\n".join(cluster.kubectl("get", "events", "--sort-by=.lastTimestamp").splitlines()[-15:]))


if __name__ == "__main__":
    sys.exit(main())
