"""What the pods have really used since they started, by their own cgroups."""

from __future__ import annotations

import json

from tests.trials.kubernetes.cluster import Cluster, say
from tests.trials.kubernetes.orderly import OURS

READ = """
import json, os, pathlib, time
def read(*names):
    for name in names:
        try: return pathlib.Path('/sys/fs/cgroup', name).read_text().split()
        except OSError: pass
    return ['0', '0']
peak = int(read('memory.peak', 'memory/memory.max_usage_in_bytes')[0])
usage = read('cpu.stat', 'cpuacct/cpuacct.usage')
seconds = int(usage[1]) / 1e6 if usage[0] == 'usage_usec' else int(usage[0]) / 1e9
age = time.time() - os.stat('/proc/1').st_ctime
print(json.dumps({'peak_mib': peak >> 20, 'cores': round(seconds / age, 3)}))
"""


def tell(cluster: Cluster) -> None:
    """Of each pod the most memory, its page cache with it, and the cores that it took on average."""
    for pod in cluster.get("pods", "-l", OURS)["items"]:
        name = pod["metadata"]["name"]
        container = name.rpartition("-")[0]
        used = json.loads(cluster.kubectl("exec", name, "--container", container, "--", "python", "-c", READ))
        say(f"  {name} used {used['peak_mib']} MiB at most, and {used['cores']:g} cores")
