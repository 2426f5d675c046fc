"""`python -m streamkeep_broker`: runs a broker with the real clock, disks and network."""

from __future__ import annotations

import logging
import sys
from dataclasses import replace
from typing import Any

from streamkeep_broker.broker import Broker
from streamkeep_broker.log.background.heavy_process import HeavyProcess
from streamkeep_broker.log.directories.shard_directories import check_no_shard_is_abandoned
from streamkeep_broker.memory import needed_bytes
from streamkeep_common.allocator import keep_freed_memory
from streamkeep_common.limits import MIB
from streamkeep_common.platforms import open_file_limit
from streamkeep_common.record_network import RecordNetwork, RecordPort
from streamkeep_common.seams import Network
from streamkeep_common.seams.real.disk import RealDisk
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.server.main import main
from streamkeep_common.server.memory_limit import memory_limit_bytes
from streamkeep_common.server.process import is_supervised
from streamkeep_common.server.supervisor import supervise
from streamkeep_common.settings import BROKER_SETTINGS, BrokerSettings
from streamkeep_common.settings.shards import shard_id, shard_overrides

_logger = logging.getLogger(__name__)


def _run_shards(settings: BrokerSettings) -> None:
    """Become the supervisor if there are several shards, and otherwise return.

    Each shard gets this process's arguments and environment, and then flags for what is its own.
    """
    if is_supervised():
        return
    check_no_shard_is_abandoned(RealDisk(), settings)
    if settings.shards == 1:
        return
    commands = {}
    for shard, overrides in enumerate(shard_overrides(settings)):
        flags = [f"{BROKER_SETTINGS[name].flag}={text}" for name, text in overrides.items()]
        command = [sys.executable, "-P", "-m", "streamkeep_broker", *sys.argv[1:], *flags]
        commands[f"broker {shard_id(settings.id, shard)}"] = command
    limit_bytes = memory_limit_bytes()
    _check_memory(settings, limit_bytes and limit_bytes // settings.shards)
    supervise(commands)


def _broker(settings: BrokerSettings, **seams: Any) -> Broker:
    settings = _leave_descriptors(settings)
    _check_memory(settings, memory_limit_bytes())
    return Broker(settings, heavy_work=HeavyProcess(settings.compaction_rate_bytes), **seams)


def _wires(settings: BrokerSettings, tls: TlsContexts | None) -> Network:
    ports = {
        each.listen: RecordPort(each.record_port, each.advertised_record_port)
        for each in settings.all_listeners
    }
    return RecordNetwork(GrpcNetwork(tls), record_ports=ports, tls=tls)


def _leave_descriptors(settings: BrokerSettings) -> BrokerSettings:
    """Limit the log files that the broker keeps open to half of the process's file descriptor limit.

    The other half is left for connections.
    """
    limit = open_file_limit()
    if settings.max_open_files <= limit // 2:
        return settings
    _logger.warning(
        "the open file limit is %d, too low for max_open_files=%d; using %d instead. Raise the limit "
        "(ulimit -n, LimitNOFILE)",
        limit,
        settings.max_open_files,
        limit // 2,
    )
    return replace(settings, max_open_files=limit // 2)


def _check_memory(settings: BrokerSettings, limit_bytes: int | None) -> None:
    """Warn at startup if the memory limit is too low, because a broker cannot log its own OOM kill."""
    needed, most = needed_bytes(settings), needed_bytes(settings, is_tiered=True, has_queues=True)
    if limit_bytes is not None and limit_bytes < most:
        _logger.log(
            logging.WARNING if limit_bytes < needed else logging.INFO,
            "the broker needs up to %d MiB (%d MiB with tiered storage and work queues), is limited to "
            "%d MiB and may be killed under load; raise the limit, or lower max_in_flight_bytes (now %d MiB) "
            "or journal_bytes (now %d MiB)",
            needed // MIB,
            most // MIB,
            limit_bytes // MIB,
            settings.max_in_flight_bytes // MIB,
            settings.journal_bytes // MIB,
        )


if __name__ == "__main__":
    keep_freed_memory()
    main(BROKER_SETTINGS, BrokerSettings.of, _broker, _wires, _run_shards)
