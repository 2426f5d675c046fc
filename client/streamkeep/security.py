"""A client's TLS options and credentials, and the environment variables that carry them."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import Final

from streamkeep_common.seams.tls.files import Tls
from streamkeep_common.security.credentials import Credentials, Password, Token

__all__ = ["ClientSecurity", "Credentials", "Password", "Tls", "Token"]

TLS_OPTIONS: Final = ("ca_file", "certificate_file", "key_file", "server_name")
CREDENTIAL_OPTIONS: Final = ("user", "password", "password_file", "token", "token_file")
VARIABLES: Final = {name: f"STREAMKEEP_{name.upper()}" for name in ("tls", *TLS_OPTIONS, *CREDENTIAL_OPTIONS)}
"""The environment variable of each option."""


@dataclass(frozen=True, slots=True)
class ClientSecurity:
    """The `tls` and `credentials` of a client. Credentials are never sent without TLS."""

    tls: Tls | None = None
    credentials: Credentials | None = None

    def __post_init__(self) -> None:
        if not isinstance(self.tls, Tls | None):
            raise TypeError("tls takes a streamkeep.Tls, such as Tls() or Tls(ca_file='ca.crt')")
        if not isinstance(self.credentials, Credentials | None):
            raise TypeError("credentials takes a streamkeep.Password or a streamkeep.Token")
        if self.credentials is not None and self.tls is None:
            raise ValueError("credentials are only sent over TLS: give tls=Tls(...) as well")

    @classmethod
    def from_options(cls, options: Mapping[str, str]) -> ClientSecurity:
        """Build the TLS options and credentials from `options`, whose keys are names such as "ca_file" and
        "user". Setting any option enables TLS. Raises ValueError if the options are invalid.
        """
        if options.get("tls", "true") not in ("true", "1"):
            raise ValueError(f"{VARIABLES['tls']} takes only `true`: leave it unset for plaintext")
        if not options:
            return cls()
        return cls(Tls(**{name: options.get(name) for name in TLS_OPTIONS}), _credentials(options))

    @classmethod
    def from_environment(cls, environment: Mapping[str, str]) -> ClientSecurity:
        """Build the TLS options and credentials from the environment variables that `streamctl` reads, such
        as STREAMKEEP_CA_FILE. Raises ValueError if they are invalid.
        """
        return cls.from_options(options_in(environment))

    def options(self) -> dict[str, str]:
        """Return these settings in the form that `from_options` takes, for passing them to a child process.
        The result may contain a password or a token.
        """
        return {name: os.fspath(value) for name, value in self._options().items() if value}

    def _options(self) -> dict[str, str | os.PathLike[str] | None]:
        options = {} if self.tls is None else {"tls": "true", **asdict(self.tls)}
        given = self.credentials
        if isinstance(given, Password):
            return {**options, "user": given.user, "password": given.password, "password_file": given.file}
        if isinstance(given, Token):
            if callable(given.token):
                raise ValueError("a token function cannot be passed to another process: use Token(file=...)")
            return {**options, "token": given.token, "token_file": given.file}
        return {**options}


def options_in(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the TLS and credential options that are set by environment variables, keyed by option name."""
    return {name: environment[variable] for name, variable in VARIABLES.items() if environment.get(variable)}


def _credentials(options: Mapping[str, str]) -> Credentials | None:
    has_password = options.keys() & {"user", "password", "password_file"}
    if options.keys() & {"token", "token_file"}:
        if has_password:
            raise ValueError("give either a user and password or a token, not both")
        return Token(options.get("token"), file=options.get("token_file"))
    if not has_password:
        return None
    if "user" not in options:
        raise ValueError("a password was given without a user")
    return Password(options["user"], options.get("password"), file=options.get("password_file"))
