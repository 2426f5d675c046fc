"""Checks the records of `busy_parent.py` and its children."""

import subprocess
import sys

from tests.trials.forks.servers import environment_of


def judge_forks(cluster, forks):
    topic = cluster.topic(partitions=1)
    command = [sys.executable, "-Wignore::DeprecationWarning", "-m", f"{__package__}.busy_parent", str(forks)]
    done = subprocess.run(
        command, env=environment_of(cluster, topic), capture_output=True, text=True, check=False
    )
    complaints = [line for line in done.stderr.splitlines() if "will keep retrying" not in line]  # under load
    assert done.returncode == 0, "\n".join(complaints)
    sent = int(done.stdout)
    expected = [b"child %d" % each for each in range(forks)] + [b"parent %d" % each for each in range(sent)]
    stored = [each.value for each in cluster.records(topic) if not each.value.startswith(b"loaded")]
    assert sorted(stored) == sorted(expected)
    assert not complaints, "the records are right, but:\n" + "\n".join(complaints)
    return f"{forks} children beside {sent} records of their parent: no hang, crash, loss or duplicate"
