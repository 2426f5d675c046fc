"""Builds an ordinary request for any registered API from its field names, so that tests cover new APIs."""

import dataclasses

from streamkeep_broker.kafka.records.batches import BatchHeader, pack_batch
from streamkeep_broker.kafka.wire.replicas import ElectLeadersRequest
from streamkeep_broker.kafka.wire.schema import NO_UUID, fields_of, fixed_format, item_kind


def zigzag(number):
    value, out = (number << 1) ^ (number >> 63), bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes(out) + bytes([value])


def encode_row(offset_delta, key, value, headers=(), timestamp_delta=0):
    def sized(data):
        return zigzag(-1) if data is None else zigzag(len(data)) + data

    fields = [b"\0", zigzag(timestamp_delta), zigzag(offset_delta), sized(key), sized(value)]
    fields += [zigzag(len(headers)), *(sized(name) + sized(data) for name, data in headers)]
    return sized(b"".join(fields))


def batch_header(count, attributes=0):
    return BatchHeader(attributes, count - 1, 1_000, 1_000, -1, -1, -1, count)


def ordinary_values(topic, group):
    """Return values by field name, or by `Message.field`. Other fields are zero or empty."""
    return {
        **dict.fromkeys(["name", "topic", "resource_name"], topic),
        **dict.fromkeys(["group_id", "groups", "groups_names", "key", "coordinator_keys"], group),
        **dict.fromkeys(["transactional_id", "group_instance_id"], None),
        **dict.fromkeys(["max_bytes", "partition_max_bytes", "session_timeout_ms"], 10_000),
        **dict.fromkeys(["timeout_ms", "rebalance_timeout_ms"], 10_000),
        **dict.fromkeys(["generation_id_or_member_epoch", "current_leader_epoch", "member_epoch"], -1),
        **dict.fromkeys(["acks", "replica_id", "producer_id", "producer_epoch", "session_epoch"], -1),
        **dict.fromkeys(["num_partitions", "replication_factor", "endpoint_type"], 1),
        **dict.fromkeys(["instance_id", "rack_id", "server_assignor", "subscribed_topic_regex"], None),
        **dict.fromkeys(["resource_name_filter", "host_filter", "transactional_id_pattern"], None),
        **dict.fromkeys(["principal", "principal_filter"], "User:nobody"),
        **dict.fromkeys(["operation", "permission_type", "resource_pattern_type", "pattern_type_filter"], 3),
        "resource_type_filter": 2,
        "host": "*",
        ".member_epoch": 0,
        "subscribed_topic_names": topic,
        "group_ids": group,
        **dict.fromkeys(["transactional_ids", "v3_and_below_transactional_id"], group),
        **dict.fromkeys(["replicas", "broker_ids", "mechanism"], 1),
        **dict.fromkeys(["entity_name", "match"], group),
        **dict.fromkeys(["salt", "salted_password"], bytes(32)),
        "iterations": 4_096,
        "entity_type": "user",
        "ops.key": "producer_byte_rate",
        "ops.value": 1_000_000,
        "topic_name": "__cluster_metadata",
        "count": 2,
        "resource_type": 2,
        "resource_types": 2,
        "protocol_type": "consumer",
        "configs.name": "retention.ms",
        "configs.value": "86400000",
        "records": pack_batch(0, -1, batch_header(1), encode_row(0, b"key", b"value")),
    }


_EMPTY = {
    "topic_partitions",
    "assignments",
    "states_filter",
    "types_filter",
    "forgotten_topics_data",
    "configuration_keys",
}


def build(cls, version, values, vary=lambda field, kind, value: value, parent=""):
    """Return a message whose arrays have one item. `vary` may replace each value, or an array's length."""

    def one(field, kind):
        if dataclasses.is_dataclass(kind):
            return build(kind, version, values, vary, field.name)
        zero = NO_UUID if fixed_format(kind) == "16s" else 0 if fixed_format(kind) else kind()
        value = values.get(f"{parent}.{field.name}", values.get(field.name, zero))
        fits = isinstance(value, type(zero)) or (value is None and field.is_nullable)
        return vary(field, kind, value if fits else zero)

    def value_of(field):
        if (inner := item_kind(field.kind)) is None:
            return one(field, field.kind)
        is_empty = field.name in _EMPTY and cls is not ElectLeadersRequest
        length = vary(field, field.kind, int(not is_empty))
        return None if length is None else [one(field, inner) for _ in range(length)]

    return cls(**{field.name: value_of(field) for field in fields_of(cls, version)})


def leaves(message):
    """Yield the name and value of every field of a message and of the structures inside it."""
    for field in dataclasses.fields(message):
        value = getattr(message, field.name)
        for item in value if isinstance(value, list | tuple) else [value]:
            if dataclasses.is_dataclass(item):
                yield from leaves(item)
            else:
                yield field.name, item
