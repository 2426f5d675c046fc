"""The settings of the OpenID providers whose tokens a server accepts.

One issuer is configured by the server's `oidc_` settings. Others have their own sections, such as
`[broker.issuers.pods]`, with the same settings without that prefix.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.settings.common import Entry
from streamkeep_common.settings.table import SettingsTable
from streamkeep_common.settings.types import Text, duration

HTTPS_URL = re.compile(r"https://[^/@]+(/|$)")
"""Matches the start of an https URL that has no user name or password."""

_LONG_TEXT = Text(1_000)
_REQUIRED_IN_SECTION = ("issuer", "principal_prefix")

OIDC: tuple[Entry, ...] = (
    ("oidc_issuer", _LONG_TEXT, "", "The `iss` claim that tokens must have."),
    ("oidc_audience", _LONG_TEXT, "", "The audience that the `aud` claim of tokens must include."),
    (
        "oidc_required_claim",
        _LONG_TEXT,
        "",
        "A claim that tokens must have, and its accepted values, as in `client_id=shop,bi`. With it, "
        "`oidc_audience` may be empty, and `aud` is then not checked.",
    ),
    (
        "oidc_jwks",
        _LONG_TEXT,
        "",
        "The provider's public keys: the path of a JWKS file, or an https URL. If empty, the URL is "
        "discovered from `oidc_issuer`, at `/.well-known/openid-configuration`.",
    ),
    (
        "oidc_jwks_ca_file",
        _LONG_TEXT,
        "",
        "The certificate authorities (PEM) to trust for the JWKS and discovery URLs. If empty, the "
        "system's are used.",
    ),
    (
        "oidc_jwks_token_file",
        _LONG_TEXT,
        "",
        "A file with a bearer token to send to the JWKS and discovery URLs, as Kubernetes requires.",
    ),
    (
        "oidc_jwks_refresh_ms",
        duration(1_000, 86_400_000),
        "300000",
        "How often the provider's keys are reloaded. A token with an unknown key id also triggers a reload.",
    ),
    ("oidc_principal_claim", Text(), "sub", "The claim that names the principal."),
    (
        "oidc_principal_prefix",
        Text(),
        "oidc:",
        "The prefix added to the principal name from a token. If it is empty, a token for `admin` has the "
        "same principal as the user `admin`.",
    ),
    (
        "oidc_groups_claim",
        Text(),
        "",
        "The claim that lists the caller's groups, such as `groups` or the nested `realm_access.roles`. ACLs "
        "name them with `Group:` and the principal prefix. If empty, callers have no groups.",
    ),
    (
        "oidc_clock_skew_ms",
        duration(0, 600_000),
        "30000",
        "The maximum tolerated difference between the provider's clock and the server's.",
    ),
)

ISSUER_SETTINGS = SettingsTable(
    "issuer",
    "Issuer settings",
    [
        (name, kind, None if name in _REQUIRED_IN_SECTION else default, f"As `{full_name}`.")
        for full_name, kind, default, _ in OIDC
        for name in [full_name.removeprefix("oidc_")]
    ],
)


@dataclass(frozen=True, slots=True, kw_only=True)
class IssuerSettings:
    """The values of one issuer's settings. `section` starts their names: `oidc_`, or `issuers.pods.`."""

    section: str
    issuer: str
    audience: str
    required_claim: str
    jwks: str
    jwks_ca_file: str
    jwks_token_file: str
    jwks_refresh_ms: int
    principal_claim: str
    principal_prefix: str
    groups_claim: str
    clock_skew_ms: int

    @property
    def requirement(self) -> tuple[str, list[str]]:
        """The name of the required claim, and its accepted values."""
        name, _, values = self.required_claim.partition("=")
        return name.strip(), [each.strip() for each in values.split(",")]


def issuers_of(table: SettingsTable, overrides: Mapping[str, str]) -> tuple[IssuerSettings, ...]:
    """Return the issuers that have their own sections. Raises InvalidSettingError if one is incomplete."""
    found = []
    for name, texts in sorted(table.section("issuers", overrides).items()):
        for required in _REQUIRED_IN_SECTION:
            if required not in texts:
                raise InvalidSettingError(f"{table.scope} setting issuers.{name}.{required} is required")
        found.append(IssuerSettings(section=f"issuers.{name}.", **ISSUER_SETTINGS.values(texts)))
    return tuple(found)


def issuer_faults(issuers: Sequence[IssuerSettings]) -> Iterator[str]:
    """Yield a message for each setting that would admit no token, or tokens that are meant for others."""
    for each in issuers:
        yield from _own_faults(each)
    for one, other in combinations(issuers, 2):
        if one.issuer == other.issuer:
            yield f"{one.section}issuer and {other.section}issuer must differ"
        if one.principal_prefix == other.principal_prefix:
            yield (
                f"{one.section}principal_prefix and {other.section}principal_prefix must differ, or each "
                "issuer could name the other's users"
            )


def _own_faults(settings: IssuerSettings) -> Iterator[str]:
    its = settings.section
    if not (settings.issuer and (settings.audience or settings.required_claim)):
        yield (
            f"authentication by oidc needs {its}issuer and {its}audience; for tokens without `aud`, set "
            f"{its}required_claim instead of the audience"
        )
    claim, values = settings.requirement
    if settings.required_claim and (claim in ("", "iss") or not all(values)):
        yield f"{its}required_claim must name a claim other than `iss` and its values, as in client_id=a,b"
    if not settings.jwks and not HTTPS_URL.match(settings.issuer):
        yield f"without {its}jwks, {its}issuer must be an https URL, from which the keys are discovered"
    if "://" in settings.jwks and not HTTPS_URL.match(settings.jwks):
        yield f"{its}jwks must be a file, or an https URL without a user and password"
