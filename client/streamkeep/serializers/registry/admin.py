"""The calls of Confluent's schema registry API that list, change and delete subjects. They all block."""

from __future__ import annotations

import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote, urlencode

import msgspec

from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.client import (
    NotRegisteredError,
    RefusedError,
    RegistryClient,
    Schema,
    _body,
    _number,
    _schema_of,
    _subject_path,
)

T = TypeVar("T")
Config = dict[str, Any]
"""A subject's or the registry's settings, named as in a request to change them, such as `compatibility`."""

LATEST = "latest"
_SHORTEST_PAGE = 100
"""A list with fewer items is taken to be complete. Registries cut long lists short without saying so."""
_APICURIO_PAGE = 1_000
_NO_SUCH_PATH = (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED)


class Version(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One version of a subject. `extras` has Confluent's `metadata` and `ruleSet`, if they are set."""

    subject: str
    version: int
    id: int
    schema: Schema
    deleted: bool = False
    extras: dict[str, Any] = {}

    @property
    def place(self) -> Place:
        return Place(self.subject, self.version)


class Place(NamedTuple):
    subject: str
    version: int

    def __str__(self) -> str:
        return f"version {self.version} of '{self.subject}'"


class RegistryAdmin(RegistryClient):
    """Manages any registry with Confluent's API. A `subject` of None stands for the whole registry."""

    def subjects(self, *, deleted: bool = False) -> list[str]:
        """Return the names of the subjects; with `deleted`, also of those that are soft-deleted."""
        return sorted(self._listed("/subjects", str, deleted=deleted))

    def version_numbers(self, subject: str, *, deleted: bool = False) -> list[int]:
        """Return the numbers of a subject's versions, or none if there is no such subject."""
        try:
            return sorted(self._listed(f"{_subject_path(subject)}/versions", int, deleted=deleted))
        except NotRegisteredError:
            return []

    def versions(self, subject: str, *, deleted: bool = False) -> list[Version]:
        """Return a subject's versions, oldest first; with `deleted`, also those that are soft-deleted."""
        live = set(self.version_numbers(subject))
        numbers = live.union(self.version_numbers(subject, deleted=True)) if deleted else live
        return [self.version(subject, each, deleted=each not in live) for each in sorted(numbers)]

    def version(self, subject: str, version: int | str = LATEST, *, deleted: bool = False) -> Version:
        """Return one version. `deleted` must say whether it is soft-deleted."""
        answer = self._call("GET", _url(f"{_subject_path(subject)}/versions/{version}", deleted=deleted))
        extras = {name: answer[name] for name in ("metadata", "ruleSet") if answer.get(name)}
        number, schema_id = _number(answer, "version"), _number(answer, "id")
        return Version(subject, number, schema_id, _schema_of(answer), deleted, extras)

    def places(self, schema_id: int, *, deleted: bool = False) -> list[Place]:
        """Return the versions that have the schema with this id."""
        answer = self._request("GET", _url(f"/schemas/ids/{schema_id}/versions", deleted=deleted))
        return sorted(
            _as(Place, [each.get("subject"), each.get("version")])
            for each in _as(list[dict[str, Any]], answer)
        )

    def referrers(self, place: Place) -> list[int]:
        """Return the ids of the schemas that refer to a version."""
        path = f"{_subject_path(place.subject)}/versions/{place.version}/referencedby"
        return sorted(self._listed(path, int))

    def contexts(self) -> list[str]:
        """Return the names of Confluent's schema contexts besides the default one."""
        try:
            return [each for each in self._listed("/contexts", str) if each not in (".", ":.:")]
        except RefusedError as error:
            if error.status not in _NO_SUCH_PATH:
                raise
            return []

    def add(self, subject: str, schema: Schema, *, normalize: bool = False) -> int:
        """Register a schema, and return its id."""
        path = _url(f"{_subject_path(subject)}/versions", normalize=normalize)
        return _number(self._call("POST", path, _body(schema)), "id")

    def add_exactly(self, version: Version) -> None:
        """Register a version under its own number and id, which needs the mode IMPORT."""
        body = _body(version.schema, id=version.id, version=version.version, **version.extras)
        self._call("POST", f"{_subject_path(version.subject)}/versions", body)

    def id_of(self, version: Version) -> int | None:
        """Return the id under which the version's subject has an equivalent schema, or None."""
        path = _url(_subject_path(version.subject), deleted=True)
        try:
            return _number(self._call("POST", path, _body(version.schema, **version.extras)), "id")
        except NotRegisteredError:
            return None

    def incompatibilities(self, subject: str, schema: Schema, version: int | str | None = None) -> list[str]:
        """Return why the subject, or one version of it, does not allow the schema. If it does, return []."""
        path = f"/compatibility{_subject_path(subject)}/versions" + ("" if version is None else f"/{version}")
        answer = self._call("POST", _url(path, verbose=True), _body(schema))
        if _as(bool, answer.get("is_compatible")):
            return []
        return _as(list[str], answer.get("messages") or ["the registry gives no reason"])

    def delete(self, subject: str, version: int | None = None, *, permanent: bool = False) -> None:
        """Delete a subject or one version. Only what is soft-deleted can be deleted permanently."""
        path = _subject_path(subject) + ("" if version is None else f"/versions/{version}")
        self._request("DELETE", _url(path, permanent=permanent))

    def config(self, subject: str | None = None) -> Config:
        """Return the settings that are turned on. A subject that only inherits the registry's has none."""
        names = {"compatibilityLevel": "compatibility"}
        return {
            names.get(name, name): each for name, each in self._setting("config", subject).items() if each
        }

    def set_config(self, subject: str | None, config: Config) -> None:
        """Change the given settings. Without any, remove all of them."""
        body = json.dumps(config).encode() if config else None
        self._request("PUT" if config else "DELETE", _setting_path("config", subject), body)

    def mode(self, subject: str | None = None) -> str | None:
        """Return the mode, or None if the subject only inherits one or the registry has no modes."""
        try:
            mode = self._setting("mode", subject).get("mode")
        except RefusedError as error:
            if error.status not in _NO_SUCH_PATH:
                raise
            return None
        return None if mode is None else _as(str, mode)

    def set_mode(self, subject: str | None, mode: str | None, *, force: bool = False) -> None:
        """Set or remove a mode. IMPORT needs `force` if there are schemas already."""
        body = json.dumps({"mode": mode}).encode() if mode else None
        self._request("PUT" if mode else "DELETE", _url(_setting_path("mode", subject), force=force), body)

    def _setting(self, kind: str, subject: str | None) -> Mapping[str, Any]:
        try:
            return _as(dict[str, Any], self._request("GET", _setting_path(kind, subject)))
        except NotRegisteredError:
            return {}

    def _listed(self, path: str, kind: type[T], **options: bool) -> set[T]:
        found: set[T] = set()
        while True:
            answer = self._request("GET", _url(path, **options, offset=len(found)))
            page = {_as(kind, each) for each in _as(list[Any], answer)}
            if page == found and len(page) == _APICURIO_PAGE:
                raise SchemaRegistryError(
                    f"the schema registry at {self.url} lists {len(page):,} items for {path} and ignores "
                    "the offset, so there may be more",
                    advice="Raise its limit, which is apicurio.ccompat.max-subjects in Apicurio Registry.",
                )
            if page <= found or len(page) < _SHORTEST_PAGE:
                return found | page
            found |= page


def _url(path: str, **options: int) -> str:
    query = urlencode({name: str(value).lower() for name, value in options.items() if value})
    return f"{path}?{query}" if query else path


def _setting_path(kind: str, subject: str | None) -> str:
    return f"/{kind}" if subject is None else f"/{kind}/{quote(subject, safe='')}"


def _as(kind: type[T], answer: object) -> T:
    try:
        return msgspec.convert(answer, kind)
    except msgspec.ValidationError as error:
        raise SchemaRegistryError(f"the schema registry's response is not valid: {error}") from None
