"""`streamctl cluster restore`: bring a prepared cluster back on machines that were installed afresh."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from streamctl.commands.backup import bucket_options, latest_option
from streamctl.invocation import (
    Invocation,
    dry_run_option,
    local_options,
    pass_invocation,
    timeout_option,
    yes_option,
)


@click.command()
@click.argument("path", metavar="FOLDER", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option(
    "--name", metavar="BACKUP", help="Exactly this backup, instead of the newest and later uploads."
)
@click.option(
    "--from",
    "source",
    metavar="URL",
    help="Read the backup from there: the vault, one cluster's folder, or a local mount of the bucket.",
)
@latest_option
@click.option("--skip-missing", is_flag=True, help="Leave out the records of missing or damaged objects.")
@click.option(
    "--skip",
    type=click.IntRange(0, 2**32),
    default=10_000_000,
    show_default=True,
    metavar="OFFSETS",
    help="Leave this many offsets unused, so that new records do not reuse those of lost ones.",
)
@bucket_options
@dry_run_option
@yes_option
@timeout_option
@local_options
@pass_invocation
def restore(invocation: Invocation, /, *, path: Path, **options: Any) -> None:
    """Bring a lost cluster back from its newest backup, once FOLDER is installed on new machines.

    FOLDER is the one that `cluster prepare` wrote, which knows the machines, the bucket and its keys. The
    command shows the backup and asks. Then it creates the cluster, restores the backup with its defaults,
    its users and what was uploaded after it, and runs provision.sh. Restored records stay until you run
    `streamctl backup apply-retention`.

    It refuses a cluster that has records of its own. If it is interrupted, run it again.

    \b
    production/machine-1/install.sh root@192.0.2.1
    streamctl cluster restore production
    """
    from streamctl.commands.cluster_restore.steps import restore_cluster

    restore_cluster(invocation, path, **options)
