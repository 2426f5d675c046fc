"""An overlay that names fewer servers than are running removes none, however it is applied."""

from tests.trials.kubernetes.cluster import KubectlError, say
from tests.trials.kubernetes.orderly import customized

WAYS_TO_APPLY = ((), ("--server-side", "--force-conflicts"))


def keep_servers(cluster):
    running = {"broker": 3, "coordinator": 3}
    check_rejected(cluster, "production", running, replicas=[{"name": name, "count": 2} for name in running])
    say("  an overlay with too few replicas is rejected, client-side and server-side")


def check_rejected(cluster, overlay, running, **fields):
    """A server-side dry run passes through admission, and leaves the other resources as they are."""
    manifests = customized(cluster, overlay, **fields)
    for flags in WAYS_TO_APPLY:
        try:
            cluster.kubectl("apply", "--dry-run=server", *flags, "-f", "-", stdin=manifests)
        except KubectlError as error:
            message = error.stderr
        else:
            message = "the apply was accepted"
        for name, count in running.items():
            assert f"replicas: [{{name: {name}, count: {count}}}]" in message, message
