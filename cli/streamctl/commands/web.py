"""The flags and the logging of the commands that run a web service."""

from __future__ import annotations

from pathlib import Path

import click

from streamctl.invocation import F

_FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


def front_flags(command: F) -> F:
    """Add a flag for each field of `FrontOptions`."""
    for option in (
        click.option(
            "--audit-log",
            type=click.Path(dir_okay=False, path_type=Path),
            help="Append changes and refused requests to this file, instead of logging them.",
        ),
        click.option(
            "--trusted-proxy",
            "trusted_proxies",
            metavar="NETWORK",
            multiple=True,
            help="Believe the X-Forwarded-For header of this IP address or network. Can be repeated.",
        ),
        click.option("--https-key-file", type=_FILE, help="The private key of that certificate."),
        click.option(
            "--https-certificate-file",
            type=_FILE,
            help="Serve HTTPS with this PEM certificate, which is reloaded when it changes.",
        ),
    ):
        command = option(command)
    return command


def log_as_service() -> None:
    """Log warnings and audit events as servers do. A command's notes would drop those that look alike."""
    import logging

    from streamctl.ui.sdk_log import SDK_LOGGER
    from streamkeep_common.access import audit
    from streamkeep_common.server.logs import configure

    logging.getLogger(SDK_LOGGER).handlers.clear()
    configure(level="debug" if logging.getLogger().isEnabledFor(logging.DEBUG) else "warning")
    logging.getLogger(audit.__name__).setLevel(logging.INFO)
