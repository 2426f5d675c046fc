"""Determines the TLS files and credentials with which a command connects.

They come from the same sources as the cluster's address, in this order of precedence: flags, `--context`, the
environment, and then the current context or the development cluster. Flags and contexts hold only the path of
a secret, never its value.
"""

from __future__ import annotations

import os
import sys
from collections import ChainMap
from collections.abc import Mapping, Sequence
from pathlib import Path

import click

from streamctl.contexts.target import find_target
from streamctl.invocation import Invocation
from streamctl.ui.interrupts import raising_on_signals
from streamkeep.security import CREDENTIAL_OPTIONS, VARIABLES, ClientSecurity, options_in
from streamkeep_common.security.credentials import read_secret

_PASSWORDS = {"password", "password_file"}
_IDENTITIES = {"user", "token", "token_file", "certificate_file"}


def security_of(invocation: Invocation) -> ClientSecurity:
    """Return the security options, prompting once on a terminal for a missing password. Raises UsageError."""
    _read_pipes(invocation.security)
    stored, environment = find_target(invocation).security, options_in(os.environ)
    others = (stored, environment) if "context" in invocation.given else (environment, stored)
    options = _merged([invocation.security, *others])
    if _lacks_password(options):
        options["password"] = invocation.security["password"] = _prompt(invocation, options["user"])
    return _checked(options)


def to_store(flags: Mapping[str, str]) -> dict[str, str]:
    """Validate the flags and make their paths absolute, to store them in a context. Raises UsageError."""
    _checked({**flags, "password": "given later"} if _lacks_password(flags) else flags)
    paths = {name: Path(value).absolute() for name, value in flags.items() if name.endswith("_file")}
    for path in paths.values():
        if not path.is_file():
            raise click.UsageError(f"there is no file {path}")
    return {name: str(paths.get(name, value)) for name, value in flags.items()}


def _read_pipes(flags: dict[str, str]) -> None:
    """Read the password or token now if its file is a pipe.

    The SDK would read the file again at each login, but a pipe can be read only once.
    """
    for kind in ("password", "token"):
        if (path := flags.get(f"{kind}_file")) and Path(path).is_fifo():
            try:
                with raising_on_signals():
                    flags[kind] = read_secret(flags.pop(f"{kind}_file"), kind)
            except ValueError as error:
                raise click.UsageError(str(error)) from None


def _merged(sources: Sequence[Mapping[str, str]]) -> dict[str, str]:
    """Merge the TLS and credential options of several sources. Earlier sources take precedence.

    A password is never combined with a user name if the password's source names a different user.
    """
    # A password without a user name is kept, unless an earlier source has an identity. The command then
    # fails, instead of silently running under another identity.
    options = {
        name: value for name, value in ChainMap(*map(dict, sources)).items() if name not in CREDENTIAL_OPTIONS
    }
    rank = next((rank for rank, each in enumerate(sources) if each.keys() & _IDENTITIES), len(sources) - 1)
    options |= {name: sources[rank][name] for name in sources[rank].keys() & _IDENTITIES}
    user = options.get("user")
    for each in sources if user else sources[: rank + 1]:
        if each.keys() & _PASSWORDS and each.get("user", user) == user:
            return options | {name: each[name] for name in each.keys() & _PASSWORDS}
    return options


def _lacks_password(options: Mapping[str, str]) -> bool:
    return "user" in options and not options.keys() & _PASSWORDS


def _prompt(invocation: Invocation, user: str) -> str:
    if not (invocation.may_prompt and sys.stderr.isatty()):
        raise click.UsageError(
            f"user {user} needs a password: give --password-file or {VARIABLES['password']}"
        )
    with raising_on_signals():
        return str(click.prompt(f"Password for {user}", hide_input=True, err=True))


def _checked(options: Mapping[str, str]) -> ClientSecurity:
    try:
        return ClientSecurity.from_options(options)
    except ValueError as error:
        raise click.UsageError(str(error)) from None
