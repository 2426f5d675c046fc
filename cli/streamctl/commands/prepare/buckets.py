"""Finds a prepared cluster's bucket and vault, with the options and keys that reach them from here."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import click

from streamctl.commands.prepare.plan import SETTINGS, Plan
from streamctl.commands.prepare.reading import PLAN_FILE, read_plan
from streamctl.contexts.target import find_target
from streamctl.errors import CommandError
from streamctl.invocation import Invocation, usage_errors
from streamkeep_common.bucket_urls import checked_bucket_url
from streamkeep_common.seams.buckets.configuration import ENVIRONMENT, MACHINE, has_keys

Purpose = Literal["bucket", "vault"]


@dataclass(frozen=True, slots=True)
class Place:
    """A bucket's URL, and the values of --tier-options and --tier-credentials for it."""

    url: str
    options: str = ""
    credentials: str = ENVIRONMENT

    def contains(self, url: str) -> bool:
        """Return whether the URL names this bucket or a folder in it. Raises ValueError if it is invalid."""
        return f"{checked_bucket_url(url)}/".startswith(f"{checked_bucket_url(self.url)}/")


def places_in(folder: Path, plan: Plan) -> dict[Purpose, Place]:
    """Return those of the bucket and the vault that a folder was prepared with."""
    own_files = f"{folder.resolve() / 'machine-1'}/"

    def place(url: str, options: str, credentials: str) -> Place:
        # The machines' own identity is not the workstation's.
        source = ENVIRONMENT if credentials in ("", MACHINE) else credentials
        return Place(url, *(each.replace(f"{SETTINGS}/", own_files) for each in (options, source)))

    places: dict[Purpose, Place] = {
        "bucket": place(plan.bucket, plan.tier_options, plan.tier_credentials),
        "vault": place(plan.vault, plan.vault_options, plan.vault_credentials),
    }
    return {purpose: each for purpose, each in places.items() if each.url}


def _prepared_places(invocation: Invocation) -> dict[Purpose, Place]:
    """Return the places of the selected context, if it has its CA in a prepared folder."""
    context = find_target(invocation).context
    if context is None or "ca_file" not in context.security:
        return {}
    folder = Path(context.security["ca_file"]).parent
    plan = read_plan(folder) if (folder / PLAN_FILE).is_file() else None
    return places_in(folder, plan) if plan else {}


def locate(
    invocation: Invocation,
    url: str | None,
    options: str,
    credentials: str | None,
    default: Purpose = "bucket",
) -> Place:
    """Return the place that a backup command's arguments mean. Raises UsageError if they name none."""
    try:
        known = _prepared_places(invocation)
    except (CommandError, OSError):
        if url is None or "context" in invocation.given:
            raise
        known = {}  # A command with a URL needs neither the context file nor a folder.
    if url is None and default not in known:
        raise click.UsageError(
            f"Missing argument: a bucket's URL. It can be left out only in the context of a cluster that was "
            f"prepared with --{default}."
        )
    if url is not None and has_keys(url.partition(":")[0], os.environ):
        # Scripts rely on these keys, and the folder's may be outdated, or valid only on the machines.
        credentials = credentials or ENVIRONMENT
    with usage_errors():
        return completed(url or known[default].url, options, credentials, known)


def completed(url: str, options: str, credentials: str | None, known: dict[Purpose, Place]) -> Place:
    """Fill in what the user has not given for a URL, from the one known place that has it.

    A user who gives options may mean another endpoint, which must not get the stored keys.
    """
    matches = [each for each in known.values() if each.contains(url)]
    if options or len(matches) != 1:
        return Place(url, options, credentials or ENVIRONMENT)
    return Place(url, matches[0].options, credentials or matches[0].credentials)
