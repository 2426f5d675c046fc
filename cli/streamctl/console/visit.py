"""The objects that the console's page handlers receive: the shared state, and the current HTTP request."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from jinja2 import Environment
from starlette.requests import Request

from streamctl.cluster import Cluster
from streamctl.console.charts import Chart
from streamctl.console.listing import Grid, Listing, Shown, listing, url
from streamctl.console.options import ConsoleOptions
from streamctl.console.sampler import Sampler
from streamctl.console.sessions import OneTimeLink, Recent, Session, Sessions
from streamctl.console.shares import KeptResults, Slots, Turns
from streamctl.console.snapshot import Scope, Snapshot
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_text
from streamctl.reports.listings import readable_groups
from streamctl.reports.table import Table
from streamctl.sql.restricted import QueryResult
from streamkeep import Admin, Client
from streamkeep._topics.denials import is_surely_denied
from streamkeep.errors import AuthenticationFailedError, AuthorizationFailedError, StreamkeepError
from streamkeep.security import Token
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE
from streamkeep_proto.v1.authorization_pb2 import CheckAccessRequest
from streamkeep_services.web.audit import Audit, Call
from streamkeep_services.web.front import Front

_MAX_DIGITS = 18


def cluster_of(client: Client) -> Cluster:
    """Wrap a user's client. `Visit.cluster` directs its warnings to the page."""
    admin = Admin(client, request_timeout_ms=round(client.request_timeout_s * 1_000))
    return Cluster(client, admin, lambda _warning: None)


class Link(NamedTuple):
    """An entry in the console's navigation menu."""

    title: str
    path: str
    icon: str


@dataclass(slots=True)
class Console:
    """The state that all web requests share, including the console's own connection to the cluster."""

    options: ConsoleOptions
    port: int
    cluster: Cluster
    principal: str
    sampler: Sampler
    sessions: Sessions
    link: OneTimeLink
    front: Front | None
    """Checks the credentials of users, if they log in."""
    audit: Audit | None
    templates: Environment
    navigation: Sequence[Link]
    queries: Slots = field(default_factory=lambda: Slots(2, "queries or searches"))
    tails: Slots = field(default_factory=lambda: Slots(8, "live views"))
    histograms: Recent[tuple[float, Chart]] = field(default_factory=lambda: Recent(64))
    sql_results: KeptResults[QueryResult] = field(default_factory=lambda: KeptResults(4))
    exports: KeptResults[tuple[str, bytes]] = field(default_factory=lambda: KeptResults(4))
    """The name and content of recent exports, by session and id."""
    column_lookups: Turns = field(default_factory=lambda: Turns(2))
    """Makes the SQL page's lookups of columns wait for each other, and not take the slots of queries."""


class Visit:
    """One HTTP request to the console.

    `notes` collects warnings about incomplete results, which the page shows above its content.
    """

    def __init__(self, request: Request, console: Console, section: str) -> None:
        self.request = request
        self.console = console
        self.section = section
        self.query: Mapping[str, str] = dict(request.query_params)
        self.form: Mapping[str, str] = request.state.form
        self.call: Call = request.state.call
        self.notes: list[str] = []
        self.now_s = console.cluster.client.clock.now_ms() / 1_000

    @property
    def session(self) -> Session:
        session = self.request.state.session
        assert isinstance(session, Session), "only the login page can be requested without a session"
        return session

    @property
    def cluster(self) -> Cluster:
        """The connection to the cluster that this user's session uses.

        The cluster authorizes every call made through it.
        """
        session = self.session
        sees_servers = session.scope_time_s is None or session.scope.cluster
        cluster = session.cluster or self.request.state.cluster
        return replace(cluster, warn=self.notes.append, sees_servers=sees_servers)

    @property
    def cluster_with_gaps(self) -> Cluster:
        """Like `cluster`, for a page that lists what can be read. Its `notes` then name the rest."""
        return replace(self.cluster, on_gap=lambda error: self.note(error.message or str(error)))

    @asynccontextmanager
    async def outlasting_token(self) -> AsyncIterator[None]:
        """With single sign-on, make `cluster` follow the session's later tokens while the block runs."""
        session = self.session
        if session.forwarded is None:
            yield
            return
        await self.request.state.held.aclose()
        async with Client(
            self.console.options.bootstrap,
            request_timeout_ms=round(self.console.cluster.client.request_timeout_s * 1_000),
            tls=session.security.tls,
            credentials=Token(lambda: session.token),
        ) as client:
            self.request.state.cluster = cluster_of(client)
            yield

    @property
    def topic(self) -> str:
        """The topic name from the URL's path or, if the path has none, from its query parameters."""
        return str(self.request.path_params.get("topic") or self.required("topic"))

    @property
    def is_fragment(self) -> bool:
        """Whether the page's script (htmx) is requesting a fragment of HTML, rather than a whole page."""
        return "hx-request" in self.request.headers

    def text(self, name: str) -> str:
        """Return a field of the form or a parameter of the URL, or "" if there is neither."""
        return self.form.get(name) or self.query.get(name, "")

    def required(self, name: str) -> str:
        if not (text := self.text(name)).strip():
            raise CommandError(f"the {name} must not be empty", ExitCode.USAGE)
        return text

    def number(self, name: str) -> int | None:
        """Return the request parameter `name` as a whole number, or None if it is empty or absent.

        Raises CommandError if the parameter is not a whole number.
        """
        text = self.text(name).strip()
        if text and not (text.isascii() and text.isdecimal()):
            raise CommandError(f"{name} must be a whole number, not '{text[:40]}'", ExitCode.USAGE)
        if len(text) > _MAX_DIGITS:
            raise CommandError(
                f"{name} is too large; it can have at most {_MAX_DIGITS} digits", ExitCode.USAGE
            )
        return int(text) if text else None

    def required_number(self, name: str) -> int:
        self.required(name)
        return self.number(name) or 0

    def pairs(self, name: str) -> list[tuple[str, str]]:
        """Parse a field that has one NAME=VALUE on each line."""
        pairs = [line.partition("=") for line in re.split(r"\r?\n", self.text(name)) if line.strip()]
        for key, equals, value in pairs:
            if not key.strip() or not equals:
                raise CommandError(
                    f"{name}: '{(key + equals + value)[:40]}' is not NAME=VALUE", ExitCode.USAGE
                )
        return [(key.strip(), value) for key, _, value in pairs]

    def confirm(self, name: str) -> None:
        """Raise CommandError unless the user typed the name of what they are about to delete."""
        if self.form.get("confirm") not in (name, escape_text(name)):
            raise CommandError(f"nothing was deleted; type '{name}' to confirm", ExitCode.USAGE)

    def here(self, /, **changes: object) -> str:
        """Return this page's URL with some parameters changed. None removes a parameter."""
        return url(self.request.url.path, **{**self.query, **changes})

    def listing(self, table: Table | Grid, name: str = "") -> Listing:
        return listing(table, self.request.url.path, self.query, name)

    def with_buttons(self, table: Table, buttons: Sequence[Shown | None]) -> Table | Grid:
        """Add a last column with a button for each row, unless the console is read-only."""
        if self.console.options.read_only or not any(buttons):
            return table
        rows = [(*row, button) for row, button in zip(table.rows, buttons, strict=True)]
        return Grid((*table.columns, ""), rows, table.optional)

    async def snapshot(self) -> Snapshot:
        """Return the latest snapshot of the cluster, limited to what this user is authorized to describe."""
        sampler, session = self.console.sampler, self.session
        snapshot = sampler.snapshot
        if snapshot is None:
            raise CommandError(
                sampler.error or "the console is still reading the cluster", ExitCode.UNAVAILABLE
            )
        if session.is_personal:
            if session.scope_time_s != snapshot.time_s:
                session.scope, session.scope_time_s = await self._scope(snapshot), snapshot.time_s
            snapshot = snapshot.within(session.scope)
            self._note_denied(snapshot.denied)
        return snapshot.stale() if sampler.error else snapshot

    def note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)

    def _note_denied(self, denied: Sequence[str]) -> None:
        if denied:
            account, what = self.console.principal, " and ".join(denied)
            self.note(
                f"the console's own account, {account}, lacks describe on {what}, so lists and figures may "
                "be incomplete; give it the role monitor"
            )

    async def _scope(self, snapshot: Snapshot) -> Scope:
        admin = self.cluster.admin
        topics = {topic.name for topic in await admin.list_topics()}
        gaps: list[StreamkeepError] = []
        try:
            groups = {each.group for each in await readable_groups(replace(self.cluster, on_gap=gaps.append))}
        except AuthenticationFailedError:
            raise
        except StreamkeepError as error:
            gaps.append(error)
            groups = set()
        return Scope(topics, groups, await self._may_describe_cluster(snapshot), str(gaps[0]) if gaps else "")

    async def _may_describe_cluster(self, snapshot: Snapshot) -> bool:
        """The console asks first if it can, since a denial for each snapshot would fill the audit log."""
        who = self.session.identity
        attempt = CheckAccessRequest(
            principal=who.principal, groups=who.groups, operation=DESCRIBE, resource_type=CLUSTER
        )
        if snapshot.quorum.cluster_id and not self.session.scope.cluster:
            with suppress(StreamkeepError):  # The user's own attempt will tell.
                if await is_surely_denied(self.console.cluster.client, attempt):
                    return False
        try:
            await self.cluster.admin.describe_quorum()
        except AuthorizationFailedError:
            return False
        return True

    def render(self, template: str, /, **values: Any) -> str:
        session = self.request.state.session
        shared = {"visit": self, "options": self.console.options, "session": session, "view": template}
        return self.console.templates.get_template(template).render({"outage": None, **shared, **values})
