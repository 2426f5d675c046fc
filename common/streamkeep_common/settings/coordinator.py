"""The settings of a coordinator process, read when it starts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from streamkeep_common.limits import MAX_PARTITIONS_PER_TOPIC, MAX_REPLICATION_FACTOR
from streamkeep_common.settings.authorization import AUTHORIZATION, AuthorizationSettings
from streamkeep_common.settings.common import ADVERTISED, LOG_FORMAT, LOG_LEVEL, METRICS_LISTEN, process_id
from streamkeep_common.settings.issuers import ISSUER_SETTINGS, issuers_of
from streamkeep_common.settings.listeners import (
    DEFAULT_LISTENER,
    LISTENER_SETTINGS,
    ListenerSettings,
    listeners_of,
)
from streamkeep_common.settings.security import SERVER_SECURITY
from streamkeep_common.settings.table import SettingsTable
from streamkeep_common.settings.types import Address, Directory, Integer, MemberList, duration, size

_MINUTE_MS = 60_000

COORDINATOR_SETTINGS = SettingsTable(
    "coordinator",
    "Coordinator settings",
    [
        process_id(
            "The coordinator's id. It must be unique among the cluster's coordinators and must never change."
        ),
        (
            "listen",
            Address(lowest_port=0),
            "127.0.0.1:7101",
            "The address on which the coordinator accepts clients, brokers and other coordinators. Port 0 "
            "picks a free port, which the ready line reports.",
        ),
        ADVERTISED,
        ("data_dir", Directory(), None, "The directory that stores the metadata log."),
        (
            "initial_members",
            MemberList(),
            "",
            "The coordinators that form a new cluster; use the same value on each of them. It is ignored "
            "if data_dir, or any coordinator listed here, already belongs to a cluster. If empty, the "
            "coordinator waits for `streamctl cluster init` or `streamctl quorum add`.",
        ),
        METRICS_LISTEN,
        LOG_LEVEL,
        LOG_FORMAT,
        (
            "session_timeout_ms",
            duration(100, 10 * _MINUTE_MS),
            "3000",
            "A broker is fenced after this long without a heartbeat, and other replicas take over its "
            "partitions. Must be at least twice heartbeat_interval_ms.",
        ),
        (
            "session_grace_ms",
            duration(0, _MINUTE_MS),
            "300",
            "How long a disconnected broker has to reconnect before it is fenced.",
        ),
        (
            "session_reopen_ms",
            duration(0, _MINUTE_MS),
            "700",
            "How long brokers have to reconnect to a newly elected active coordinator.",
        ),
        (
            "heartbeat_interval_ms",
            duration(20, _MINUTE_MS),
            "500",
            "How often brokers send heartbeats to the active coordinator.",
        ),
        (
            "raft_heartbeat_ms",
            duration(20, 10_000),
            "100",
            "How often the active coordinator sends heartbeats to the other coordinators.",
        ),
        (
            "election_timeout_ms",
            duration(100, 60_000),
            "600",
            "A coordinator starts an election when it has not heard from an active coordinator for a "
            "random time between this value and twice this value. Must be at least four times "
            "raft_heartbeat_ms.",
        ),
        (
            "default_partitions",
            Integer(1, MAX_PARTITIONS_PER_TOPIC),
            "6",
            "The partition count of a topic that is created without one.",
        ),
        (
            "default_replication_factor",
            Integer(1, MAX_REPLICATION_FACTOR),
            "3",
            "The replication factor of a topic that is created without one. With fewer brokers, the topic "
            "grows to it as they register.",
        ),
        (
            "default_min_insync_replicas",
            Integer(1, MAX_REPLICATION_FACTOR),
            "2",
            "The min_insync_replicas of a topic that is created without one, capped at its replication "
            "factor. A cluster-wide default takes precedence.",
        ),
        (
            "leader_balance_ms",
            duration(100, 24 * 60 * _MINUTE_MS),
            "30000",
            "How often leadership is moved back to preferred replicas that are in sync again.",
        ),
        (
            "replace_broker_after_ms",
            duration(5_000, 30 * 24 * 60 * _MINUTE_MS, special=((0, "never"),)),
            "0",
            "A broker that has been fenced for this long counts as lost, and its replicas are rebuilt on "
            "other brokers, as far as racks and free space allow. Choose a time that no restart takes, such "
            "as 30m.",
        ),
        (
            "replace_broker_rate_bytes",
            size(1 << 10, 1 << 40),
            str(64 << 20),
            "The bytes per second at which a lost broker's replicas are rebuilt, all together.",
        ),
        (
            "snapshot_entries",
            Integer(10, 10_000_000),
            "10000",
            "The number of metadata log entries after which a snapshot replaces them.",
        ),
        (
            "stop_timeout_ms",
            duration(0, 10 * _MINUTE_MS),
            "1000",
            "How long a coordinator that is shutting down waits for requests to finish before it cancels "
            "them.",
        ),
        *SERVER_SECURITY,
        *AUTHORIZATION,
    ],
    sections={"listeners": LISTENER_SETTINGS, "issuers": ISSUER_SETTINGS},
)


@dataclass(frozen=True, slots=True, kw_only=True)
class CoordinatorSettings(AuthorizationSettings):
    """The values of a coordinator's settings. COORDINATOR_SETTINGS documents each one."""

    id: int
    listen: str
    advertised: str
    data_dir: Path
    initial_members: tuple[tuple[int, str], ...]
    metrics_listen: str
    log_level: Literal["debug", "info", "warning", "error"]
    log_format: Literal["json", "console"]
    session_timeout_ms: int
    session_grace_ms: int
    session_reopen_ms: int
    heartbeat_interval_ms: int
    raft_heartbeat_ms: int
    election_timeout_ms: int
    default_partitions: int
    default_replication_factor: int
    default_min_insync_replicas: int
    leader_balance_ms: int
    replace_broker_after_ms: int
    replace_broker_rate_bytes: int
    snapshot_entries: int
    stop_timeout_ms: int

    listeners: tuple[ListenerSettings, ...] = ()
    """The listeners other than the default one."""

    @property
    def all_listeners(self) -> tuple[ListenerSettings, ...]:
        """All listeners, starting with the default one."""
        default = ListenerSettings(
            name=DEFAULT_LISTENER, listen=self.listen, advertised=self.advertised, **self.security_values
        )
        return (default, *self.listeners)

    @property
    def longest_stop_ms(self) -> int:
        """How long a shutdown may take before it is aborted."""
        return self.stop_timeout_ms

    @classmethod
    def of(cls, overrides: Mapping[str, str]) -> CoordinatorSettings:
        """Return the defaults with `overrides` applied. Raises UnknownSettingError or InvalidSettingError."""
        sections = COORDINATOR_SETTINGS.section("listeners", overrides)
        settings = cls(
            **COORDINATOR_SETTINGS.values(overrides), issuers=issuers_of(COORDINATOR_SETTINGS, overrides)
        )
        return replace(settings, listeners=listeners_of("coordinator", sections, settings))
