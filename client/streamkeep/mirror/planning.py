"""Decides what a mirror link does with each topic, ACL and user, by comparing its two clusters. This module
performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum
from typing import NamedTuple

from streamkeep.mirror.config import LinkConfig
from streamkeep.mirror.sources.source import SourceCluster, SourceTopic
from streamkeep_common.authorization.terms import GROUP, SUBJECT, TOPIC, WILDCARD
from streamkeep_common.errors import ClusterMismatchError
from streamkeep_common.image.access import Acl
from streamkeep_common.image.defaults import BUILT_IN
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.settings.topic import COMPACT, LOCAL_SETTINGS, TIER_SETTINGS
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, NewTopic, TopicInfo
from streamkeep_proto.v1.metadata_pb2 import HOLD_RECOVERY, TOPIC_MIRROR, TOPIC_PROMOTING, DeletionHold
from streamkeep_proto.v1.mirror_state_pb2 import CopiedUsers, StoredStatus, StoredTopicStatus
from streamkeep_proto.v1.settings_pb2 import FROM_TOPIC


class State(StrEnum):
    """The states of a topic in a link's status; docs/reference/link-file.md explains them."""

    COPYING = "copying"
    STOPPED = "stopped"
    RECOPYING = "recopying"
    PAUSED = "paused"
    SOURCE_FROZEN = "source-frozen"
    CREATING = "creating"
    MISSING = "missing"
    CONFLICT = "conflict"
    SOURCE_GONE = "source-gone"
    UNSELECTED = "unselected"
    PROMOTING = "promoting"
    PROMOTED = "promoted"
    SOURCE_GROWING = "source-growing"


PROMOTING_DETAIL = (
    "the topic accepts no writes until a switchover or a failover has finished; if that command was "
    "interrupted, run it again"
)
FROZEN_DETAIL = (
    "neither cluster accepts writes, because a switchover has frozen the source; if it was interrupted, run "
    "`streamctl mirror switchover` again, or with --cancel"
)
MISSING_DETAIL = "the source has no such topic, or ACLs hide it from the link"
HIDDEN_DETAIL = "ACLs hide the source's topic, on which the link needs `read`"
RECREATED_DETAIL = "the source has a new topic of this name, which the promoted one keeps from being copied"
DELETED_DETAIL = "the destination's topic was deleted since the link last reported, or ACLs hide it"
UNUSED_DETAIL = "the destination has a registry of its own, and the source's has no schemas yet"
_OWN_REGISTRY = (
    "; unless you need its schemas, stop the destination's registry, run `streamctl topic delete __schemas` "
    "there, and start the registry again once the link has created the mirror"
)

OF_MIRRORS = (State.COPYING, State.STOPPED, State.SOURCE_FROZEN, State.SOURCE_GONE, State.UNSELECTED)


class TopicPlan(NamedTuple):
    """The mirroring status of one topic, with its descriptions in the source and destination clusters."""

    state: State
    detail: str
    source: SourceTopic | None
    mirror: TopicInfo | None

    @property
    def pair(self) -> tuple[SourceTopic, TopicInfo] | None:
        """The topic and its mirror, if the two should be equal."""
        source, mirror = self.source, self.mirror
        if self.state not in (State.COPYING, State.PROMOTING) or source is None or mirror is None:
            return None
        return (source, mirror) if source.topic_id == mirror.mirror.peer_topic_id else None

    @property
    def is_promoted(self) -> bool:
        return self.state in (State.PROMOTED, State.SOURCE_GROWING)

    @property
    def may_grow(self) -> bool:
        """Whether the topic was promoted, but is still writable in the source too."""
        source = self.source
        return (
            self.state is State.PROMOTED and source is not None and source.is_writable and not source.problem
        )


def check_clusters(
    config: LinkConfig, source_id: str, destination_id: str, topics: Iterable[TopicInfo]
) -> None:
    """Raise ClusterMismatchError if the source is the destination, or is not the cluster from which the
    link's existing mirrors were copied."""
    if source_id == destination_id:
        raise ClusterMismatchError(
            f"the source and the destination of link {config.name} are the same cluster, {source_id}",
            advice="Check the addresses in the link file.",
        )
    for topic in topics:
        mirror = topic.mirror
        is_ours = mirror.link == config.name and mirror.state in MIRROR_STATES
        if is_ours and mirror.peer_cluster_id not in ("", source_id):
            raise ClusterMismatchError(
                f"link {config.name} copied topic {topic.name} from cluster {mirror.peer_cluster_id}, but "
                f"{config.source} is now cluster {source_id}",
                advice="Check the source's address. If it is right, fail over or delete the mirror topics.",
            )


def plan_topics(
    config: LinkConfig, source: SourceCluster, destination_id: str, destination: Mapping[str, TopicInfo]
) -> dict[str, TopicPlan]:
    """Return the mirroring state of each topic that the link's patterns select or that it has copied before,
    sorted by name. `destination` has the destination cluster's topics.
    """
    names = {name for name, each in source.topics.items() if each.mirror_of != destination_id}
    names |= {name for name, each in destination.items() if each.mirror.link == config.name}
    names |= config.named_topics
    hidden = {SCHEMAS_TOPIC} if source.hides_schemas and config.selects_topic(SCHEMAS_TOPIC) else set()
    plans = {}
    for name in sorted(names | hidden):
        theirs, ours = source.topics.get(name), destination.get(name)
        if ours is not None and ours.mirror.link == config.name:
            state, detail = _state_of_mirror(config, theirs, ours)
        elif theirs is None and name in hidden:
            state, detail = State.MISSING, HIDDEN_DETAIL
        else:
            state, detail = _state_without_mirror(theirs, destination_id, ours)
        plans[name] = TopicPlan(state, detail, theirs, ours)
    return plans


def _state_of_mirror(config: LinkConfig, source: SourceTopic | None, topic: TopicInfo) -> tuple[State, str]:
    if topic.mirror.state == TOPIC_PROMOTING:
        return State.PROMOTING, PROMOTING_DETAIL
    if topic.mirror.state != TOPIC_MIRROR:
        is_new = source is not None and source.is_writable and source.topic_id != topic.mirror.peer_topic_id
        return (State.SOURCE_GROWING, RECREATED_DETAIL) if is_new else (State.PROMOTED, "")
    if not config.selects_topic(topic.name):
        return State.UNSELECTED, "the link file no longer selects this topic"
    if source is None:
        return State.SOURCE_GONE, "the source topic was deleted, or ACLs hide it from the link"
    if source.topic_id != topic.mirror.peer_topic_id:
        return State.SOURCE_GONE, "the source topic was deleted and created again"
    return (State.STOPPED, source.problem) if source.problem else (State.COPYING, "")


def _state_without_mirror(
    source: SourceTopic | None, destination_id: str, topic: TopicInfo | None
) -> tuple[State, str]:
    if source is None:
        return State.MISSING, MISSING_DETAIL
    if source.mirror_of == destination_id:
        return State.CONFLICT, "the source topic is itself a mirror of the destination cluster"
    if topic is None:
        return (State.MISSING, source.problem) if source.problem else (State.CREATING, "")
    if source.origin_id == (topic.mirror.origin_id or topic.topic_id):
        return State.CONFLICT, "the destination has the original topic; a failback makes it a mirror"
    remedy = _OWN_REGISTRY if topic.name == SCHEMAS_TOPIC else ""
    return State.CONFLICT, f"the destination has an unrelated topic of this name{remedy}"


def state_in_status(plan: TopicPlan) -> tuple[str, str]:
    """Return a topic's state and its detail as an operator sees them. A frozen source is still copied."""
    is_frozen = plan.state is State.COPYING and plan.source is not None and plan.source.is_frozen
    return (State.SOURCE_FROZEN, FROZEN_DETAIL) if is_frozen else (plan.state, plan.detail)


def reported(status: StoredStatus, topics: Mapping[str, TopicInfo]) -> dict[str, StoredTopicStatus]:
    """Return what the link last reported of each topic, unless the metadata of its `topics` in the
    destination contradicts that.
    """
    stored = {each.topic: each for each in status.topics}
    has_mirrors = any(each.mirror.state in MIRROR_STATES for each in topics.values())
    unwanted = (State.UNSELECTED,) if has_mirrors else (State.UNSELECTED, State.PROMOTED)
    found = {}
    for name, each in stored.items():
        if each.state in (State.CREATING, State.MISSING, State.CONFLICT):
            found[name] = each
        elif each.state not in unwanted:  # This stands unless the destination still has the topic.
            found[name] = StoredTopicStatus(state=State.CREATING, detail=DELETED_DETAIL)
    for name, topic in topics.items():
        possible = (
            OF_MIRRORS if topic.mirror.state in MIRROR_STATES else (State.PROMOTED, State.SOURCE_GROWING)
        )
        if topic.mirror.state == TOPIC_PROMOTING:
            found[name] = StoredTopicStatus(state=State.PROMOTING, detail=PROMOTING_DETAIL)
        elif name in stored and stored[name].state in possible:
            found[name] = stored[name]
        else:
            found[name] = StoredTopicStatus(state=possible[0])
    return found


def new_mirror(
    link: str, cluster_id: str, source: SourceTopic, local_settings: Mapping[str, str] | None = None
) -> NewTopic:
    """Return the request that creates the mirror of a source topic. `cluster_id` is the source cluster's id.
    The mirror gets the destination's default replication factor, and `local_settings`.
    """
    mirror = MirrorChange(
        state=TOPIC_MIRROR,
        link=link,
        peer_cluster_id=cluster_id,
        peer_topic_id=source.topic_id,
        origin_id=source.origin_id,
        generation=source.generation,
        source_gaps=source.gaps,
    )
    kept_out = {"tier": "off"} if source.refuses_uploads else {}
    settings = {**_copied(source.settings), **kept_out, **(local_settings or {})}
    return NewTopic(
        name=source.name,
        partitions=source.partitions,
        settings=settings,
        mirror=mirror,
        deletion_hold=source.hold if source.hold.cause else None,
    )


def setting_changes(source: SourceTopic, mirror: TopicInfo) -> tuple[dict[str, str], list[str]]:
    """Return the settings to set and to unset so that the mirror has those of its source."""
    wanted = _copied(source.settings)
    current = _copied({each.name: each.value for each in mirror.settings if not each.is_default})
    changed = {name: value for name, value in wanted.items() if current.get(name) != value}
    return changed, sorted(current.keys() - wanted.keys())


def has_lost_settings(source: SourceTopic, mirror: TopicInfo) -> bool:
    """Return whether the source was rebuilt, and only its mirror still has the topic's settings."""
    if (source.hold.cause or mirror.deletion_hold.cause) == HOLD_RECOVERY:
        return False  # A recovered topic that is told to keep everything only looks like a rebuilt one.
    theirs, ours = {**BUILT_IN, **source.settings}, _copied(settings_in(mirror))
    return source.is_rebuilt and any(theirs.get(name, value) != value for name, value in ours.items())


def has_outdated_gaps(source: SourceTopic, mirror: TopicInfo) -> bool:
    """Return whether the mirror has all its source's partitions, but another history of their gaps."""
    has_partitions = source.partitions <= len(mirror.partitions)
    return has_partitions and source.gaps is not None and source.gaps != mirror.mirror.source_gaps


def hold_change(source: SourceTopic, mirror: TopicInfo) -> DeletionHold | None:
    """Return the hold on deletion that the mirror must get, which is empty to end one, or else None. A mirror
    that keeps the settings which its source has lost also keeps a restore's hold, which has its limits.
    """
    keeps_own = mirror.deletion_hold.HasField("retention") and has_lost_settings(source, mirror)
    return None if keeps_own or source.hold == mirror.deletion_hold else source.hold


def tier_changes(config: LinkConfig, source: SourceTopic, mirror: TopicInfo) -> dict[str, str]:
    """Return the tier settings that the mirror of a tiered topic lacks. Those that the destination has chosen
    stay, and it gets none if it was told not to be tiered.
    """
    chosen = {each.name for each in mirror.settings if not each.is_default or each.source == FROM_TOPIC}
    chosen.update(config.settings)
    if source.settings.get("tier") != "on" or ("tier" in chosen and not is_tiered(mirror)):
        return {}
    return {name: value for name, value in source.settings.items() if name in TIER_SETTINGS - chosen}


def _copied(settings: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in settings.items() if name not in LOCAL_SETTINGS}


def acl_changes(
    config: LinkConfig,
    source: Iterable[Acl],
    destination: Collection[Acl],
    added: Collection[Acl],
    promoted: Collection[str] = (),
) -> tuple[list[Acl], list[Acl]]:
    """Return the ACLs to add to the destination and to remove from it.

    `added` are the ACLs that the link is responsible for, and no others are ever removed. The rules for one
    of the `promoted` topics are left alone, because the destination is the live cluster for those.
    """

    def is_followed(acl: Acl) -> bool:
        return acl.resource_type != TOPIC or acl.prefix or acl.name not in promoted

    wanted = acls_of_link(config, source)
    to_add, to_remove = wanted.difference(destination), set(added) - wanted
    return sorted(filter(is_followed, to_add)), sorted(filter(is_followed, to_remove))


def acls_of_link(config: LinkConfig, acls: Iterable[Acl]) -> set[Acl]:
    """Return those of the ACLs that can apply to a topic or a group that the link selects."""
    return {each for each in acls if _concerns_link(config, each)}


def own_users(known: CopiedUsers, password_ids: Mapping[str, bytes]) -> set[str]:
    """Return those of the destination's users that the link has created, and whose passwords nobody else
    has set since. It changes and deletes no others.
    """
    return {each.user for each in known.passwords if password_ids.get(each.user) == each.password_id}


def is_compacted(settings: Mapping[str, str]) -> bool:
    """Return whether a topic with these settings is compacted."""
    return COMPACT in settings.get("cleanup_policy", "")


def is_tiered(topic: TopicInfo) -> bool:
    """Return whether the topic's records are uploaded to its cluster's bucket."""
    return settings_in(topic).get("tier") == "on"


def settings_in(topic: TopicInfo) -> dict[str, str]:
    """Return all of a topic's settings, including the defaults."""
    return {each.name: each.value for each in topic.settings}


def _concerns_link(config: LinkConfig, acl: Acl) -> bool:
    """Return whether the ACL can apply to a topic, group or subject that the link copies."""
    if acl.resource_type == SUBJECT:
        return config.selects_topic(SCHEMAS_TOPIC)
    if acl.resource_type not in (TOPIC, GROUP):
        return False
    is_topic = acl.resource_type == TOPIC
    if not acl.prefix and acl.name != WILDCARD:
        return config.selects_topic(acl.name) if is_topic else config.selects_group(acl.name)
    prefix = acl.name if acl.prefix else ""
    if is_topic and SCHEMAS_TOPIC.startswith(prefix) and config.selects_topic(SCHEMAS_TOPIC):
        return True
    for pattern in config.topics if is_topic else config.groups:
        head, wildcard, _ = pattern.partition(WILDCARD)
        if head.startswith(prefix) or (wildcard and prefix.startswith(head)):
            return True
    return False
