"""The part of `shapes` for users, ACLs and quotas."""

from __future__ import annotations

from typing import Any

_USER = {"name": "text", "principal": "text"}
_ACL = {
    "principal": "text",
    "operation": "text",
    "resource_type": "text",
    "name": "text",
    "prefix": "flag",
    "deny": "flag",
    "host": "text",
}
_QUOTA = {
    "principal": "text",
    "client_id": "text",
    "produce_bytes_per_s": "number?",
    "fetch_bytes_per_s": "number?",
    "requests_per_s": "number?",
    "connections": "number?",
}

ACCESS_SHAPES: dict[str, Any] = {
    "user list": [_USER],
    "user create": _USER,
    "user set-password": _USER,
    "user delete": _USER,
    "acl list": [_ACL],
    "acl add": [_ACL],
    "acl remove": [_ACL],
    "acl check": {"allowed": "flag", "reason": "text"},
    "quota list": [_QUOTA],
    "quota set": _QUOTA,
    "quota remove": _QUOTA,
}
