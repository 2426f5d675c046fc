"""What a release's values ask of its jobs. The template `streamkeep.plan` writes it."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any

ACL_RESOURCES = {
    "topics": "topic",
    "groups": "group",
    "transactionalIds": "transactional-id",
    "subjects": "subject",
}
"""The resource type for each key of an item of `acls`."""


class JobError(Exception):
    """A job has failed or refuses a change. The message says what the user can do."""


class ReplacedError(Exception):
    """The job belongs to earlier values, and must stop. Unlike after a JobError, no further step runs."""

    def __init__(self) -> None:
        super().__init__("a later upgrade has replaced these values")


@dataclass(frozen=True)
class Certificate:
    """The certificate of a role. Clients are given the `required` names; `names` adds other spellings."""

    role: str
    secret: str
    required: list[str]
    names: list[str]


@dataclass(frozen=True)
class User:
    name: str
    secret: str
    is_generated: bool
    update_password: bool


@dataclass(frozen=True)
class Plan:
    """`labels` select the release's objects, and `trust` says where its CA comes from.

    `acls` and `quotas` have the form of the values. `settings` are those of the servers, by role.
    `volumes` is the number for each broker. `streamctl` in a coordinator's pod calls the registry as
    `registry_user`. `server_pods` is a digest that changes with the values that restart servers.
    """

    name: str
    namespace: str
    labels: dict[str, str]
    image_name: str
    coordinators: int
    brokers: int
    volumes: int
    has_racks: bool
    trust: str
    allow_new_ca: bool
    certificates: list[Certificate]
    outside_secret: str
    outside_names: list[str]
    users: list[User]
    registry_user: User | None
    acls: list[dict[str, Any]]
    quotas: list[dict[str, Any]]
    prune: bool
    tier_url: str
    settings: dict[str, dict[str, str]]
    topics: dict[str, dict[str, Any]]
    confirm_topic_changes: bool
    server_pods: str

    @classmethod
    def parse(cls, text: str) -> Plan:
        fields = json.loads(text)
        fields["certificates"] = [Certificate(**each) for each in fields["certificates"]]
        fields["users"] = [User(**each) for each in fields["users"]]
        fields["registry_user"] = User(**fields["registry_user"]) if fields["registry_user"] else None
        return cls(**fields)

    @property
    def all_users(self) -> list[User]:
        return [*self.users, self.registry_user] if self.registry_user else self.users

    @property
    def components(self) -> set[str]:
        """The enabled components that log in with a certificate of their name."""
        return {each.role for each in self.certificates} - {"coordinator", "broker", "admin"}

    @property
    def streamctl(self) -> str:
        """How the user runs `streamctl` as the admin."""
        return f"kubectl -n {self.namespace} exec {self.name}-coordinator-1 -- streamctl"
