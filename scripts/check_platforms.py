"""Type-check the source as for macOS, and the clients as for Windows, to find names that these systems lack.

Only the standard library differs between systems, so mypy is given just the modules that could use such a
name, without their imports. That takes seconds, whereas two more full runs would take minutes.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
ROOTS = ("common", "client", "services", "coordinator", "broker", "cli")
USES_THE_SYSTEM = re.compile(
    r"^\s*(import|from) (ctypes|errno|fcntl|grp|mmap|os|pwd|resource|select|signal|socket|termios|time)\b"
    r"|asyncio\.\w*unix",
    re.MULTILINE,
)
NOT_ON_WINDOWS = (
    "broker/",
    "coordinator/",
    "common/streamkeep_common/server/",
    "common/streamkeep_common/seams/real/tls_relay.py",
    "common/streamkeep_local/ending.py",
    "common/streamkeep_local/processes.py",
    "common/streamkeep_local/supervisor.py",
    "common/streamkeep_local/system.py",
    # These are reached only after `platforms.require_unix`.
    "common/streamkeep_common/seams/real/child_process.py",
    "common/streamkeep_common/seams/real/disk.py",
    "common/streamkeep_common/seams/real/reaper.py",
    "client/streamkeep/connect/connectors/tap/process.py",
    "client/streamkeep/connect/workers/child.py",
    "client/streamkeep/queues/processes/",
    "services/streamkeep_services/registry/checker_child.py",
    "cli/streamctl/console/records/search.py",
)


def start_mypy(platform: str, names: list[str]) -> subprocess.Popen[str]:
    options = [
        *("--config-file=", f"--platform={platform}", f"--cache-dir=.mypy_cache/{platform}"),
        *("--python-version=3.11", "--follow-imports=skip", "--no-site-packages", "--ignore-missing-imports"),
    ]
    command = [sys.executable, "-m", "mypy", *options, *names]
    return subprocess.Popen(command, cwd=ROOT, stdout=subprocess.PIPE, text=True)


def main() -> int:
    paths = sorted(path for root in ROOTS for path in (ROOT / root).rglob("*.py"))
    names = [path.relative_to(ROOT).as_posix() for path in paths if USES_THE_SYSTEM.search(path.read_text())]
    clients = [name for name in names if not name.startswith(NOT_ON_WINDOWS)]
    faults = []
    for platform, run in (("darwin", start_mypy("darwin", names)), ("win32", start_mypy("win32", clients))):
        lines = run.communicate()[0].splitlines()
        # Other errors come from the skipped imports, and the full run for Linux judges that code.
        is_fatal = run.returncode not in (0, 1) or not lines
        faults += [f"{platform}: {line}" for line in lines if is_fatal or "error: Module " in line]
        if is_fatal:
            faults.append(f"{platform}: mypy exited with {run.returncode}")
    print(
        "\n".join(faults) or f"No missing names in {len(names)} modules on macOS, {len(clients)} on Windows"
    )
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
