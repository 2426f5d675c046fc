"""A blocking client for the few calls of Confluent's schema registry API that serializers need.

Confluent's own serializers call the registry from inside their encode and decode functions, which would block
the event loop. With this client, schemas are fetched beforehand on another thread.
"""

from __future__ import annotations

import json
import ssl
from base64 import b64encode
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from os import PathLike
from typing import Any, NamedTuple, TypeVar
from urllib.parse import SplitResult, quote, urlencode, urlsplit

import msgspec
import tenacity

from streamkeep.serializers import SchemaRegistryError, SchemaRegistryUnavailableError
from streamkeep_common.client_log import get_logger
from streamkeep_common.limits import MIB
from streamkeep_common.seams.tls.building import tls_context

ATTEMPT_TIMEOUT_S = 10.0
MAX_RESPONSE_BYTES = 16 * MIB
LATEST = "latest"

T = TypeVar("T")

_MEDIA_TYPE = "application/vnd.schemaregistry.v1+json"
_NOT_FOUND_CODES = range(40_400, 40_500)
"""The registry's codes for a missing subject, version or schema. A wrong URL gives a plain 404 instead."""
_TRANSIENT_STATUSES = (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)
_SHORTEST_PAGE = 100
"""A list with fewer items is taken to be complete. Registries cut long lists short without saying so."""
_APICURIO_PAGE = 1_000
_NOT_TLS_REASONS = ("WRONG_VERSION_NUMBER",)
"""The reasons that OpenSSL gives if a server answers the TLS handshake in plain text."""

_logger = get_logger(__name__)


class RefusedError(SchemaRegistryError):
    """The registry answered with an error. `status` is HTTP's, and `detail` is the registry's own message."""

    status = 0
    detail = ""


class NotRegisteredError(RefusedError):
    advice = "Register the schema first, or check the subject's name."


class TooLargeError(SchemaRegistryError):
    """The registry's answer has more than MAX_RESPONSE_BYTES."""


class Reference(NamedTuple):
    """A schema's reference to another registered schema, which it imports as `name`."""

    name: str
    subject: str
    version: int


class Schema(NamedTuple):
    """A schema as the registry stores it. `type` is AVRO, PROTOBUF or JSON."""

    type: str
    text: str
    references: tuple[Reference, ...] = ()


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


class RegistryClient:
    """Calls a schema registry, and retries for `timeout_ms` while it is unavailable. Thread-safe.

    Every method raises SchemaRegistryError if it fails. Redirects are not followed, so the credentials go
    only to the given addresses.
    """

    def __init__(
        self,
        url: str,
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | None = None,
        ca_file: str | PathLike[str] | None = None,
        timeout_ms: int,
    ) -> None:
        if timeout_ms <= 0:
            raise ValueError(f"timeout_ms must be positive, not {timeout_ms}")
        self._addresses = [_parse_url(each.strip()) for each in url.split(",")]
        self._preferred = 0
        self._idle: dict[int, list[HTTPConnection]] | None = None
        self._headers = {"Accept": f"{_MEDIA_TYPE}, application/json", "Content-Type": _MEDIA_TYPE}
        self._headers |= _authorization(user, password, token)
        self._timeout_s = timeout_ms / 1_000
        has_https = any(each.scheme == "https" for each in self._addresses)
        if ca_file is not None and not has_https:
            raise ValueError("a CA file for the schema registry needs an https:// URL")
        self._tls = _tls_context(ca_file) if has_https else None
        self.url = url
        self.last_outage = ""
        """Why the latest attempt got no usable answer, or "" if it got one."""

    @contextmanager
    def reusing_connections(self) -> Iterator[None]:
        """Keep connections open between the requests of the block."""
        idle: dict[int, list[HTTPConnection]] = {index: [] for index in range(len(self._addresses))}
        self._idle = idle
        try:
            yield
        finally:
            self._idle = None
            for connections in idle.values():
                while connections:
                    connections.pop().close()

    def ping(self) -> None:
        """Check that a registry answers at the URL, and accepts the credentials."""
        self._request("GET", "/schemas/types")

    def by_id(self, schema_id: int, *, serialized: bool = False) -> Schema:
        """Return the schema with this id. With `serialized`, a Protobuf schema is returned as a serialized
        FileDescriptorProto instead of .proto text.
        """
        return _schema_of(
            self._call("GET", _url(f"/schemas/ids/{schema_id}", format="serialized" * serialized))
        )

    def by_reference(self, reference: Reference, *, serialized: bool = False) -> Schema:
        """Return the schema that another schema refers to, even if it is soft-deleted."""
        path = f"{_subject_path(reference.subject)}/versions/{reference.version}"
        return _schema_of(self._call("GET", _url(path, deleted=True, format="serialized" * serialized)))

    def latest(self, subject: str) -> tuple[int, Schema]:
        """Return the id and the schema of the subject's latest version."""
        answer = self._call("GET", f"{_subject_path(subject)}/versions/latest")
        return _number(answer, "id"), _schema_of(answer)

    def version(self, subject: str, version: int | str = LATEST, *, deleted: bool = False) -> Version:
        """Return one version. `deleted` must say whether it is soft-deleted."""
        answer = self._call("GET", _url(f"{_subject_path(subject)}/versions/{version}", deleted=deleted))
        return _version_of({**answer, "subject": subject, "deleted": deleted})

    def version_numbers(self, subject: str, *, deleted: bool = False) -> list[int]:
        """Return the numbers of a subject's versions, or none if there is no such subject."""
        try:
            return sorted(self._listed(f"{_subject_path(subject)}/versions", int, deleted=deleted))
        except NotRegisteredError:
            return []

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

    def places(self, schema_id: int, *, deleted: bool = False) -> list[Place]:
        """Return the versions that have the schema with this id."""
        answer = self._request("GET", _url(f"/schemas/ids/{schema_id}/versions", deleted=deleted))
        return sorted(
            _as(Place, [each.get("subject"), each.get("version")])
            for each in _as(list[dict[str, Any]], answer)
        )

    def register(self, subject: str, schema: Schema) -> int:
        """Add the schema to the subject unless the subject already has it, and return the schema's id."""
        return _number(self._call("POST", f"{_subject_path(subject)}/versions", _body(schema)), "id")

    def look_up(self, subject: str, schema: Schema) -> tuple[int, int]:
        """Return the id and the version under which the subject has this schema."""
        answer = self._call("POST", _subject_path(subject), _body(schema))
        return _number(answer, "id"), _number(answer, "version")

    def _call(self, method: str, path: str, body: bytes | None = None) -> Mapping[str, Any]:
        return _object(self._request(method, path, body))

    def _request(self, method: str, path: str, body: bytes | None = None) -> object:
        retrying = tenacity.Retrying(
            retry=tenacity.retry_if_exception_type(SchemaRegistryUnavailableError),
            wait=tenacity.wait_random_exponential(multiplier=0.1, max=2),
            stop=tenacity.stop_after_delay(self._timeout_s),
            before_sleep=_warn_once,
            reraise=True,
        )
        return retrying(self._attempt, method, path, body)

    def _attempt(self, method: str, path: str, body: bytes | None) -> object:
        index = self._preferred
        address = self._addresses[index]
        where = f"the schema registry at {address.geturl()}"
        try:
            response, data = self._exchange(index, method, address.path.rstrip("/") + path, body)
        except ssl.SSLCertVerificationError as error:
            raise SchemaRegistryError(f"{where} is not trusted: {error.verify_message}") from error
        except (OSError, HTTPException) as error:
            if isinstance(error, ssl.SSLError) and error.reason in _NOT_TLS_REASONS:
                raise SchemaRegistryError(
                    f"{where} does not use TLS", advice="Check the port, or use an http:// URL."
                ) from error
            problem = f"cannot be reached: {error}"
        else:
            if len(data) >= MAX_RESPONSE_BYTES:
                raise TooLargeError(
                    f"{where} answered {method} {path} with over {MAX_RESPONSE_BYTES:,} bytes"
                )
            answer = _parse_answer(data)
            if (
                response.status < HTTPStatus.INTERNAL_SERVER_ERROR
                and response.status not in _TRANSIENT_STATUSES
            ):
                self.last_outage = ""
                return _checked(answer, response.status, f"{where} answered {method} {path}")
            problem = f"answered {method} {path} with {_describe(_object(answer), response.status)}"
        self._preferred = (index + 1) % len(self._addresses)
        self.last_outage = outage = f"{where} {problem}"
        raise SchemaRegistryUnavailableError(outage)

    def _exchange(self, index: int, method: str, path: str, body: bytes | None) -> tuple[HTTPResponse, bytes]:
        idle, connection = None if self._idle is None else self._idle[index], None
        with suppress(IndexError):
            connection = (idle or []).pop()
        is_reused, connection = connection is not None, connection or self._connect(self._addresses[index])
        try:
            connection.request(method, path, body, self._headers)
            with connection.getresponse() as response:
                data = response.read(MAX_RESPONSE_BYTES)
                if len(data) < MAX_RESPONSE_BYTES and response.length:
                    raise HTTPException("the response was cut short")
        except BaseException as error:
            connection.close()
            if is_reused and isinstance(
                error, ConnectionError | ssl.SSLEOFError
            ):  # It was idle for too long.
                return self._exchange(index, method, path, body)
            raise
        if idle is None or self._idle is None or len(data) >= MAX_RESPONSE_BYTES:
            connection.close()
        else:
            idle.append(connection)
        return response, data

    def _connect(self, address: SplitResult) -> HTTPConnection:
        timeout_s = min(ATTEMPT_TIMEOUT_S, self._timeout_s)
        if address.scheme == "https":
            return HTTPSConnection(address.netloc, timeout=timeout_s, context=self._tls)
        return HTTPConnection(address.netloc, timeout=timeout_s)


def _parse_url(url: str) -> SplitResult:
    if "@" in url:
        raise ValueError("the schema registry's URL must not contain credentials; give them separately")
    address = urlsplit(url)
    is_plain = url.isascii() and url.isprintable() and not (" " in url or address.query or address.fragment)
    if address.scheme not in ("http", "https") or not address.hostname or address.port == 0 or not is_plain:
        raise ValueError(f"{url!r} is not a schema registry URL such as http://localhost:8081")
    return address


def _tls_context(ca_file: str | PathLike[str] | None) -> ssl.SSLContext:
    try:
        return tls_context(ca_file=ca_file)
    except OSError as error:
        raise ValueError(f"cannot load the schema registry's CA file {ca_file}: {error}") from error


def _authorization(user: str | None, password: str | None, token: str | None) -> dict[str, str]:
    if (user is None) != (password is None) or (user is not None and token is not None):
        raise ValueError("the schema registry needs either a user and a password, or a token")
    if token is not None:
        if not (token.isascii() and token.isprintable()):
            raise ValueError("the schema registry's token must be one line of ASCII")
        return {"Authorization": f"Bearer {token}"}
    return (
        {}
        if user is None
        else {"Authorization": f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"}
    )


def _subject_path(subject: str) -> str:
    return f"/subjects/{quote(subject, safe='')}"


def _url(path: str, **options: int | str) -> str:
    query = urlencode({name: "true" if value is True else value for name, value in options.items() if value})
    return f"{path}?{query}" if query else path


def _as(kind: type[T], answer: object) -> T:
    try:
        return msgspec.convert(answer, kind)
    except msgspec.ValidationError as error:
        raise SchemaRegistryError(f"the schema registry's response is not valid: {error}") from None


def _body(schema: Schema, **more: object) -> bytes:
    references = [each._asdict() for each in schema.references]
    body = {"schemaType": schema.type, "schema": schema.text, "references": references, **more}
    return json.dumps(body).encode()


def _parse_answer(data: bytes) -> object:
    """Return the JSON in a response, or None if a proxy has answered with something else."""
    try:
        return json.loads(data)
    except (ValueError, RecursionError):
        return None


def _object(answer: object) -> Mapping[str, Any]:
    return answer if isinstance(answer, dict) else {}


def _checked(answer: object, status: int, what: str) -> object:
    if status in (HTTPStatus.OK, HTTPStatus.NO_CONTENT):
        return answer
    fields = _object(answer)
    message = f"{what} with {_describe(fields, status)}"
    if status == HTTPStatus.NOT_FOUND and fields.get("error_code") in _NOT_FOUND_CODES:
        error: RefusedError = NotRegisteredError(message)
    elif status in (HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY):
        error = RefusedError(message, advice="Make the schema valid and compatible with the subject's.")
    else:
        error = RefusedError(message)
    error.status, error.detail = status, str(fields.get("message") or "")
    raise error


def _describe(answer: Mapping[str, Any], status: int) -> str:
    return f"HTTP {status}" + (f", {str(answer['message'])[:500]!r}" if "message" in answer else "")


def _number(answer: Mapping[str, Any], name: str) -> int:
    value = answer.get(name)
    if not isinstance(value, int) or not 0 <= value < 2**31:
        raise SchemaRegistryError(f"the schema registry's response has no valid {name}")
    return value


def _schema_of(answer: Mapping[str, Any]) -> Schema:
    try:
        references = tuple(
            Reference(str(each["name"]), str(each["subject"]), int(each["version"]))
            for each in answer.get("references") or ()
        )
        return Schema(str(answer.get("schemaType") or "AVRO"), str(answer["schema"]), references)
    except (KeyError, TypeError, ValueError):
        raise SchemaRegistryError("the schema registry's response has no valid schema") from None


def _version_of(answer: Mapping[str, Any]) -> Version:
    extras = {name: answer[name] for name in ("metadata", "ruleSet") if answer.get(name)}
    place = _as(str, answer.get("subject")), _number(answer, "version")
    return Version(*place, _number(answer, "id"), _schema_of(answer), bool(answer.get("deleted")), extras)


def _warn_once(state: tenacity.RetryCallState) -> None:
    error = state.outcome.exception() if state.outcome else None
    if state.attempt_number == 1 and isinstance(error, SchemaRegistryError):
        _logger.warning("%s; retrying", error.message)
