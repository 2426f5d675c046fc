"""Installs programs from Kafka's ecosystem, runs each against a new cluster, and checks its results.

Prints one line per program. The logs of the programs and of the servers are kept in .bench/ecosystem/logs/.
The exit status is 1 if a program has failed or could not be installed.
"""

from __future__ import annotations

import argparse
import logging
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import traceback
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

from streamkeep.testing import Cluster
from tests.ecosystem.trial import (
    apicurio,
    clients,
    flink,
    franz_go,
    iceberg,
    kafka_streams,
    mirrormaker,
    older_clients,
    spark,
)
from tests.ecosystem.trial.harness import INSTALLED, Program, Trial

PROGRAMS = {
    program.name: program
    for program in (
        clients.SARAMA,
        clients.KAFKAJS,
        older_clients.KAFKA_GO,
        older_clients.OLD_SARAMA,
        older_clients.KAFKA_PYTHON,
        older_clients.FAUST,
        franz_go.GROUP_ETL,
        franz_go.TRANSACTION_ETL,
        franz_go.SHARE_GROUPS,
        spark.SPARK,
        mirrormaker.MIRRORMAKER,
        apicurio.APICURIO,
        kafka_streams.KAFKA_STREAMS,
        flink.FLINK,
        iceberg.ICEBERG,
    )
}


def check(program: Program, logs: Path) -> str:
    with ExitStack() as cleanup:
        folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="streamkeep-ecosystem-")))
        # The cluster's directory is created inside the run's folder, so that its logs can be found.
        with patch.object(tempfile, "tempdir", str(folder)):
            cluster = cleanup.enter_context(
                Cluster(processes=True, kafka=True, brokers=3, secure=program.is_secure)
            )
        trial = Trial(cluster, folder, logs, cleanup)
        cleanup.callback(keep_server_logs, trial, logs)
        return program.check(trial)


def keep_server_logs(trial: Trial, logs: Path) -> None:
    for log in trial.server_logs:
        shutil.copy(log, logs)


def attempt(program: Program) -> tuple[str, str]:
    """Install and check a program. Return the verdict, and a summary or the reason for the failure."""
    logs = INSTALLED / "logs" / program.name
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    try:
        program.install()
    except (OSError, SystemExit, subprocess.CalledProcessError) as error:
        return "NOT INSTALLED", str(error)
    try:
        return "passed", check(program, logs)
    except (Exception, SystemExit) as error:  # One program's failure must not hide the others' results.
        traceback.print_exc()
        reason = str(error).partition("\n")[0] or type(error).__name__
        return "FAILED", f"{reason} (logs: {logs})"


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.ecosystem.trial", description=__doc__)
    parser.add_argument("only", nargs="*", metavar="PROGRAM", help=f"any of {', '.join(PROGRAMS)}")
    names = re.findall(r"[^,\s]+", " ".join(parser.parse_args().only)) or list(PROGRAMS)
    if unknown := [name for name in names if name not in PROGRAMS]:
        parser.error(f"unknown program {unknown[0]!r}: choose from {', '.join(PROGRAMS)}")
    logging.disable(logging.WARNING)  # The SDK warns of brokers that the trial kills on purpose.
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # Stops the programs, as Ctrl-C does.
    verdicts = []
    for name in names:
        verdict, details = attempt(PROGRAMS[name])
        print(f"{name:<16}{PROGRAMS[name].version:<8}{verdict}: {details}", flush=True)
        verdicts.append(verdict)
    return 0 if set(verdicts) == {"passed"} else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(130)
