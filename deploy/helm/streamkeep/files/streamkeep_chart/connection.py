"""Connects to the release's cluster with the variables that `streamctl` reads."""

from __future__ import annotations

from collections.abc import Mapping

from streamkeep import Admin, Client, Password
from streamkeep.security import ClientSecurity


def connect(environment: Mapping[str, str], password: Password | None = None) -> Admin:
    """Connect as the admin, or as the user of `password`, which takes precedence over a certificate."""
    tls = ClientSecurity.from_environment(environment).tls
    return Admin(environment["STREAMKEEP_BOOTSTRAP"], tls=tls, credentials=password)


def client_of(environment: Mapping[str, str]) -> Client:
    """Connect as the admin, for requests that `Admin` does not offer."""
    return Client(environment["STREAMKEEP_BOOTSTRAP"], tls=ClientSecurity.from_environment(environment).tls)
