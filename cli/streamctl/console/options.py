"""The web console's options, and the checks that refuse insecure combinations of them.

This module performs no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from streamkeep.security import ClientSecurity
from streamkeep_services.web.addresses import is_loopback
from streamkeep_services.web.options import FrontOptions

DEFAULT_PORT = 7100
_DEFAULT_PORTS = {"http": 80, "https": 443}
_HEADER_NAME = re.compile(r"[A-Za-z0-9_-]+")
_LOGOUT_URL = re.compile(r"(/|https://)(?![/\\])[!-~]+")
_ROOT = re.compile(r"(/[A-Za-z0-9_~-][A-Za-z0-9._~-]*)*/?")


@dataclass(frozen=True, slots=True)
class ConsoleOptions(FrontOptions):
    """How a console listens, and who may use it. Raises ValueError for a combination that is not safe.

    `name` identifies the cluster on every page. `security` has the console's own credentials. A `port` of
    None selects the default port, or any free port if that is taken.
    """

    name: str
    bootstrap: str
    security: ClientSecurity = field(default_factory=ClientSecurity, repr=False)
    host: str = "127.0.0.1"
    port: int | None = None
    public_url: str | None = None
    login: bool = False
    read_only: bool = False
    sql: bool = True
    registry: Mapping[str, str] = field(default_factory=dict)
    """The options of the schema registry through which records are decoded, if there is one."""
    bind: str | None = None
    """A wildcard address to listen on instead of `host`, for a development cluster that is itself open on it.
    Browsers still need the link, and must reach the console at `host`, as through a published port."""
    hsts: bool = False
    token_header: str | None = None
    """For single sign-on, the header in which the trusted proxies forward each user's token."""
    logout_url: str | None = None
    """The address at which such a proxy ends its own session."""

    def __post_init__(self) -> None:
        public = urlsplit(origin_of(self.public_url)) if self.public_url else None
        FrontOptions.__post_init__(self)
        self._check_single_sign_on()
        if self.hsts and not (self.https_certificate_file or (public and public.scheme == "https")):
            raise ValueError("--hsts needs --https-certificate-file, or an https:// address in --public-url")
        if not self.login:
            for host in (self.host, *([public.hostname or ""] if public else [])):
                if not is_loopback(host):
                    raise ValueError(f"{host} is not a loopback address, so the console needs --login")
        elif public is None or public.scheme != "https":
            raise ValueError("--login needs --public-url with an https:// address, to protect passwords")
        elif self.security.tls is None:
            raise ValueError("--login needs a cluster with TLS and authentication; give --ca-file or --tls")

    def _check_single_sign_on(self) -> None:
        if self.token_header is None:
            if self.logout_url is not None:
                raise ValueError("--logout-url needs --token-header")
        elif not _HEADER_NAME.fullmatch(self.token_header):
            raise ValueError("--token-header takes only the name of a header, such as Authorization")
        elif not self.login:
            raise ValueError("--token-header needs --login")
        elif not self.trusted_proxies:
            raise ValueError(
                "--token-header needs --trusted-proxy with the address of the proxy that sends it"
            )
        elif self.logout_url is not None and not _LOGOUT_URL.fullmatch(self.logout_url):
            raise ValueError(
                f"--logout-url takes a path such as /oauth2/sign_out or an https:// address, "
                f"not '{self.logout_url}'"
            )

    @property
    def root(self) -> str:
        """The path under which the console is served, without a final slash. It is usually empty."""
        return urlsplit(self.public_url or "").path.rstrip("/")

    def origins(self, port: int) -> dict[str, str]:
        """Map each Host header that the console accepts to its origin. The first is shown to users."""
        scheme = "https" if self.https_certificate_file else "http"
        hosts = [self.host, "localhost"] if is_loopback(self.host) else [self.host]
        urls = [f"{scheme}://{f'[{host}]' if ':' in host else host}:{port}" for host in hosts]
        origins: dict[str, str] = {}
        for origin in map(origin_of, filter(None, [self.public_url, *urls])):
            origins.setdefault(urlsplit(origin).netloc, origin)
        return origins


def origin_of(url: str) -> str:
    """Return a URL's origin as browsers write it in the Origin header.

    Raises ValueError unless the URL is HTTP or HTTPS and has only a host, and optionally a port and a path.
    """
    parts = urlsplit(url)
    is_origin = _ROOT.fullmatch(parts.path) and not (parts.query or parts.fragment or "@" in parts.netloc)
    if parts.scheme not in _DEFAULT_PORTS or not parts.hostname or not is_origin or not url.isascii():
        raise ValueError(
            f"'{url}' is not an address such as https://console.example.com or https://example.com/streamkeep"
        )
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    port = "" if parts.port in (None, _DEFAULT_PORTS[parts.scheme]) else f":{parts.port}"
    return f"{parts.scheme}://{host}{port}"
