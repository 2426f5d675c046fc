"""`make kubernetes`: the manifests and the chart on a real Kubernetes, with a client that writes and reads
through all of it.

It makes a cluster of three nodes in namespaces of this machine, or uses that of KUBECONFIG, whose nodes
need the image streamkeep:VERSION. TRIALS=all tries everything, and takes about twenty minutes;
STRICT=1 fails if a stall is longer than it may be on a machine that does nothing else.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial

from tests.trials.kubernetes import changes, chart, container, orderly, replicas, used
from tests.trials.kubernetes.client import Client, Step
from tests.trials.kubernetes.cluster import (
    FOLDER,
    Cluster,
    KubectlError,
    OwnKubernetes,
    UsersKubernetes,
    keep_logs,
    say,
)
from tests.trials.kubernetes.connect import connect
from tests.trials.kubernetes.image import TAG, Builder
from tests.trials.kubernetes.misuse import misuse
from tests.trials.kubernetes.random_uid import random_uid
from tests.trials.kubernetes.security import security

ASKED = os.environ.get("TRIALS", "")
UNDER_LOAD = {
    "release": changes.leave_release,
    "versions": changes.change_version,
    "security": security,
    "outside": orderly.open_outside,
    "drain": partial(orderly.drain, nodes=None if ASKED else 1),
    "kill": orderly.kill_leader,
    "delete": orderly.delete_all,
    "restart": orderly.restart_everything,
    "scale": changes.grow_and_shrink,
    "volumes": changes.lose_volumes,
    "node": changes.lose_node,
}
SIDE_BY_SIDE = {
    "replicas": replicas.keep_servers,
    "connect": connect,
    "uid": random_uid,
    "chart": chart.install,
}
AFTERWARDS = {"misuse": misuse, "quorum": changes.grow_the_quorum}
NAMES = [*UNDER_LOAD, *SIDE_BY_SIDE, *AFTERWARDS, "helm", "container"]
CHOSEN = set(
    NAMES if ASKED == "all" else (ASKED or "outside,drain,kill,delete,replicas,connect,uid,chart").split(",")
)
RELEASE_FOLDER = FOLDER / "release"
SLOW_MACHINE = 4
"""So many times the limit may a stall take where others work beside."""
ALLOWED = 1 if os.environ.get("STRICT") else SLOW_MACHINE


def main() -> int:
    if not CHOSEN.issubset(NAMES):
        say(f"TRIALS is `all`, or some of these with commas: {', '.join(NAMES)}")
        return 2
    if "container" in CHOSEN and not (ASKED == "all" and os.environ.get("KUBECONFIG")):
        _one_container()
        if len(CHOSEN) == 1:
            return 0
    with _cluster() as cluster:
        if cluster is None:
            return 2
        code = 1
        try:
            code = _run(cluster)
        except (KubectlError, AssertionError) as error:
            say(f"FAILED: {error}")
            _show_trouble(cluster)
        finally:
            if code:
                keep_logs(cluster)
        return code


def _one_container() -> None:
    """The image runs `dev` for clients outside its network namespace. This needs no Kubernetes."""
    OwnKubernetes().install()
    builder = Builder(FOLDER / "images")
    say("building the image")
    builder.build_layers(TAG)
    with builder.command(TAG, "dev") as command:
        container.check(command)
    say("one container served Kafka's clients, the SDK, the registry and the console")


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
        if "release" in CHOSEN:
            kubernetes.load(builder.build(changes.LAST_VERSION, changes.unpack_release(RELEASE_FOLDER)))
        if "versions" in CHOSEN:
            kubernetes.load(builder.build_with_lower_level(TAG, changes.LOWER_TAG))
        whole, own = builder.size_mib(TAG)
        say(f"  the image takes {whole} MiB, {own} of them beside its base")
        yield Cluster(kubernetes)
    finally:
        kubernetes.down()


def _run(cluster: Cluster) -> int:
    code = _run_overlays(cluster) if CHOSEN - {"helm", "container"} else 0
    if "helm" in CHOSEN:
        say("the Helm chart")
        code |= chart.operate(cluster, _judge)
    return code


def _run_overlays(cluster: Cluster) -> int:
    client = Client(cluster)
    say("the production overlay")
    if not isinstance(cluster.kubernetes, OwnKubernetes):
        CHOSEN.difference_update(("versions", "release"))  # its nodes lack the other images
    if "release" in CHOSEN:
        took_s = orderly.cold_start(cluster, root=RELEASE_FOLDER)
    else:
        took_s = orderly.cold_start(cluster, changes.LOWER_TAG if "versions" in CHOSEN else TAG)
    assert took_s <= orderly.COLD_START_S * ALLOWED, "the start took too long"
    client.start_as_admin()
    for name, trial in UNDER_LOAD.items():
        if name in CHOSEN:
            trial(cluster, client)
    used.tell(cluster)
    with ThreadPoolExecutor() as pool:
        for running in [
            pool.submit(trial, cluster) for name, trial in SIDE_BY_SIDE.items() if name in CHOSEN
        ]:
            running.result()
    code = _judge(client)
    for name, trial in AFTERWARDS.items():
        if name in CHOSEN:
            trial(cluster)
    return code


def _judge(client: Client) -> int:
    summary = client.finish()
    say(f"{summary['acked']:,} records acknowledged, {summary['failed']} failed, {summary['lost']} lost")
    for detour in summary["detours"]:
        say(f"WRONG: {detour}")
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
