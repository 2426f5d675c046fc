"""Listeners: the addresses on which a server accepts connections, and the addresses that it advertises.

Every server has the listener `default`, configured by `listen`, `advertised` and related settings. Additional
listeners have their own sections, such as `[broker.listeners.external]`, and serve clients that come through
a node port or a load balancer. A client of one listener is given the addresses of the listeners with the same
name on all other servers.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Literal

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.seams.tls.files import Purpose
from streamkeep_common.settings.security import (
    LISTENER_SECURITY,
    SecuritySettings,
    default_listener_faults,
    listener_faults,
)
from streamkeep_common.settings.table import SettingsTable
from streamkeep_common.settings.types import Address, Choice, Integer

DEFAULT_LISTENER = "default"
"""The listener for traffic between servers, and for clients that use no other listener."""

_WILDCARDS = ("", "0.0.0.0", "::")  # noqa: S104 (only compared with the configured host)

RECORD_PORT = (
    "record_port",
    Integer(0, 65_535),
    "0",
    "The port, on the `listen` host, for the streams that carry records from the SDK and other brokers; 0 "
    "picks a free port. If it is unreachable, records go through `listen`, which is slower. Coordinators "
    "have no record port.",
)
ADVERTISED_RECORD_PORT = (
    "advertised_record_port",
    Integer(0, 65_535),
    "0",
    "The record port to advertise, on the advertised host, if a proxy or port mapping changes the number. "
    "0 advertises the actual port.",
)

LISTENER_SETTINGS = SettingsTable(
    "listener",
    "Listener settings",
    [
        (
            "listen",
            Address(lowest_port=0),
            None,
            "The address on which this listener accepts connections. Its clients are given the addresses "
            "of the listeners with the same name on other servers.",
        ),
        (
            "advertised",
            Address(optional=True),
            "",
            "The address that clients use to reach this listener. If empty, the `listen` address is used.",
        ),
        (
            "protocol",
            Choice(("streamkeep", "kafka")),
            "streamkeep",
            "The wire protocol of this listener. `kafka` serves Apache Kafka's clients and tools; only "
            "brokers support it.",
        ),
        (
            "sasl_plaintext",
            Choice(("off", "on")),
            "off",
            "Whether a Kafka listener accepts passwords and tokens without TLS (`SASL_PLAINTEXT`). Anyone "
            "who can read the traffic can then read the records, and steal or guess the credentials.",
        ),
        RECORD_PORT,
        ADVERTISED_RECORD_PORT,
        *(
            (name, kind, default, "Defaults to the server's setting of the same name.")
            for name, kind, default, _ in LISTENER_SECURITY
        ),
    ],
)


def is_wildcard(address: str) -> bool:
    """Return whether the address is a wildcard, which a server can listen on but clients cannot use."""
    try:
        return ip_address(address.rpartition(":")[0].strip("[]")).is_unspecified
    except ValueError:  # a host name rather than an IP address
        return False


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenerSettings(SecuritySettings):
    """The values of a listener's settings. LISTENER_SETTINGS documents each one."""

    name: str
    listen: str
    advertised: str = ""
    protocol: Literal["streamkeep", "kafka"] = "streamkeep"
    sasl_plaintext: Literal["off", "on"] = "off"
    record_port: int = 0
    advertised_record_port: int = 0

    @property
    def accepts_plaintext_credentials(self) -> bool:
        return self.sasl_plaintext == "on"

    @property
    def tls_purpose(self) -> Purpose:
        """How this listener's certificate is used.

        It is always a server certificate. The default listener's also serves as the client certificate for
        calls to other servers.
        """
        is_default = self.name == DEFAULT_LISTENER
        host = (self.advertised or self.listen).rpartition(":")[0].strip("[]")
        if is_default and self.tls_server_name:
            host = self.tls_server_name
        return Purpose(is_server=True, is_client=is_default, host=None if host in _WILDCARDS else host)


def listeners_of(
    scope: str, sections: Mapping[str, Mapping[str, str]], server: SecuritySettings
) -> tuple[ListenerSettings, ...]:
    """Return the additional listeners, sorted by name.

    Raises InvalidSettingError if one advertises a wildcard address, two have the same listen address, or any
    listener has contradictory security settings.
    """
    _check(scope, DEFAULT_LISTENER, default_listener_faults(server))
    if DEFAULT_LISTENER in sections:
        raise InvalidSettingError(
            f"the {scope} listener {DEFAULT_LISTENER} cannot have its own section: configure it with "
            "listen, advertised and record_port"
        )
    found = []
    for name, texts in sorted(sections.items()):
        if "listen" not in texts:
            raise InvalidSettingError(f"{scope} setting listeners.{name}.listen is required")
        inherited = {key: value for key, value in server.security_values.items() if key not in texts}
        listener = ListenerSettings(name=name, **LISTENER_SETTINGS.values(texts) | inherited)
        _check(scope, name, _protocol_faults(scope, listener))
        _check(scope, name, listener_faults(listener))
        if is_wildcard(listener.advertised or listener.listen):
            raise InvalidSettingError(
                f"{scope} setting listeners.{name}.advertised is required: clients cannot connect to the "
                f"wildcard address {listener.advertised or listener.listen}"
            )
        found.append(listener)
    listening = [each.listen for each in found]
    if len(set(listening)) != len(listening):
        raise InvalidSettingError(f"two listeners of the {scope} have the same listen address")
    return tuple(found)


def _protocol_faults(scope: str, listener: ListenerSettings) -> Iterator[str]:
    if listener.protocol != "kafka":
        if listener.accepts_plaintext_credentials:
            yield "sasl_plaintext=on needs protocol=kafka"
        return
    uses_sasl = bool({"scram", "oidc"} & {*listener.mechanisms})
    if listener.accepts_plaintext_credentials:
        if not (uses_sasl and listener.serves_plaintext):
            yield "sasl_plaintext=on needs authentication by scram or oidc, and tls_mode off, allow or prefer"
        if "certificate" in listener.mechanisms and not listener.serves_tls:
            yield "authentication by certificate needs TLS"
    elif uses_sasl and not listener.serves_tls:
        yield f"authentication={listener.authentication} needs TLS, or sasl_plaintext=on"
    if scope != "broker":
        yield "only brokers serve protocol=kafka"
    if listener.record_port or listener.advertised_record_port:
        yield "protocol=kafka uses one port, so record_port and advertised_record_port do not apply"


def _check(scope: str, listener: str, faults: Iterator[str]) -> None:
    if fault := next(faults, None):
        raise InvalidSettingError(f"listener {listener} of the {scope}: {fault}")


def check_reachable(listen: str, advertised: str) -> None:
    """Raise InvalidSettingError if the advertised address, which defaults to `listen`, is a wildcard."""
    if is_wildcard(advertised or listen):
        raise InvalidSettingError(
            "broker setting advertised is required: clients cannot connect to the wildcard address "
            f"{advertised or listen}; set it to the host:port at which clients and other brokers reach this "
            "broker"
        )
