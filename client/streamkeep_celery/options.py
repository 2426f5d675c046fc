"""Reads the transport's options from the parameters of a kombu connection."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Any

from kombu.utils.url import parse_url

from streamkeep.security import ClientSecurity, Tls
from streamkeep_celery.names import Names

DEFAULT_PORT = 7101
_SSL_OPTIONS = (*(each.name for each in fields(Tls)), "password_file", "token_file")

_HONOURED = frozenset({"producer", "worker", "priority_steps", "queue_order_strategy"})
# fmt: off
_KOMBUS_OWN = frozenset({
    "callback", "connect_retries_timeout", "errback", "interval_max", "interval_start", "interval_step",
    "max_retries", "on_revive", "retry_errors",
})
"""kombu reads these itself, and adds a call's `retry_policy` to the options."""
_TUNING = frozenset({
    "ack_emulation", "body_encoding", "client_name", "confirm_publish", "fanout_patterns", "fanout_prefix",
    "health_check_interval", "master_name", "max_connections", "min_other_sentinels", "polling_interval",
    "read_timeout", "reauth_check_interval", "result_chord_ordered", "retry_on_timeout", "retry_policy",
    "sentinel_fanout_compat", "sentinel_kwargs", "sep", "socket_connect_timeout", "socket_keepalive",
    "socket_keepalive_options", "socket_timeout", "unacked_index_key", "unacked_key", "unacked_mutex_expire",
    "unacked_mutex_key", "unacked_restore_interval", "unacked_restore_limit", "unacked_restore_throttle",
    "visibility_timeout", "write_timeout",
})
"""These say how to reach Redis or RabbitMQ, and how to store messages there. No result depends on them."""
# fmt: on
_USE_THE_PATH = (
    "applications are kept apart by the prefix in the URL's path, as in streamkeep://HOST:7101/staging, so "
    "give each its own"
)
_INSTEAD = {
    "global_keyprefix": _USE_THE_PATH,
    "fanout_prefix": _USE_THE_PATH,
    "queue_name_prefix": _USE_THE_PATH,
    "deadletter_queue": "a task without a route is an error for its sender, and goes to no queue",
}


@dataclass(frozen=True, slots=True)
class Options:
    """`producer` and `worker` are more arguments for the SDK's `Producer` and `QueueConsumer`."""

    bootstrap: tuple[str, ...]
    names: Names
    security: ClientSecurity
    producer: Mapping[str, Any]
    worker: Mapping[str, Any]

    @classmethod
    def of(cls, connection: Any) -> Options:
        """Raises ValueError if the URL or `broker_use_ssl` is invalid, or an option would be ignored."""
        names = Names.from_path(connection.virtual_host or "")
        addresses = {_address(connection.hostname, connection.port)}
        # kombu would try the URLs of a list one after another, while the SDK knows which one is active.
        for url in map(parse_url, connection.alt):
            if url["transport"] == "streamkeep":
                addresses.add(_address(url["hostname"], url["port"]))
                _check_agrees(url, connection, names)
        given = connection.transport_options
        _check_none_is_ignored(given)
        security = _security(connection.ssl, connection.userid, connection.password)
        return cls(
            tuple(sorted(addresses)), names, security, given.get("producer", {}), given.get("worker", {})
        )


def _address(host: str | None, port: int | None) -> str:
    host = host or "localhost"
    return f"[{host}]:{port or DEFAULT_PORT}" if ":" in host else f"{host}:{port or DEFAULT_PORT}"


def _check_agrees(url: Mapping[str, Any], connection: Any, names: Names) -> None:
    """When kombu turns to a URL, it takes the login and the path only from that. TLS options carry over."""
    if (
        Names.from_path(url["virtual_host"] or "") != names
        or (url["userid"], url["password"]) != (connection.userid or None, connection.password or None)
        or url.get("ssl", connection.ssl) != connection.ssl
    ):
        raise ValueError(
            "the streamkeep:// URLs of a list name the coordinators of one cluster, so give each the same "
            "user and path, password and options; otherwise they would change after a failure"
        )


def _check_none_is_ignored(given: Mapping[str, Any]) -> None:
    """An unknown option is refused too, since it may be a misspelling, or change results."""
    if refused := [name for name, value in given.items() if _would_be_ignored(name, value)]:
        explained = (f"{name} ({_INSTEAD[name]})" if name in _INSTEAD else name for name in refused)
        raise ValueError(
            "broker_transport_options has options that Streamkeep does not honour, so remove them: "
            + "; ".join(explained)
        )


def _would_be_ignored(name: str, value: object) -> bool:
    if value is None or value == "":
        return False
    if name == "fanout_prefix" and isinstance(value, str):  # As text, it keeps applications apart.
        return True
    return not (name in _HONOURED or name in _KOMBUS_OWN or name in _TUNING)


def _security(ssl: object, user: str | None, password: str | None) -> ClientSecurity:
    """`ssl` is Celery's `broker_use_ssl`, or has the URL's parameters `ssl` or `ssl_NAME`."""
    options = {name: value for name, value in (("user", user), ("password", password)) if value}
    if isinstance(ssl, Mapping):
        options |= {name.removeprefix("ssl_"): value for name, value in _checked(ssl).items()}
    elif ssl in (True, "true", "1"):
        options["tls"] = "true"
    elif ssl not in (None, False):
        raise ValueError(f"ssl must be true or a dict of options, not {ssl!r}; leave it out for plaintext")
    return ClientSecurity.from_options(options)


def _checked(ssl: Mapping[str, Any]) -> Mapping[str, Any]:
    if unknown := [name for name in ssl if name.removeprefix("ssl_") not in _SSL_OPTIONS]:
        raise ValueError(
            f"Streamkeep has no TLS option {unknown[0]!r}; it has {', '.join(_SSL_OPTIONS)}, which begin "
            "with ssl_ in a URL"
        )
    return ssl
