"""Watches the log starts of the partitions in which stopped groups have no offset.

`groups/uncommitted.py` decides what follows from them.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence

from streamkeep_broker.groups.group import Group
from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.groups.store import GroupStore
from streamkeep_broker.groups.uncommitted import has_just_stopped, keep_place, uncommitted_partitions
from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.services.leader_offsets import Question, list_offsets
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1.broker_pb2 import EARLIEST

NOTE_S = 2.0
"""How soon after a group has stopped its starts are noted."""
COMPARE_S = 60.0
"""The longest interval between comparisons of the noted starts with the present ones."""

_logger = logging.getLogger(__name__)


async def watch_stopped_groups(host: GroupHost, peers: Peers, retention_check_ms: int) -> None:
    """Keep the places of the host's stopped groups, until cancelled."""
    compare_s = min(COMPARE_S, retention_check_ms / 1000)
    # A shard that has just been loaded, or whose last comparison lacked an answer, is due at once.
    resting_until_s: dict[GroupStore, float] = {}
    while True:
        await host.clock.sleep(NOTE_S)
        now_s, stores = host.clock.monotonic(), [shard.store for shard in host]
        resting_until_s = {it: until_s for it in stores if (until_s := resting_until_s.get(it, 0)) > now_s}
        groups = [
            (store, each)
            for store in stores
            for each in store.groups
            if each.record.uncommitted_topic_ids and (store not in resting_until_s or has_just_stopped(each))
        ]
        if not groups or await _keep_places(host, peers, groups):
            resting_until_s = dict.fromkeys(stores, now_s + compare_s) | resting_until_s


async def _keep_places(host: GroupHost, peers: Peers, groups: Sequence[tuple[GroupStore, Group]]) -> bool:
    """Return whether the leaders have told all starts."""
    epochs = [group.record.group_epoch for _, group in groups]
    partitions = {each for _, group in groups for each in uncommitted_partitions(group, host.topics.image)}
    found = await list_offsets(
        peers, host.topics.image, (Question(it, EARLIEST) for it in sorted(partitions))
    )
    starts = {asked.partition: answer.offset for asked, answer in found.items()}
    served = {shard.store for shard in host}
    for (store, group), epoch in zip(groups, epochs, strict=True):
        # The group may have run again meanwhile, been deleted, or moved to another host.
        if store in served and store.groups.get(group.name) is group and group.record.group_epoch == epoch:
            try:
                store.write(keep_place(group, host.topics.image, starts))
            except StreamkeepError as error:
                _logger.info("could not keep the place of group %s, will retry: %s", group.name, error)
    return len(starts) == len(partitions)
