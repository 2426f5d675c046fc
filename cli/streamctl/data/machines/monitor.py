"""Runs a check, and reports its outcome by the convention of Healthchecks: `monitor.py URL-FILE COMMAND...`.

A success is posted to the URL, and a failure to URL/fail, with the command's output as the body. The URL is a
secret, so no message repeats it. This needs only the standard library, and so can report a broken
installation too. If the file has only a comment, the machine has no check of its own, and reports nothing.
"""

from __future__ import annotations

import subprocess
import sys
import time
from http.client import HTTPException
from pathlib import Path
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit
from urllib.request import urlopen

CHECK_TIMEOUT_S = 120
REQUEST_TIMEOUT_S = 10
RETRY_PAUSES_S = (1, 5)
MAX_BODY_BYTES = 10_000
UNITS = Path("/etc/systemd/system")
STATES = Path("/var/lib")
VAULT_UNITS = ("streamkeep-copy.service", "streamkeep-prune.service")
"""The cluster does not know its vault, so its health says nothing about these."""
MAX_SILENCE_S = 2 * 86_400
"""Those units run daily, so each has missed a whole day if its last success is older."""
IGNORED_ANSWERS = (b"OK (not found)", b"OK (rate limited)")
"""Healthchecks sends these with the status 200, although it has not recorded the report."""


def run_check(command: list[str]) -> tuple[bool, str]:
    """Return whether the command has succeeded, and its output."""
    try:
        done = subprocess.run(  # noqa: S603 - the unit's own command
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=CHECK_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return False, f"{command[0]} has not finished within {CHECK_TIMEOUT_S} s\n"
    except OSError as error:
        return False, f"cannot run {command[0]}: {error.strerror}\n"
    return done.returncode == 0, done.stdout.decode(errors="replace")


def service_problems() -> list[str]:
    """The cluster does not know its registries, gateways and consoles, so its health leaves them out."""
    return [
        f"{unit.name} is not running. See `journalctl -u {unit.name}`.\n"
        for unit in sorted(UNITS.glob("multi-user.target.wants/streamkeep-*.service"))
        if not run_check(["systemctl", "is-active", unit.name])[0]
    ]


def vault_problems() -> list[str]:
    problems = []
    for unit in (each for each in VAULT_UNITS if (UNITS / each).exists()):
        is_known, result = run_check(["systemctl", "show", "--property=Result", "--value", unit])
        if not is_known:
            problems.append(f"The last result of {unit} is unknown: {result}")
        elif result.strip() != "success":
            problems.append(f"{unit} has failed. See `journalctl -u {unit}`, and then start it again.\n")
        elif problem := silence_problem(unit):
            problems.append(problem)
    return problems


def silence_problem(unit: str) -> str:
    """Notice a unit that does not start, hangs, or failed before a reboot. Its `Result` is then a success."""
    success = STATES / unit.removesuffix(".service") / "succeeded"
    try:
        since_s = (success if success.exists() else UNITS / unit).stat().st_mtime
    except OSError as error:
        return f"The last success of {unit} is unknown: {error}\n"
    if time.time() - since_s <= MAX_SILENCE_S:  # noqa: TID251 - this script has only the standard library
        return ""
    return (
        f"{unit} has not succeeded for two days. See `systemctl status {unit}`, its timer and its mounts.\n"
    )


def failure_url(url: str) -> str:
    parts = urlsplit(url)
    return parts._replace(path=f"{parts.path.rstrip('/')}/fail").geturl()


def post(url: str, body: bytes) -> str:
    """Return why the report was not accepted, or "" if it was."""
    try:
        with urlopen(url, body, timeout=REQUEST_TIMEOUT_S) as response:  # noqa: S310 - main checks the scheme
            answer = response.read(100).strip()
    except HTTPError as error:
        error.close()  # It holds the response.
        return f"the server answered with status {error.code}"
    except (OSError, HTTPException, ValueError) as error:
        # Only the system's own words are safe to show: other messages can quote the URL.
        cause = error.reason if isinstance(error, URLError) else error
        return getattr(cause, "strerror", None) or type(cause).__name__
    return f"the server answered {answer.decode()}" if answer in IGNORED_ANSWERS else ""


def report(url: str, body: bytes) -> str:
    """Post with retries, and return the last attempt's problem, or ""."""
    for pause_s in RETRY_PAUSES_S:
        if not post(url, body):
            return ""
        time.sleep(pause_s)
    return post(url, body)


def main(url_file: str, *command: str) -> int:
    url = Path(url_file).read_text(encoding="utf-8-sig").strip()
    if url.startswith("#") and "\n" not in url:
        return 0
    if not url.lower().startswith(("https://", "http://")):
        sys.exit(f"Error: {url_file} has no https:// or http:// URL")
    is_healthy, output = run_check(list(command))
    problems = service_problems() + vault_problems()
    text = "".join([*problems, output])
    sys.stdout.write(text)
    is_fine = is_healthy and not problems
    if problem := report(url if is_fine else failure_url(url), text.encode()[:MAX_BODY_BYTES]):
        sys.exit(f"Error: cannot report to the URL in {url_file}: {problem}")
    return 0 if is_fine else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
