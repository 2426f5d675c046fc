"""Registers the console's routes (pages, form actions and streamed updates), and reports their failures."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, NamedTuple, TypeVar

from starlette.responses import HTMLResponse, RedirectResponse, Response
from starlette.types import Receive, Scope, Send

from streamctl.console.guard import LOGIN_PATH, is_change
from streamctl.console.previews import check_shown
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, DeniedError, ExitCode, MissingTopicError, as_command_error
from streamctl.previews import Facts, StalePreviewError
from streamkeep._topics.hidden_topics import hides_topics
from streamkeep.errors import (
    AuthenticationFailedError,
    AuthorizationFailedError,
    StreamkeepError,
    UnknownTopicError,
)

FAILURES = (CommandError, StreamkeepError, TimeoutError, ValueError)
"""The errors that are shown to the user. The SDK and the parsers raise ValueError for invalid input."""
PAGE_TIMEOUT_S = 15.0
_STATUSES = {ExitCode.NOT_FOUND: 404, ExitCode.UNAVAILABLE: 503}
_AUDITED = (
    *("subject", "version", "permanent", "level", "name", "id", "topic", "destination", "setting", "verb"),
    *("principal", "operation", "resource_type", "deny", "prefix", "host"),
    *("partition", "partitions", "offset", "position", "plan", "transaction", "until", "to_partition"),
)
"""The fields that say what a form changes. Others may hold records or secrets."""

Values = dict[str, Any]


class Done(NamedTuple):
    """The outcome of a form action: a message for the user, and the page on which to show it."""

    message: str
    url: str


class Update(NamedTuple):
    """A piece of HTML that updates the page element with the id `target`.

    `swap` is the htmx swap style, which says how it is inserted.
    """

    target: str
    html: str
    swap: str = "innerMorph"


class Outage(NamedTuple):
    """Why the console cannot read the cluster, and the age of its last snapshot, if it has one."""

    reason: str
    age_s: float | None
    is_refused: bool


Handler = Callable[[Visit], Awaitable[Response]]
View = Callable[[Visit], Awaitable[Values]]
Action = Callable[[Visit], Awaitable[Done]]
Shows = Callable[[Visit], Awaitable[Facts]]
Updates = Callable[[Visit], AsyncGenerator[Update, None]]
H = TypeVar("H", bound=Handler)


class Endpoint(NamedTuple):
    method: str
    path: str
    handler: Handler


@dataclass(slots=True)
class Section:
    """A part of the console, such as Topics: its entry in the navigation menu, and its routes.

    `icon` is an SVG path on a grid of 24 by 24.
    """

    title: str
    path: str
    icon: str = ""
    endpoints: list[Endpoint] = field(default_factory=list)
    actions: dict[str, Shows | None] = field(default_factory=dict)
    """By the path of each action, what its dialog shows."""

    def route(self, method: str, path: str) -> Callable[[H], H]:
        """Return a decorator that registers a handler that builds its own HTTP response."""

        def add(handler: H) -> H:
            self.endpoints.append(Endpoint(method, path, handler))
            return handler

        return add

    def page(self, path: str, template: str) -> Callable[[View], Handler]:
        """Return a decorator that registers a page. The decorated function returns the template's values."""
        return lambda view: self.route("GET", path)(lambda visit: _show(visit, template, view))

    def action(self, path: str, *, shows: Shows | None) -> Callable[[Action], Handler]:
        """Return a decorator that registers the POST handler for a form that modifies the cluster.

        `shows` reads the facts on which the form's dialog rests. The action runs only if the form's field
        `shown` has the same. It is None only if the form's own fields say all that the action does.
        """
        self.actions[path] = shows
        return lambda action: self.route("POST", path)(lambda visit: _act(visit, action, shows))

    def stream(self, method: str, path: str) -> Callable[[Updates], Handler]:
        """Return a decorator that registers a generator of page updates to stream to the browser."""

        def add(updates: Updates) -> Handler:
            async def respond(visit: Visit) -> Response:
                return _UpdateStream(visit, updates(visit))

            return self.route(method, path)(respond)

        return add


def describe_failure(error: Exception) -> tuple[int, str]:
    """Return the HTTP status and the message for one of `FAILURES`."""
    if isinstance(error, ValueError) and not isinstance(error, StreamkeepError):
        return 400, str(error)
    failure = error if isinstance(error, CommandError) else as_command_error(error)
    if isinstance(error, AuthorizationFailedError | DeniedError):
        return 403, failure.message
    if isinstance(error, StalePreviewError):
        return 409, failure.message
    return _STATUSES.get(failure.exit_code, 400), failure.message


async def respond(visit: Visit, handler: Handler) -> Response:
    """Run a request handler. If it fails, return an error page or, for htmx, an error message."""
    try:
        async with _audited(visit):
            return await handler(visit)
    except FAILURES as error:
        # With single sign-on there is no login page, and the proxy would only send the same token again.
        if isinstance(error, AuthenticationFailedError) and visit.session.visitor is not None:
            await visit.console.sessions.end(visit.session)
            return redirect(visit, LOGIN_PATH)
        status, message = describe_failure(error)
    if visit.is_fragment and "console-refresh" not in visit.request.headers:
        return HTMLResponse(visit.render("parts/failure.html", message=message), status)
    return _page(visit, "error.html", {"status": status, "message": message}, status)


@asynccontextmanager
async def _audited(visit: Visit) -> AsyncIterator[None]:
    """Write an audit event if the block is denied or may have changed something."""
    audit, outcome, denial = visit.console.audit, "unknown", ""
    try:
        yield
        outcome = "ok"
    except FAILURES as error:
        status, message = describe_failure(error)
        outcome = HTTPStatus(status).name if status < 500 else outcome
        denial = message if status == 403 or isinstance(error, AuthenticationFailedError) else ""
        if audit is not None and await _may_be_refused_unseen(visit, error):
            denial = f"the topic does not exist, or ACLs hide it from this principal: {message}"
        raise
    finally:
        if audit is not None and denial:
            audit.denied(visit.call, visit.session.identity, denial)
        elif audit is not None and is_change(visit.request):
            fields = {name: visit.text(name) for name in _AUDITED if visit.text(name)}
            audit.changed(visit.call, visit.session.identity, fields, outcome)


async def _may_be_refused_unseen(visit: Visit, error: Exception) -> bool:
    """The cluster refuses a change to a hidden topic by saying that there is no such topic."""
    if not (is_change(visit.request) and isinstance(error, MissingTopicError | UnknownTopicError)):
        return False
    try:
        return await hides_topics(visit.cluster.admin)
    except (StreamkeepError, TimeoutError):  # Nothing was changed, and nothing shows that it was allowed.
        return True


def redirect(visit: Visit, url: str) -> Response:
    return Response(headers={"HX-Redirect": url}) if visit.is_fragment else RedirectResponse(url, 303)


def sampler_outage(visit: Visit) -> Outage | None:
    sampler = visit.console.sampler
    age_s = None if sampler.snapshot is None else visit.now_s - sampler.snapshot.time_s
    return Outage(sampler.error, age_s, sampler.is_refused) if sampler.error else None


async def _show(visit: Visit, template: str, view: View) -> Response:
    """Render a page with the values that `view` returns."""
    values = await asyncio.wait_for(view(visit), PAGE_TIMEOUT_S)
    return _page(visit, template, {**values, "outage": sampler_outage(visit)})


def _page(visit: Visit, template: str, values: Values, status: int = 200) -> Response:
    """Render a page from its template.

    If an automatic refresh would need a different template, such as the error page, tell the browser to
    reload the whole page instead.
    """
    if visit.request.headers.get("console-refresh", template) != template:
        return Response(headers={"HX-Refresh": "true"})
    message, warnings = "", list[str]()
    if not visit.is_fragment and visit.request.state.session is not None:
        message, visit.session.message = visit.session.message, ""
        warnings, visit.session.warnings = visit.session.warnings, []
    return HTMLResponse(visit.render(template, **values, outcome=message, outcome_warnings=warnings), status)


async def _act(visit: Visit, action: Action, shows: Shows | None) -> Response:
    if shows is not None:
        facts = await shows(visit)
        check_shown(visit.text("shown"), facts)
    done = await action(visit)
    visit.session.message, visit.session.warnings = done.message, visit.notes
    await visit.console.sampler.refresh()
    return redirect(visit, done.url)


class _UpdateStream(Response):
    """A response that streams page updates to the browser, as lines of JSON.

    The work that produces them is cancelled when the browser disconnects or the session ends. If it fails,
    the last update shows the error in the page's `progress` element.
    """

    def __init__(self, visit: Visit, updates: AsyncGenerator[Update, None]) -> None:
        self._visit = visit
        self._updates = updates

    async def __call__(self, _scope: Scope, receive: Receive, send: Send) -> None:
        headers = [(b"content-type", b"application/x-ndjson"), (b"x-accel-buffering", b"no")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        async with asyncio.TaskGroup() as group:
            waits = (self._send_all(send), _disconnection(receive), self._visit.session.ended.wait())
            tasks = [group.create_task(each) for each in waits]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
        await send({"type": "http.response.body"})

    async def _send_all(self, send: Send) -> None:
        async def send_one(update: Update) -> None:
            line = json.dumps(update._asdict()).encode() + b"\n"
            await send({"type": "http.response.body", "body": line, "more_body": True})

        try:
            async with _audited(self._visit), aclosing(self._updates) as updates:
                async for update in updates:
                    await send_one(update)
        except FAILURES as error:
            html = self._visit.render("parts/failure.html", message=describe_failure(error)[1])
            await send_one(Update("progress", html))


async def _disconnection(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
