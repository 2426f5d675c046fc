"""The settings of a broker process, read when it starts."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Literal

from streamkeep_common.limits import GIB, KIB, MAX_MESSAGE_BYTES, MAX_SHARDS, MIB
from streamkeep_common.seams.buckets.configuration import check_credentials, parse_options
from streamkeep_common.settings.authorization import AUTHORIZATION, AuthorizationSettings
from streamkeep_common.settings.common import ADVERTISED, LOG_FORMAT, LOG_LEVEL, METRICS_LISTEN, process_id
from streamkeep_common.settings.issuers import ISSUER_SETTINGS, issuers_of
from streamkeep_common.settings.listeners import (
    ADVERTISED_RECORD_PORT,
    DEFAULT_LISTENER,
    LISTENER_SETTINGS,
    RECORD_PORT,
    ListenerSettings,
    check_reachable,
    listeners_of,
)
from streamkeep_common.settings.security import SERVER_SECURITY
from streamkeep_common.settings.table import SettingsTable
from streamkeep_common.settings.types import (
    Address,
    AddressList,
    CheckedText,
    Choice,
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
        process_id("The broker's id. It must be unique among the cluster's brokers and must never change."),
        (
            "listen",
            Address(lowest_port=0),
            "127.0.0.1:7201",
            "The address on which the broker accepts clients and other brokers. Port 0 picks a free port, "
            "which the ready line reports.",
        ),
        ADVERTISED,
        RECORD_PORT,
        ADVERTISED_RECORD_PORT,
        (
            "coordinators",
            AddressList(),
            "127.0.0.1:7101",
            "The coordinator addresses used to discover the cluster. One reachable address is enough.",
        ),
        ("data_dirs", DirectoryList(), None, "The log directories, ideally one per disk."),
        (
            "rack",
            Text(),
            "",
            "The broker's failure domain. The replicas of a partition are spread across racks.",
        ),
        (
            "shards",
            Integer(1, MAX_SHARDS),
            "1",
            "How many brokers this command runs, to use more cores. Shard k has the id plus 1000 k, each "
            "fixed port plus 10 k, and the subdirectory shard-k of each log directory; shard 0 has the "
            "configured ones. All have one rack, by default broker-ID. Limits apply to each shard.",
        ),
        METRICS_LISTEN,
        LOG_LEVEL,
        LOG_FORMAT,
        (
            "min_free_bytes",
            size(0, 2**53, special=((-1, "the smaller of 1 GiB and 5 % of the file system"),)),
            "-1",
            "A log directory with less free space than this rejects producers until twice this amount is "
            "free. Groups, queues and the ends of transactions go on, and use this reserve.",
        ),
        (
            "disk_stall_ms",
            duration(100, 10 * _MINUTE_MS),
            "2000",
            "A log directory is marked as stalled when a flush takes longer than this.",
        ),
        (
            "retention_check_ms",
            duration(100, _DAY_MS),
            str(5 * _MINUTE_MS),
            "How often the broker checks for segments that retention allows it to delete.",
        ),
        (
            "compaction_check_ms",
            duration(100, _DAY_MS),
            "15000",
            "How often the broker checks for partitions that need compaction.",
        ),
        (
            "compaction_map_bytes",
            size(MIB, 64 * GIB),
            str(128 * MIB),
            "The memory for the key map used to compact a partition; 1 MiB holds 32,768 keys. A "
            "partition with more keys is compacted in several passes.",
        ),
        (
            "compaction_rate_bytes",
            size(MIB, 2**53, special=((-1, "no limit"),)),
            str(64 * MIB),
            "The maximum number of bytes per second that compaction reads and writes.",
        ),
        (
            "scrub_interval_ms",
            duration(_MINUTE_MS, 365 * _DAY_MS, special=((-1, "never"),)),
            str(30 * _DAY_MS),
            "How often the broker scrubs its logs, that is, reads them to detect corruption on disk. "
            "Corrupt data is restored from another replica. Default 30 days.",
        ),
        (
            "scrub_rate_bytes",
            size(MIB, 2**53, special=((-1, "no limit"),)),
            str(10 * MIB),
            "The maximum number of bytes per second that scrubbing reads.",
        ),
        (
            "tier_options",
            CheckedText("name=value pairs, separated by commas", parse_options),
            "",
            "Options for tiered storage's bucket, such as `endpoint=https://host:9000,region=eu-west-1`. "
            "They must not contain credentials.",
        ),
        (
            "tier_credentials",
            CheckedText("`environment`, `machine` or a path", check_credentials),
            "environment",
            "Where the keys for the bucket come from: `environment`, the path of a file with the same "
            "variables, or `machine` for the cloud machine's own identity.",
        ),
        (
            "tier_cache_bytes",
            size(16 * MIB, 2**53),
            str(256 * MIB),
            "The memory for records that have been downloaded from the bucket for consumers.",
        ),
        (
            "tier_upload_rate_bytes",
            size(1, 2**53, special=((-1, "no limit"),)),
            "-1",
            "The maximum number of bytes per second that the broker uploads to the bucket, on average.",
        ),
        (
            "checkpoint_ms",
            duration(100, 60 * _MINUTE_MS),
            "5000",
            "How often high watermarks, log start offsets and recovery points are checkpointed, to shorten "
            "recovery.",
        ),
        (
            "journal_bytes",
            size(64 * KIB, GIB, special=[(0, "no journal")]),
            str(64 * MIB),
            "The size of the journal in each log directory, which makes small writes to many partitions "
            "durable with one disk write. Default 64 MiB.",
        ),
        (
            "producer_expiration_ms",
            duration(1_000, 365 * _DAY_MS),
            str(_DAY_MS),
            "A partition discards a producer's state after this long without a write from that producer. "
            "Default 1 day.",
        ),
        (
            "max_producer_ids",
            Integer(100, 100_000_000),
            "100000",
            "The maximum number of producers that the broker remembers, counted once for each partition, "
            "at up to 1 KiB each. One partition may have a tenth of them. Those that wrote least recently "
            "are evicted first; about four times as many of their batches are kept, at 50 bytes each.",
        ),
        (
            "group_session_timeout_ms",
            duration(1_000, 30 * _MINUTE_MS),
            "10000",
            "A consumer is removed from its group after this long without a heartbeat, unless it requested "
            "a different session timeout.",
        ),
        (
            "group_grace_ms",
            duration(0, _MINUTE_MS),
            "300",
            "How long a disconnected consumer has to reconnect before its partitions are reassigned.",
        ),
        (
            "offset_retention_ms",
            duration(_MINUTE_MS, 10 * 365 * _DAY_MS),
            str(7 * _DAY_MS),
            "A group is idle after it has had no member and no commit for this long. It is then deleted if "
            "it has no offsets, or if the cluster has more than about 10,000 idle groups. Default 7 days.",
        ),
        (
            "transaction_max_timeout_ms",
            duration(1_000, _DAY_MS),
            str(15 * _MINUTE_MS),
            "The maximum transaction timeout that a producer may request. Default 15 minutes.",
        ),
        (
            "transactional_id_expiration_ms",
            duration(_MINUTE_MS, 10 * 365 * _DAY_MS),
            str(7 * _DAY_MS),
            "A transactional id expires after this long without a transaction. Default 7 days.",
        ),
        (
            "max_transactional_ids",
            Integer(160, 100_000_000),
            "100000",
            "The maximum number of transactional ids in the cluster, at about 1 KiB each. Each partition of "
            "__transaction_state may have a sixteenth of them. Near that limit, ids expire after an hour "
            "without a transaction; at the limit, new ids are refused.",
        ),
        (
            "replica_lag_ms",
            duration(500, 10 * _MINUTE_MS),
            "3000",
            "A follower that has not caught up with its leader for this long is removed from the in-sync "
            "replicas.",
        ),
        (
            "replication_window_bytes",
            size(MAX_MESSAGE_BYTES, GIB),
            str(32 * MIB),
            "The maximum number of unacknowledged bytes that a leader sends to a follower on each of the "
            "two replication streams.",
        ),
        (
            "replication_catch_up_rate_bytes",
            size(1, 2**53, special=((-1, "no limit"),)),
            str(64 * MIB),
            "The maximum rate, in bytes per second, at which a broker that is far behind catches up. New "
            "writes are replicated in addition to this rate. A higher rate increases produce latency.",
        ),
        (
            "max_in_flight_bytes",
            size(MAX_MESSAGE_BYTES, 1024 * GIB),
            str(128 * MIB),
            "The maximum total size of the produce requests that the broker holds at a time. Clients wait "
            "when the limit is reached.",
        ),
        (
            "max_connection_in_flight_bytes",
            size(MAX_MESSAGE_BYTES, 64 * GIB),
            str(32 * MIB),
            "Like max_in_flight_bytes, but for a single produce stream.",
        ),
        (
            "max_open_files",
            Integer(16, 1_000_000),
            "1000",
            "The maximum number of log and index files kept open. The least recently used are closed first.",
        ),
        (
            "stop_timeout_ms",
            duration(0, 10 * _MINUTE_MS),
            "1000",
            "How long a broker that is shutting down waits for requests to finish before it cancels them. "
            "It then flushes and closes its logs, for as long as that makes progress.",
        ),
        (
            "stop_catch_up_ms",
            duration(0, 60 * _MINUTE_MS),
            "0",
            "How long a broker that is shutting down first waits for other replicas to catch up, if a "
            "partition would otherwise have fewer than min_insync_replicas in sync.",
        ),
        (
            "kafka_auto_create_topics",
            Choice(("off", "on")),
            "off",
            "Whether a Kafka client that asks for a missing topic creates it, with the cluster's defaults. "
            "The client must allow this and have the `create` permission. `streamctl dev` turns it on.",
        ),
        (
            "kafka_consumer_session_timeout_ms",
            duration(1_000, 30 * _MINUTE_MS),
            "45000",
            "A Kafka client with `group.protocol=consumer` is removed from its group after this long without "
            "a heartbeat. Kafka calls this `group.consumer.session.timeout.ms`.",
        ),
        (
            "kafka_share_record_lock_ms",
            duration(1_000, 60 * _MINUTE_MS),
            "30000",
            "How long a share consumer may hold a record before it is delivered again. A group's "
            "`share.record.lock.duration.ms` overrides this.",
        ),
        (
            "kafka_share_delivery_limit",
            Integer(2, 10),
            "5",
            "How often a share group delivers a record before it sets it aside. A group's "
            "`share.delivery.count.limit` overrides this.",
        ),
        (
            "kafka_share_session_timeout_ms",
            duration(1_000, 30 * _MINUTE_MS),
            "45000",
            "A share consumer is removed from its group after this long without a heartbeat. A group's "
            "`share.session.timeout.ms` overrides this.",
        ),
        (
            "kafka_share_heartbeat_interval_ms",
            duration(500, 15_000),
            "5000",
            "How often a share consumer sends a heartbeat, but at least three times per session timeout. A "
            "group's `share.heartbeat.interval.ms` overrides this.",
        ),
        (
            "kafka_share_dead_letter_prefix",
            Text(),
            "dlq.",
            "The names of share groups' dead-letter topics must begin with this. If it is empty, any name "
            "is allowed.",
        ),
        (
            "kafka_max_connections",
            Integer(1, 1_000_000),
            "10000",
            "With this many authenticated connections, or a quarter of the open file limit if that is lower, "
            "a Kafka listener refuses the principal with the most. Others share a small reserve.",
        ),
        *SERVER_SECURITY,
        *AUTHORIZATION,
    ],
    sections={"listeners": LISTENER_SETTINGS, "issuers": ISSUER_SETTINGS},
)


@dataclass(frozen=True, slots=True, kw_only=True)
class BrokerSettings(AuthorizationSettings):
    """The values of a broker's settings. BROKER_SETTINGS documents each one."""

    id: int
    listen: str
    advertised: str
    record_port: int
    advertised_record_port: int
    coordinators: tuple[str, ...]
    data_dirs: tuple[Path, ...]
    rack: str
    shards: int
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
    tier_options: str
    tier_credentials: str
    tier_cache_bytes: int
    tier_upload_rate_bytes: int
    checkpoint_ms: int
    journal_bytes: int
    producer_expiration_ms: int
    max_producer_ids: int
    group_session_timeout_ms: int
    group_grace_ms: int
    offset_retention_ms: int
    transaction_max_timeout_ms: int
    transactional_id_expiration_ms: int
    max_transactional_ids: int
    replica_lag_ms: int
    replication_window_bytes: int
    replication_catch_up_rate_bytes: int
    max_in_flight_bytes: int
    max_connection_in_flight_bytes: int
    max_open_files: int
    stop_timeout_ms: int
    stop_catch_up_ms: int
    kafka_auto_create_topics: Literal["off", "on"]
    kafka_consumer_session_timeout_ms: int
    kafka_share_record_lock_ms: int
    kafka_share_delivery_limit: int
    kafka_share_session_timeout_ms: int
    kafka_share_heartbeat_interval_ms: int
    kafka_share_dead_letter_prefix: str
    kafka_max_connections: int

    listeners: tuple[ListenerSettings, ...] = ()
    """The listeners other than the default one."""

    @property
    def all_listeners(self) -> tuple[ListenerSettings, ...]:
        """All listeners, starting with the default one."""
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
        """How long a shutdown may take before it is aborted."""
        return self.stop_catch_up_ms + self.stop_timeout_ms

    @classmethod
    def of(cls, overrides: Mapping[str, str]) -> BrokerSettings:
        """Return the defaults with `overrides` applied.

        Raises UnknownSettingError or InvalidSettingError, the latter also for a wildcard advertised address.
        """
        sections = BROKER_SETTINGS.section("listeners", overrides)
        settings = cls(**BROKER_SETTINGS.values(overrides), issuers=issuers_of(BROKER_SETTINGS, overrides))
        settings = replace(settings, listeners=listeners_of("broker", sections, settings))
        check_reachable(settings.listen, settings.advertised)
        return settings
