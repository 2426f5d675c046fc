"""Follows "On your own machines" in containers with Debian's systemd, ssh and timers.

loss    The only machine loses its disk under traffic. Its replacement's timers fire, and `cluster restore`
        brings it back from an S3 mock. Then it all happens again. The first restore is killed once, and
        before the second, the operator has created an empty cluster, which is backed up.
growth  Under traffic from the SDK, librdkafka, a queue with delayed jobs and a Streams application, one
        machine grows to three, and the growing command is killed once. Then the first is destroyed, the other
        two restart in turn, and the first comes back with an empty disk. The pauses are only printed.
        At last, all three are lost, and restored from a shared folder.
upgrade The last release prepares and runs three machines with a registry and backups. They are upgraded by
        the changelog's steps, one server at a time.

Exit code 1 if a command fails, a client ends, a record is lost or repeated, or growing fails a write.
The first run installs its programs with apt-get, and a Debian root and moto in ~/.cache/streamkeep/machines.
"""

import argparse
import subprocess
import sys

from tests.trials.machines import growing, images, losing, upgrading
from tests.trials.machines.site import Site
from tests.trials.network.machines import is_isolated
from tests.trials.network.running import run_isolated

PARTS = {"loss": losing.run, "growth": growing.run, "upgrade": upgrading.run}

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--only", choices=PARTS, help="run only this part")
    parser.add_argument("--keep", action="store_true", help="keep the logs even if the trial passes")
    arguments = parser.parse_args()
    if not arguments.only:  # Each part gets new namespaces.
        sys.exit(max(subprocess.call([sys.executable, *sys.orig_argv[1:], "--only", it]) for it in PARTS))
    if not is_isolated():
        images.install()
    sys.exit(run_isolated(Site, PARTS[arguments.only], packages=images.PROGRAMS, keep=arguments.keep))
