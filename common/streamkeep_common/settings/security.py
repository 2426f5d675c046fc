"""TLS and authentication settings. Additional listeners inherit the default listener's values."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields
from typing import Any, Literal

from streamkeep_common.seams.network import ANONYMOUS
from streamkeep_common.seams.tls.files import HOST_NAME, Tls
from streamkeep_common.settings.common import Entry
from streamkeep_common.settings.issuers import ISSUER_SETTINGS, OIDC, IssuerSettings, issuer_faults
from streamkeep_common.settings.types import Choice, Text, Words

_LONG_TEXT = Text(1_000)
_CERTIFICATE_FIELDS = ("cn", "subject", "dns", "uri", "email")


@dataclass(frozen=True, slots=True)
class Principals:
    """A list of principals, separated by semicolons because certificate subjects contain commas."""

    @property
    def description(self) -> str:
        return "`User:name`, several separated by semicolons, or empty"

    def parse(self, text: str) -> tuple[str, ...]:
        principals = tuple(each.strip() for each in text.split(";") if each.strip())
        if not all(re.fullmatch(r"User:\S.*", each) and each.isprintable() for each in principals):
            raise ValueError(f"expected {self.description}")
        if any(re.search(r",\s*User:", each) for each in principals):
            raise ValueError("principals are separated by semicolons, not by commas")
        return principals

    def format(self, value: Sequence[str]) -> str:
        return ";".join(value)


@dataclass(frozen=True, slots=True)
class PrincipalRule:
    """The setting type that says which field of a client certificate gives the principal's name.

    It may include a pattern that the field must match.
    """

    @property
    def description(self) -> str:
        return (
            f"{Choice(_CERTIFICATE_FIELDS).description}, optionally followed by `:` and a regular expression"
        )

    def parse(self, text: str) -> str:
        field, _, pattern = text.partition(":")
        if field not in _CERTIFICATE_FIELDS:
            raise ValueError(f"expected {self.description}")
        try:
            re.compile(pattern)
        except re.error as error:
            raise ValueError(f"its regular expression is invalid: {error}") from None
        return text

    def format(self, value: str) -> str:
        return value


LISTENER_SECURITY: tuple[Entry, ...] = (
    (
        "tls_mode",
        Choice(("auto", "off", "allow", "prefer", "require")),
        "auto",
        "`auto` means `require` if a certificate is configured and `off` otherwise. `allow` and `prefer` "
        "accept both TLS and plaintext, for a rolling restart; with `allow`, this server still connects to "
        "other servers in plaintext.",
    ),
    (
        "tls_certificate_file",
        _LONG_TEXT,
        "",
        "The certificate chain (PEM). The default listener's certificate is also this server's client "
        "certificate. Changed TLS files are reloaded without a restart.",
    ),
    ("tls_key_file", _LONG_TEXT, "", "The certificate's private key (PEM, not encrypted)."),
    (
        "tls_ca_file",
        _LONG_TEXT,
        "",
        "The certificate authorities (PEM) that sign client and server certificates.",
    ),
    (
        "tls_client_certificate",
        Choice(("requested", "required")),
        "requested",
        "With `requested`, the server asks for a client certificate if `authentication` includes "
        "`certificate`. With `required`, the handshake fails without one, even for clients that have a "
        "password or token.",
    ),
    (
        "authentication",
        Words(("certificate", "scram", "oidc", "anonymous")),
        "anonymous",
        "The accepted authentication mechanisms, in any combination. `anonymous` accepts clients without "
        "credentials. The default applies only on loopback: a server that listens on another address does "
        "not start without this setting.",
    ),
    (
        "certificate_principal",
        PrincipalRule(),
        "cn",
        "The client certificate field that names the principal. With a regular expression, the name is the "
        "first value that matches in full, or the first capture group of that match. Of several CNs, "
        "`cn` takes the most specific, and `cn:.*` the first in the certificate.",
    ),
)

SERVER_SECURITY: tuple[Entry, ...] = (
    *LISTENER_SECURITY,
    (
        "tls_server_name",
        Text(),
        "",
        "The host name that other servers' certificates must contain. If empty, the host being connected "
        "to is used.",
    ),
    (
        "broker_principals",
        Principals(),
        "",
        "The certificate principals that may register as brokers and replicate.",
    ),
    (
        "coordinator_principals",
        Principals(),
        "",
        "The certificate principals that may join the coordinator quorum.",
    ),
    *OIDC,
    (
        "audit_logins",
        Choice(("off", "on")),
        "off",
        "Whether the audit log records successful logins, once for each connection and credential.",
    ),
)


@dataclass(frozen=True, kw_only=True)
class SecuritySettings:
    """The parsed TLS and authentication settings of a server, or of one of its listeners."""

    tls_mode: Literal["auto", "off", "allow", "prefer", "require"] = "auto"
    tls_certificate_file: str = ""
    tls_key_file: str = ""
    tls_ca_file: str = ""
    tls_client_certificate: Literal["requested", "required"] = "requested"
    authentication: str = "anonymous"
    certificate_principal: str = "cn"
    tls_server_name: str = ""
    broker_principals: tuple[str, ...] = ()
    coordinator_principals: tuple[str, ...] = ()
    oidc_issuer: str = ""
    oidc_audience: str = ""
    oidc_required_claim: str = ""
    oidc_jwks: str = ""
    oidc_jwks_ca_file: str = ""
    oidc_jwks_token_file: str = ""
    oidc_jwks_refresh_ms: int = 300_000
    oidc_principal_claim: str = "sub"
    oidc_principal_prefix: str = "oidc:"
    oidc_groups_claim: str = ""
    oidc_clock_skew_ms: int = 30_000
    audit_logins: Literal["off", "on"] = "off"
    issuers: tuple[IssuerSettings, ...] = ()
    """The token issuers that have their own sections."""

    @property
    def all_issuers(self) -> tuple[IssuerSettings, ...]:
        """All token issuers. That of the `oidc_` settings is omitted if only the sections are used."""
        values = {each.name: getattr(self, f"oidc_{each.name}") for each in ISSUER_SETTINGS}
        if self.issuers and all(values[name] == getattr(SecuritySettings, f"oidc_{name}") for name in values):
            return self.issuers
        return IssuerSettings(section="oidc_", **values), *self.issuers

    @property
    def security_values(self) -> dict[str, Any]:
        """The values of the TLS and authentication settings by name, without the fields of subclasses."""
        return {each.name: getattr(self, each.name) for each in fields(SecuritySettings)}

    @property
    def mechanisms(self) -> list[str]:
        return self.authentication.split(",")

    @property
    def serves_tls(self) -> bool:
        if self.tls_mode == "auto":
            return bool(self.tls_certificate_file or self.tls_key_file or self.tls_ca_file)
        return self.tls_mode != "off"

    @property
    def serves_plaintext(self) -> bool:
        return not self.serves_tls or self.tls_mode in ("allow", "prefer")

    @property
    def accepts_plaintext_credentials(self) -> bool:
        """Whether passwords and tokens may come without TLS. Only a Kafka listener can allow that."""
        return False

    @property
    def tls_files(self) -> Tls:
        return Tls(
            ca_file=self.tls_ca_file,
            certificate_file=self.tls_certificate_file,
            key_file=self.tls_key_file,
            server_name=self.tls_server_name,
        )

    @property
    def peer_tls(self) -> Tls | None:
        """The TLS configuration for connections to other servers, or None for plaintext."""
        return self.tls_files if self.serves_tls and self.tls_mode != "allow" else None

    @property
    def asks_for_certificate(self) -> bool:
        return "certificate" in self.mechanisms or self.tls_client_certificate == "required"

    @property
    def names_servers(self) -> bool:
        return bool(self.broker_principals or self.coordinator_principals)

    @property
    def admits_any_server(self) -> bool:
        """Whether callers without credentials may act as brokers and coordinators."""
        named = (self.broker_principals, self.coordinator_principals)
        is_allowed = not self.names_servers or all(ANONYMOUS in each for each in named)
        return is_allowed and "anonymous" in self.mechanisms


def listener_faults(settings: SecuritySettings) -> Iterator[str]:
    """Yield a message for each faulty combination of a listener's security settings.

    A combination is faulty if it would reject every client, or is less secure than it appears.
    """
    if settings.serves_tls and not (settings.tls_certificate_file and settings.tls_key_file):
        yield "TLS needs tls_certificate_file and tls_key_file"
    if not settings.accepts_plaintext_credentials:
        if not settings.serves_tls and settings.mechanisms != ["anonymous"]:
            yield f"authentication={settings.authentication} needs TLS; without TLS it can only be anonymous"
        if settings.serves_plaintext and "anonymous" not in settings.mechanisms:
            yield f"tls_mode={settings.tls_mode} admits plaintext, so authentication must include anonymous"
    if settings.serves_plaintext and settings.tls_client_certificate == "required":
        yield "tls_client_certificate=required needs tls_mode=require"
    if settings.asks_for_certificate and not settings.tls_ca_file:
        yield "client certificates need tls_ca_file"
    if settings.tls_server_name and not HOST_NAME.fullmatch(settings.tls_server_name):
        yield "tls_server_name is not a host name"
    if "scram" in settings.mechanisms and not settings.broker_principals:
        yield "scram needs broker_principals: only those brokers receive the users' password verifiers"
    if "oidc" in settings.mechanisms:
        yield from issuer_faults(settings.all_issuers)


def default_listener_faults(settings: SecuritySettings) -> Iterator[str]:
    """Like `listener_faults`, for the listener on which servers connect to each other."""
    yield from listener_faults(settings)
    named = (settings.broker_principals, settings.coordinator_principals)
    is_plainly_open = settings.serves_plaintext or settings.mechanisms == ["anonymous"]
    if settings.admits_any_server and (is_plainly_open or settings.names_servers):
        return
    if "certificate" not in settings.mechanisms:
        yield (
            "servers authenticate by certificate on this listener, so authentication must include certificate"
        )
    if not all({*each} - {ANONYMOUS} for each in named):
        yield "broker_principals and coordinator_principals must name the servers' certificates"
    if settings.tls_mode == "allow":
        yield f"tls_mode=allow calls servers in plaintext, so their principals must include {ANONYMOUS}"
