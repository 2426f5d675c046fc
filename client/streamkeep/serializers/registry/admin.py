"""The calls of Confluent's schema registry API that list, change and delete subjects. They all block."""

from __future__ import annotations

import json
from collections.abc import Mapping
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from msgspec.structs import replace

from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.client import (
    _SHORTEST_PAGE,
    LATEST,
    NotRegisteredError,
    Place,
    RefusedError,
    RegistryClient,
    Schema,
    TooLargeError,
    Version,
    _as,
    _body,
    _number,
    _subject_path,
    _url,
    _version_of,
)

__all__ = ["LATEST", "Config", "Place", "RegistryAdmin", "Version"]

Config = dict[str, Any]
"""A subject's or the registry's settings, named as in a request to change them, such as `compatibility`."""

_SCHEMAS_PAGE = 1_000
_NO_SUCH_PATH = (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED)


class RegistryAdmin(RegistryClient):
    """Manages any registry with Confluent's API. A `subject` of None stands for the whole registry."""

    def subjects(self, *, deleted: bool = False) -> list[str]:
        """Return the names of the subjects; with `deleted`, also of those that are soft-deleted."""
        return sorted(self._listed("/subjects", str, deleted=deleted))

    def versions(
        self, subject: str, *, deleted: bool = False, known: Mapping[Place, Version] | None = None
    ) -> list[Version]:
        """Return a subject's versions, oldest first; with `deleted`, also those that are soft-deleted. The
        schemas of those that are `known` are not fetched again.
        """
        live = set(self.version_numbers(subject))
        numbers = live.union(self.version_numbers(subject, deleted=True)) if deleted else live
        return [
            replace(found, deleted=each not in live)
            if (found := (known or {}).get(Place(subject, each)))
            else self.version(subject, each, deleted=each not in live)
            for each in sorted(numbers)
        ]

    def all_versions(
        self, *, deleted: bool, latest_only: bool = False, prefix: str = ""
    ) -> dict[Place, Version]:
        """Page through the versions of all subjects. Other registries may list only some, and may not say
        which are deleted. Return none if the list cannot be had: asking for each subject then tells why.
        """
        found: dict[Place, Version] = {}
        offset, limit = 0, _SCHEMAS_PAGE
        while True:
            path = _url(
                "/schemas", deleted=deleted, latestOnly=latest_only, subjectPrefix=prefix, limit=limit
            )
            try:
                answer = self._request("GET", f"{path}&offset={offset}")
                page = [_version_of(each) for each in _as(list[dict[str, Any]], answer)]
            except TooLargeError:
                if (limit := limit // 4) < 2:
                    return {}
                continue
            except SchemaRegistryError:  # Apicurio, for one, lists schemas without their subjects.
                return {}
            if offset and (not page or page[0].place not in found):  # A deletion has moved the later ones up.
                found, offset = {}, 0
                continue
            count = len(found)
            found |= {each.place: each for each in page}
            if len(page) < min(limit, _SHORTEST_PAGE) or len(found) == count:
                return found
            offset += len(page) - 1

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

    def add_exactly(self, version: Version) -> str:
        """Register a version under its own number and id, in the mode IMPORT. Return any warning."""
        body = _body(version.schema, id=version.id, version=version.version, **version.extras)
        return str(
            self._call("POST", f"{_subject_path(version.subject)}/versions", body).get("warning") or ""
        )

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
        return _config_of(self._setting("config", subject))

    def subjects_settings(self) -> tuple[dict[str, Config], dict[str, str]] | None:
        """Return all subjects' own configs and modes, or None unless the registry is the built-in one."""
        try:
            if (configs := self._call("GET", "/config?subjects=true").get("subjects")) is None:
                return None
        except RefusedError:
            return None
        modes = _as(dict[str, dict[str, str]], self._call("GET", "/mode?subjects=true").get("subjects"))
        own = {name: _config_of(each) for name, each in _as(dict[str, Config], configs).items()}
        return own, {name: each.get("mode", "") for name, each in modes.items()}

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


def _config_of(answer: Mapping[str, Any]) -> Config:
    names = {"compatibilityLevel": "compatibility"}
    return {names.get(name, name): each for name, each in answer.items() if each}


def _setting_path(kind: str, subject: str | None) -> str:
    return f"/{kind}" if subject is None else f"/{kind}/{quote(subject, safe='')}"
