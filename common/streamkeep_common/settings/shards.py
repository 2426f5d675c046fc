"""Derives the ids, ports, directories and rack of the brokers that `broker run --shards N` starts.

Shard 0 has the configured id, ports and directories, so a broker keeps its data when it gets more shards.
This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.limits import SHARD_DIRECTORIES, SHARD_ID_STEP
from streamkeep_common.settings.broker import BrokerSettings
from streamkeep_common.settings.listeners import DEFAULT_LISTENER, is_wildcard

PORT_STEP: Final = 10
"""How much higher each shard's fixed ports are than those of the shard before it."""


def shard_id(broker_id: int, shard: int) -> int:
    return broker_id + SHARD_ID_STEP * shard


def shard_overrides(settings: BrokerSettings) -> list[dict[str, str]]:
    """Return, for each shard, the settings that replace the configured ones.

    Raises InvalidSettingError if the shards' ids or ports could collide, or a port would be too high.
    """
    if settings.id >= SHARD_ID_STEP:
        raise InvalidSettingError(
            f"shards={settings.shards} needs an id below {SHARD_ID_STEP}, not {settings.id}: each shard's id "
            f"is {SHARD_ID_STEP} higher than the one before, and could be another machine's"
        )
    _check_collisions(settings)
    return [_overrides(settings, shard) for shard in range(settings.shards)]


def _overrides(settings: BrokerSettings, shard: int) -> dict[str, str]:
    overrides = {} if settings.rack else {"rack": f"broker-{settings.id}"}
    if shard:
        overrides["id"] = str(shard_id(settings.id, shard))
        name = SHARD_DIRECTORIES[shard - 1]
        overrides["data_dirs"] = ",".join(str(each / name) for each in settings.data_dirs)
        for setting, address in _fixed_addresses(settings, shard):
            overrides[setting] = address.rpartition(":")[2] if setting.endswith("_port") else address
    return overrides


def _fixed_addresses(settings: BrokerSettings, shard: int) -> Iterator[tuple[str, str]]:
    """Yield the name of each setting that fixes a port, with the host:port that it gives this shard."""
    configured = {"metrics_listen": settings.metrics_listen}
    for each in settings.all_listeners:
        prefix = "" if each.name == DEFAULT_LISTENER else f"listeners.{each.name}."
        configured |= {
            f"{prefix}listen": each.listen,
            f"{prefix}record_port": f"{_host(each.listen)}:{each.record_port}",
            f"{prefix}advertised": each.advertised,
            f"{prefix}advertised_record_port": (
                f"{_host(each.advertised or each.listen)}:{each.advertised_record_port}"
            ),
        }
    for setting, address in configured.items():
        if address and (first := _port(address)):
            port = first + PORT_STEP * shard
            if port > 65_535:
                raise InvalidSettingError(f"shard {shard} would need port {port} for {setting}: lower it")
            yield setting, f"{_host(address)}:{port}"


def _check_collisions(settings: BrokerSettings) -> None:
    """Raise InvalidSettingError if two shards would listen on one address, or advertise one."""
    uses = [(shard, *each) for shard in range(settings.shards) for each in _fixed_addresses(settings, shard)]
    for (shard, setting, address), (other, other_setting, other_address) in combinations(uses, 2):
        if shard == other or _port(address) != _port(other_address):
            continue
        both_listen = not any(
            each.rpartition(".")[2].startswith("advertised") for each in (setting, other_setting)
        )
        if address == other_address or (both_listen and (is_wildcard(address) or is_wildcard(other_address))):
            raise InvalidSettingError(
                f"{setting} of shard {shard} and {other_setting} of shard {other} would both be port "
                f"{_port(address)}: each shard's ports are {PORT_STEP} higher than the one before, so choose "
                "ports that end in different digits"
            )


def _host(address: str) -> str:
    return address.rpartition(":")[0]


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])
