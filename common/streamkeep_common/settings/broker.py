"""The settings of a broker process, read when it starts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from streamkeep_common.limits import GIB, MAX_MESSAGE_BYTES, MIB
from streamkeep_common.settings.authorization import AUTHORIZATION, AuthorizationSettings
from streamkeep_common.settings.common import ADVERTISED, LOG_FORMAT, LOG_LEVEL, METRICS_LISTEN, process_id
from streamkeep_common.settings.listeners import (
    ADVERTISED_RECORD_PORT,
    DEFAULT_LISTENER,
    LISTENER_SETTINGS,
    RECORD_PORT,
    ListenerSettings,
    listeners_of,
)
from streamkeep_common.settings.reachable import check_reachable
from streamkeep_common.settings.security import SERVER_SECURITY
from streamkeep_common.settings.table import SettingsTable
from streamkeep_common.settings.types import (
    Address,
    AddressList,
    DirectoryList,
    Integer,
    Text,
    duration,
    size,
)

_MINUTE_MS = 60_000
_DAY_MS = 24 * 60 * _MINUTE_MS

BROKER_SETTINGS = SettingsTable(
    "broker",
    "Broker settings",
    [
        process_id("The broker's number in its cluster; no two brokers have the same, and it never changes."),
        (
            "listen",
            Address(lowest_port=0),
            "127.0.0.1:7201",
            "Where clients and other brokers connect (port 0 = any free one, see the ready line).",
        ),
        ADVERTISED,
        RECORD_PORT,
        ADVERTISED_RECORD_PORT,
        (
            "coordinators",
            AddressList(),
            "127.0.0.1:7101",
            "Coordinators to find the cluster by; any one is enough.",
        ),
        ("data_dirs", DirectoryList(), None, "Log directories, best one a disk."),
        ("rack", Text(), "", "Failure domain of the broker: replicas of a partition are spread over racks."),
        METRICS_LISTEN,
        LOG_LEVEL,
        LOG_FORMAT,
        (
            "min_free_bytes",
            size(0, 2**53, special=((-1, "the smaller of 1 GiB and 5 % of the file system"),)),
            "-1",
            "A log directory with less free space refuses appends until it has twice as much.",
        ),
        (
            "disk_stall_ms",
            duration(100, 10 * _MINUTE_MS),
            "2000",
            "A flush that runs longer marks its log directory as stalled.",
        ),
        (
            "retention_check_ms",
            duration(100, _DAY_MS),
            str(5 * _MINUTE_MS),
            "How often the log is searched for segments to delete.",
        ),
        (
            "compaction_check_ms",
            duration(100, _DAY_MS),
            "15000",
            "How often the broker looks which compacted partitions are to be cleaned.",
        ),
        (
            "compaction_map_bytes",
            size(MIB, 64 * GIB),
            str(128 * MIB),
            "Memory for the keys of a partition that is cleaned, some 5,000 a MiB; with more of them it "
            "takes several passes.",
        ),
        (
            "compaction_rate_bytes",
            size(MIB, 2**53, special=((-1, "no bound"),)),
            str(64 * MIB),
            "Bytes a second that compaction reads and writes at most.",
        ),
        (
            "scrub_interval_ms",
            duration(_MINUTE_MS, 365 * _DAY_MS, special=((-1, "never"),)),
            str(30 * _DAY_MS),
            "How often all logs are read to find data that a disk has damaged, which is then copied anew "
            "from another replica. Default 30 days.",
        ),
        (
            "scrub_rate_bytes",
            size(MIB, 2**53, special=((-1, "no bound"),)),
            str(10 * MIB),
            "Bytes a second that this reads at most.",
        ),
        (
            "checkpoint_ms",
            duration(100, 60 * _MINUTE_MS),
            "5000",
            "How often high watermarks, log starts and recovery points are written, to shorten recovery.",
        ),
        (
            "producer_expiration_ms",
            duration(1_000, 365 * _DAY_MS),
            str(_DAY_MS),
            "A producer that has not written to a partition for so long is forgotten there. Default 1 day.",
        ),
        (
            "group_session_timeout_ms",
            duration(1_000, 30 * _MINUTE_MS),
            "10000",
            "A consumer that is silent for so long leaves its group, unless it asked for another time.",
        ),
        (
            "group_grace_ms",
            duration(0, _MINUTE_MS),
            "300",
            "How long a consumer whose connection broke has to come back before others get its partitions.",
        ),
        (
            "offset_retention_ms",
            duration(_MINUTE_MS, 10 * 365 * _DAY_MS),
            str(7 * _DAY_MS),
            "Offsets of a group that has had no members for so long are forgotten. Default 7 days.",
        ),
        (
            "transaction_max_timeout_ms",
            duration(1_000, _DAY_MS),
            str(15 * _MINUTE_MS),
            "The longest transaction timeout that a producer may ask for. Default 15 minutes.",
        ),
        (
            "transactional_id_expiration_ms",
            duration(_MINUTE_MS, 10 * 365 * _DAY_MS),
            str(7 * _DAY_MS),
            "A transactional id that has had no transaction for so long is forgotten. Default 7 days.",
        ),
        (
            "replica_lag_ms",
            duration(500, 10 * _MINUTE_MS),
            "3000",
            "A replica that has not had all of its leader's log for so long leaves the in-sync set.",
        ),
        (
            "replication_window_bytes",
            size(MAX_MESSAGE_BYTES, GIB),
            str(32 * MIB),
            "Bytes that a leader sends a follower ahead of its acknowledgements, on each of two streams.",
        ),
        (
            "replication_catch_up_rate_bytes",
            size(1, 2**53, special=((-1, "no bound"),)),
            str(64 * MIB),
            "Bytes a second by which another broker that is far behind makes up for it at most; what is "
            "written meanwhile is sent on top. Producers wait longer if it is more.",
        ),
        (
            "max_in_flight_bytes",
            size(MAX_MESSAGE_BYTES, 1024 * GIB),
            str(128 * MIB),
            "Bytes of produce requests that the broker holds at a time; beyond, clients wait.",
        ),
        (
            "max_connection_in_flight_bytes",
            size(MAX_MESSAGE_BYTES, 64 * GIB),
            str(32 * MIB),
            "As max_in_flight_bytes, for one produce stream.",
        ),
        (
            "max_open_files",
            Integer(16, 1_000_000),
            "1000",
            "Log and index files that are kept open; those used longest ago are closed first.",
        ),
        (
            "stop_timeout_ms",
            duration(0, 10 * _MINUTE_MS),
            "1000",
            "How long a stopping broker lets requests finish before it cuts them off.",
        ),
        (
            "stop_catch_up_ms",
            duration(0, 60 * _MINUTE_MS),
            "0",
            "How long a stopping broker first waits for other replicas to catch up, where fewer than "
            "min_insync_replicas would be left without it.",
        ),
        *SERVER_SECURITY,
        *AUTHORIZATION,
    ],
    sections={"listeners": LISTENER_SETTINGS},
)


@dataclass(frozen=True, slots=True, kw_only=True)
class BrokerSettings(AuthorizationSettings):
    """A broker's settings with their values; the table says what each means."""

    id: int
    listen: str
    advertised: str
    record_port: int
    advertised_record_port: int
    coordinators: tuple[str, ...]
    data_dirs: tuple[Path, ...]
    rack: str
    metrics_listen: str
    log_level: Literal["debug", "info", "warning", "error"]
    log_format: Literal["json", "console"]
    min_free_bytes: int
    disk_stall_ms: int
    retention_check_ms: int
    compaction_check_ms: int
    compaction_map_bytes: int
    compaction_rate_bytes: int
    scrub_interval_ms: int
    scrub_rate_bytes: int
    checkpoint_ms: int
    producer_expiration_ms: int
    group_session_timeout_ms: int
    group_grace_ms: int
    offset_retention_ms: int
    transaction_max_timeout_ms: int
    transactional_id_expiration_ms: int
    replica_lag_ms: int
    replication_window_bytes: int
    replication_catch_up_rate_bytes: int
    max_in_flight_bytes: int
    max_connection_in_flight_bytes: int
    max_open_files: int
    stop_timeout_ms: int
    stop_catch_up_ms: int

    listeners: tuple[ListenerSettings, ...] = ()
    """Further ones."""

    @property
    def all_listeners(self) -> tuple[ListenerSettings, ...]:
        """The default one first."""
        default = ListenerSettings(
            name=DEFAULT_LISTENER,
            listen=self.listen,
            advertised=self.advertised,
            record_port=self.record_port,
            advertised_record_port=self.advertised_record_port,
            **self.security_values,
        )
        return (default, *self.listeners)

    @property
    def longest_stop_ms(self) -> int:
        """What a stop may take before it is broken off."""
        return self.stop_catch_up_ms + self.stop_timeout_ms

    @classmethod
    def of(cls, overrides: Mapping[str, str]) -> BrokerSettings:
        """Defaults, except what is overridden. UnknownSettingError; InvalidSettingError, also if nobody could
        reach this broker where it says that it is."""
        sections = BROKER_SETTINGS.section("listeners", overrides)
        settings = cls(**BROKER_SETTINGS.values(overrides))
        settings = replace(settings, listeners=listeners_of("broker", sections, settings))
        check_reachable(settings.listen, settings.advertised)
        return settings
