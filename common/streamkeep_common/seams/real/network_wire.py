"""The gRPC options and status codes that clients and servers share. Importing this module imports grpc."""

from __future__ import annotations

from typing import Final

import grpc
import grpc.aio

from streamkeep_common.limits import MAX_MESSAGE_BYTES
from streamkeep_common.seams.network import CONNECT_TIMEOUT_MS, KEEPALIVE_MS, KEEPALIVE_TIMEOUT_MS, Status

Options = tuple[tuple[str, int], ...]

HANDSHAKE_TIMEOUT_MS: Final = 10_000
"""A client that connects but sends nothing is disconnected after this long."""
MAX_STREAMS_PER_CONNECTION: Final = 1_000
STREAM_WINDOW_BYTES: Final = 1024 * 1024
"""The bytes that a client may send on a stream before the server has read them."""
CLIENT_WINDOW_BYTES: Final = 4 * 1024 * 1024
"""The same in the other direction."""

_COMMON_OPTIONS: Final[Options] = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    ("grpc.keepalive_time_ms", KEEPALIVE_MS),
    ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    ("grpc.keepalive_permit_without_calls", 1),
    ("grpc.http2.max_pings_without_data", 0),
)

CLIENT_OPTIONS: Final[Options] = (
    *_COMMON_OPTIONS,
    # Only this option limits the wait for a keepalive ping's answer. Servers keep its default of a minute, so
    # that they do not disconnect a client that blocks for a few seconds.
    ("grpc.http2.ping_timeout_ms", KEEPALIVE_TIMEOUT_MS),
    # That limit would also apply to the pings with which gRPC sizes its windows and frames. Their answers
    # queue behind the data, so a large response on a slow link would end the connection.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", CLIENT_WINDOW_BYTES),
    ("grpc.http2.max_frame_size", CLIENT_WINDOW_BYTES),
    # The default backoff (1 s growing to 120 s) would make failover far too slow.
    ("grpc.initial_reconnect_backoff_ms", 50),
    # Despite its name, this is the timeout of one connection attempt, with its TLS handshake. If all clients
    # reconnect concurrently and give up before their turn, a server does nothing but abandoned handshakes.
    ("grpc.min_reconnect_backoff_ms", CONNECT_TIMEOUT_MS),
    ("grpc.max_reconnect_backoff_ms", 200),
    ("grpc.dns_min_time_between_resolutions_ms", 1_000),
    # This is enough to pass over a silent name server, and ends before a call's usual deadline.
    ("grpc.dns_ares_query_timeout", 3_000),
    # Otherwise two channels to one address share a connection, and with it flow control.
    ("grpc.use_local_subchannel_pool", 1),
    # Streamkeep has its own retries, and a proxy in the environment is meant for web traffic.
    ("grpc.enable_retries", 0),
    ("grpc.enable_http_proxy", 0),
    ("grpc.service_config_disable_resolution", 1),
)

SERVER_OPTIONS: Final[Options] = (
    *_COMMON_OPTIONS,
    # Two servers on one port would each get some of the connections: a taken port must be an error.
    ("grpc.so_reuseport", 0),
    ("grpc.http2.min_ping_interval_without_data_ms", KEEPALIVE_MS // 2),
    ("grpc.server_handshake_timeout_ms", HANDSHAKE_TIMEOUT_MS),
    ("grpc.max_concurrent_streams", MAX_STREAMS_PER_CONNECTION),
    # By default gRPC widens the window of every fast connection, so many busy clients multiply the server's
    # memory use. A fixed window is just as fast.
    ("grpc.http2.bdp_probe", 0),
    ("grpc.http2.lookahead_bytes", STREAM_WINDOW_BYTES),
)

TLS_SERVER_OPTIONS: Final[Options] = (
    *SERVER_OPTIONS,
    # Compressed messages would get around the limit on what is read before authentication.
    ("grpc.compression_enabled_algorithms_bitset", 1),
    # Tokens with many claims, and the groups that a broker forwards, exceed the default of 8 KiB.
    ("grpc.max_metadata_size", 40 * 1024),
)

_NUMBERS: Final = {status.value: status for status in Status}
_CODES: Final = {code.value[0]: code for code in grpc.StatusCode}


def status_of(code: grpc.StatusCode) -> Status:
    """Convert a gRPC status code to a `Status`. Codes that `Status` lacks become UNKNOWN."""
    return _NUMBERS.get(code.value[0], Status.UNKNOWN)


def code_of(status: Status) -> grpc.StatusCode:
    return _CODES[status.value]
