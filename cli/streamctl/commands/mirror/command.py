"""The subcommands of `streamctl mirror` that run, show and delete links."""

from __future__ import annotations

import click

from streamctl.ui.command_groups import NounGroup


@click.group(cls=NounGroup)
def mirror() -> None:
    """Copy topics to another cluster, and move clients there."""
