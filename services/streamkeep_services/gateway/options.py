"""The gateway's options and fixed limits. Performs no I/O."""

from __future__ import annotations

import re
from dataclasses import dataclass

from streamkeep.security import Tls
from streamkeep_common.limits import MIB
from streamkeep_services.web.addresses import is_loopback
from streamkeep_services.web.options import FrontOptions

DEFAULT_PORT = 8082
DEFAULT_GRPC_PORT = 8083

MAX_REQUEST_BYTES = 4 * MIB
MAX_GRPC_RECORDS = 1_000
"""A letter for each must fit into the trailers that clients and proxies accept."""
MAX_HTTP_RECORDS = 10_000
MAX_REQUEST_HEADERS = 100_000
"""The total over a request's records. They become objects before the budget of memory can refuse them."""
TOO_MANY_HEADERS = (
    f"the records of a request may have at most {MAX_REQUEST_HEADERS} headers in all; send fewer at a time"
)
MAX_TOPICS = 100
MAX_OTHER_CALLS = 2_000
"""How many gRPC calls, and how many HTTP connections, may be open besides `max_streams`."""
TIMEOUT_S = 30
"""How long the gateway waits for the cluster, and for a caller's request."""
HEARTBEAT_S = 5.0

_ORIGIN = re.compile(r"[a-z][a-z0-9+.-]*://(\[[0-9a-f:]+\]|[a-z0-9._-]+)(:[0-9]{1,5})?")


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewayOptions(FrontOptions):
    """The flags of `streamctl gateway`. Raises ValueError for a combination that is not safe."""

    host: str = "127.0.0.1"
    port: int = DEFAULT_PORT
    grpc_host: str = "127.0.0.1"
    grpc_port: int = DEFAULT_GRPC_PORT
    metrics_listen: str | None = None
    tls: Tls | None = None
    """How to verify the cluster. A client certificate in it is never used."""
    login: bool = False
    insecure: bool = False
    allow_origins: tuple[str, ...] = ()
    schema_registry: str | None = None
    schema_registry_ca_file: str | None = None
    memory_bytes: int = 64 * MIB
    max_streams: int = 1_000
    max_callers: int = 500
    stop_timeout_ms: int = 25_000
    ping_timeout_ms: int = 60_000

    def __post_init__(self) -> None:
        FrontOptions.__post_init__(self)
        if self.login and self.insecure:
            raise ValueError("give either --login or --insecure, not both")
        if self.login and self.tls is None:
            raise ValueError("--login needs a cluster with TLS and authentication; give --ca-file or --tls")
        for origin in self.allow_origins:
            if not _ORIGIN.fullmatch(origin) or re.fullmatch("http:.*:80|https:.*:443", origin):
                raise ValueError(
                    f"--allow-origin takes an exact origin, such as https://shop.example, not '{origin}'"
                )
        for host in (self.host, self.grpc_host):
            if is_loopback(host) or self.insecure:
                continue
            if not self.login:
                raise ValueError(
                    f"{host} is not a loopback address, so the gateway needs --login, or --insecure to let "
                    "anyone publish and read"
                )
            if not self.https_certificate_file:
                raise ValueError(f"--login on {host} needs --https-certificate-file, to protect passwords")
