"""Derives the Helm chart's JSON schema and its reference table from the comments in its values.yaml."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import yaml
from documents import ROOT

from streamkeep_common.settings import BROKER_SETTINGS, COORDINATOR_SETTINGS, TOPIC_SETTINGS
from streamkeep_common.settings.issuers import ISSUER_SETTINGS
from streamkeep_common.settings.table import SettingsTable

Schema = dict[str, Any]

MARK = "@schema "
TYPES = {bool: "boolean", int: "integer", str: "string"}
TEXT: Schema = {"type": "string", "minLength": 1}
FLAG: Schema = {"type": "boolean"}
COUNT: Schema = {"type": "integer", "minimum": 1}
OBJECT: Schema = {"type": "object"}
STRINGS: Schema = {"type": "object", "additionalProperties": {"type": "string"}}
SIZE: Schema = {"type": ["string", "integer"]}
HOST: Schema = {"type": "string", "pattern": r"^(\*\.)?[a-z0-9]([a-z0-9.-]*[a-z0-9])?$"}
PRINCIPAL: Schema = {"type": "string", "pattern": "^User:[^;]+$"}
QUANTITY: Schema = {"type": ["string", "number"], "pattern": r"^[0-9]+(\.[0-9]+)?(m|k|[MGTP]|[KMGTP]i)?$"}
ROLES = ("coordinator", "broker", "admin", "registry", "gateway", "console", "connect", "mirror", "backup")
ROLE_FILES = ROOT / "cli" / "streamctl" / "data" / "roles"
OPERATIONS = (
    "read write create delete alter describe alter-configs describe-configs cluster-action "
    "idempotent-write export-users all"
)
SET_BY_CHART = (
    "id listen advertised record_port advertised_record_port metrics_listen coordinators initial_members "
    "data_dir data_dirs rack shards tier_options tier_credentials super_users"
)
"""Settings that follow from other values, or that the pods' ports and probes do not allow."""
OPTIONAL = (
    ("prune",),
    ("allowDegraded",),
    ("confirmTopicChanges",),
    ("console", "args"),
    ("registry", "args"),
    ("coordinators", "storage", "labels"),
    ("brokers", "storage", "labels"),
    ("monitoring", "dashboard", "annotations"),
)
"""Values that `helm upgrade --reuse-values` does not find in a release of an earlier chart."""


def record(*required: str, **properties: Schema) -> Schema:
    """An object with only these properties."""
    schema = {"type": "object", "additionalProperties": False, "properties": properties}
    return {**schema, "required": list(required)} if required else schema


def array(items: Schema) -> Schema:
    return {"type": "array", "items": items}


def needs(kind: str, *names: str) -> Schema:
    """`oneOf` or `anyOf` these properties."""
    return {kind: [{"required": [name]} for name in names]}


def settings(table: SettingsTable) -> Schema:
    """YAML reads `on` and `off` as booleans. The servers check the values' ranges."""
    return record(
        **{
            each.name: {"type": ["string", "boolean" if "`on`" in each.type.description else "number"]}
            for each in table
            if each.name not in SET_BY_CHART.split()
        }
    )


NAMES = array(TEXT)
ISSUERS: Schema = {
    "patternProperties": {
        rf"^issuers\.[a-z][a-z0-9]*\.({'|'.join(each.name for each in ISSUER_SETTINGS)})$": SIZE
    }
}
AMOUNTS: Schema = {
    "type": "object",
    "propertyNames": {"pattern": "^(cpu|memory|ephemeral-storage|hugepages-.+|.+/.+)$"},
    "additionalProperties": QUANTITY,
}
SELECTOR = record(matchLabels=STRINGS, matchExpressions=array(OBJECT))
LINK_SOURCE = ("bootstrap", "ca_file", "certificate_file", "key_file", "server_name", "user")
DEFINITIONS: dict[str, Schema] = {
    "strings": STRINGS,
    # They are joined with commas.
    "scalars": {
        "type": "object",
        "propertyNames": {"pattern": "^[^,=]+$"},
        "additionalProperties": {"type": ["string", "number", "boolean"], "pattern": "^[^,]*$"},
    },
    "names": NAMES,
    "host": HOST,
    "hosts": array(HOST),
    "principals": array(PRINCIPAL),
    "quantity": QUANTITY,
    "resources": record(requests=AMOUNTS, limits=AMOUNTS),
    "peers": array(record(namespaceSelector=SELECTOR, podSelector=SELECTOR, ipBlock=OBJECT)),
    "pod": record(
        labels=STRINGS,
        annotations=STRINGS,
        nodeSelector=STRINGS,
        tolerations=array(OBJECT),
        affinity=record(nodeAffinity=OBJECT, podAffinity=OBJECT, podAntiAffinity=OBJECT),
        topologySpreadConstraints=array(
            OBJECT | {"required": ["maxSkew", "topologyKey", "whenUnsatisfiable"]}
        ),
        priorityClassName=TEXT,
        serviceAccountName=TEXT,
        securityContext=OBJECT,
        env=array(record("name", name=TEXT, value={"type": "string"}, valueFrom=OBJECT)),
        envFrom=array(
            record(prefix=TEXT, configMapRef=OBJECT, secretRef=OBJECT)
            | needs("oneOf", "configMapRef", "secretRef")
        ),
        volumes=array(OBJECT),
        volumeMounts=array(OBJECT),
    ),
    "coordinatorSettings": settings(COORDINATOR_SETTINGS) | ISSUERS,
    "brokerSettings": settings(BROKER_SETTINGS) | ISSUERS,
    "topicSettings": settings(TOPIC_SETTINGS),
    "loadBalancer": record(
        loadBalancerClass=TEXT,
        loadBalancerSourceRanges=NAMES,
        externalTrafficPolicy={"enum": ["Cluster", "Local"]},
    ),
    "issuerRef": {
        **record(name=TEXT, kind=TEXT, group=TEXT),
        "dependencies": {"kind": ["name"], "group": ["name"]},
    },
    "secretsByRole": record(**dict.fromkeys(ROLES, TEXT)),
    "topics": array(
        record(
            "name",
            name={"type": "string", "pattern": "^[A-Za-z0-9._-]{1,249}$"},
            partitions=COUNT,
            replicationFactor=COUNT,
            settings={"$ref": "#/definitions/topicSettings"},
        )
    ),
    "users": array(
        record(
            "name",
            name={"type": "string", "pattern": "^[A-Za-z0-9._@+-]{1,128}$"},
            passwordSecret=TEXT,
            updatePassword=FLAG,
        )
    ),
    "acls": array(
        record(
            "principal",
            principal={"type": "string", "pattern": "^(User:[^;]+|Group:.+)$"},
            role={"enum": sorted(path.stem for path in ROLE_FILES.glob("*.toml"))},
            operations={**array({"enum": OPERATIONS.split()}), "minItems": 1},
            host=TEXT,
            **dict.fromkeys(("topics", "groups", "transactionalIds", "subjects"), NAMES),
            **dict.fromkeys(("cluster", "prefix", "deny"), FLAG),
        )
        | needs("oneOf", "role", "operations")
    ),
    "quotas": array(
        record(
            principal=PRINCIPAL, clientId=TEXT, produce=SIZE, fetch=SIZE, requests=COUNT, connections=COUNT
        )
        | needs("anyOf", "principal", "clientId")
    ),
    # The link file becomes a ConfigMap, so it takes passwords and tokens only as files.
    "link": record(
        source=record(
            "bootstrap", tls=FLAG, **dict.fromkeys((*LINK_SOURCE, "password_file", "token_file"), TEXT)
        ),
        acls=FLAG,
        users=FLAG,
        settings={"$ref": "#/definitions/topicSettings"},
        **dict.fromkeys(("name", "start", "compression"), TEXT),
        **dict.fromkeys(("topics", "exclude_topics", "groups", "exclude_groups"), NAMES),
    ),
    "alerts": {
        "type": "object",
        "additionalProperties": record(enabled=FLAG, expr=TEXT, labels=STRINGS, **{"for": TEXT}),
    },
}


@dataclass(frozen=True)
class Value:
    """A value with a comment. The keys without one only group others."""

    path: tuple[str, ...]
    default: Any
    description: str
    schema: Schema


def documented(text: str) -> list[Value]:
    """Return the values in their order. Raises ValueError for one that has no comment."""
    return list(_values(yaml.compose(text), yaml.safe_load(text), (), text.splitlines()))


def _values(
    node: yaml.MappingNode, defaults: dict[str, Any], parent: tuple[str, ...], lines: list[str]
) -> Iterator[Value]:
    for key, child in node.value:
        path, default = (*parent, key.value), defaults[key.value]
        comment: list[str] = []
        while (line := lines[key.start_mark.line - len(comment) - 1].strip()).startswith("#"):
            comment.insert(0, line.removeprefix("# "))
        if not comment:
            if not isinstance(default, dict) or not default:
                raise ValueError(f"the value {'.'.join(path)} has no comment")
            yield from _values(child, default, path, lines)
            continue
        given = yaml.safe_load(comment.pop().removeprefix(MARK)) if comment[-1].startswith(MARK) else {}
        if isinstance(given, str):
            schema = {"$ref": f"#/definitions/{given}"}
        else:
            schema = {"type": TYPES[type(default)], **given}
        yield Value(path, default, " ".join(comment), schema)


def schema(values: list[Value]) -> Schema:
    # Helm passes `global` to every dependency, and `enabled` is the usual condition of one.
    root = record(**{"global": OBJECT, "enabled": FLAG})
    for value in values:
        group = root
        for key in value.path[:-1]:
            if key not in group["properties"]:
                group.setdefault("required", []).append(key)
            group = group["properties"].setdefault(key, record())
        group["properties"][value.path[-1]] = {"description": value.description, **value.schema}
        # `null` removes a value, and the templates can do without only these.
        if value.path[-1] != "resources" and value.path not in OPTIONAL:
            group.setdefault("required", []).append(value.path[-1])
    root["required"].remove(
        "gateway"
    )  # `helm upgrade --reuse-values` keeps the values of a chart without it.
    return {"$schema": "http://json-schema.org/draft-07/schema#", **root, "definitions": DEFINITIONS}


def table(values: list[Value]) -> str:
    rows = ["| value | default | meaning |", "|---|---|---|"]
    for value in values:
        choices = ", ".join(f"`{each}`" for each in value.schema.get("enum", ()))
        meaning = f"{value.description} One of {choices}." if choices else value.description
        rows.append(f"| `{'.'.join(value.path)}` | `{json.dumps(value.default)}` | {meaning} |")
    return "\n".join(rows) + "\n"
