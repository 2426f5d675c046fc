"""The console's routes for logging in, with credentials or a one-time link, and for logging out."""

from __future__ import annotations

import re
from contextlib import AsyncExitStack
from http import HTTPStatus

from starlette.responses import HTMLResponse, RedirectResponse, Response

from streamctl.console.guard import LOGIN_PATH, LOGOUT_PATH, session_cookie, to_proxy_logout
from streamctl.console.routing import FAILURES, Section, describe_failure
from streamctl.console.sessions import Session
from streamctl.console.visit import Visit, cluster_of
from streamkeep.security import ClientSecurity, Credentials, Password, Token
from streamkeep_services.web.front import Front
from streamkeep_services.web.logins import MAX_USER_LENGTH
from streamkeep_services.web.refusals import RefusalError

section = Section("Session", LOGIN_PATH)

_LOCAL_URL = re.compile(r"/(?![/\\])[!-~]*")


@section.route("GET", LOGIN_PATH)
async def login_page(visit: Visit) -> Response:
    console, token = visit.console, visit.text("token")
    if visit.request.state.session is not None:
        return RedirectResponse(_next_url(visit), 303)
    if console.options.login or not token:
        return _form(visit, 200)
    if not console.link.redeem(token):
        return _form(
            visit, 403, "this link has already been used, or belongs to an earlier run of the console"
        )
    session = Session(console.principal, console.cluster, console.options.security, is_personal=False)
    await console.sessions.open(session)
    return _entered(visit, session)


@section.route("POST", LOGIN_PATH)
async def log_in(visit: Visit) -> Response:
    console, form = visit.console, visit.form
    if console.front is None:
        return _form(visit, 403, "this console has no login; open the link that it printed")
    if console.options.token_header:
        return _form(visit, 403, "this console takes logins only from its proxy")
    user, password, token = form.get("user", ""), form.get("password", ""), form.get("token", "").strip()
    if bool(token) == bool(user or password) or bool(user) != bool(password) or len(user) > MAX_USER_LENGTH:
        return _form(visit, 400, "give either a user and a password, or a token")
    credentials = Token(token) if token else Password(user, password)
    try:
        session = await _personal_session(visit, console.front, credentials)
    except RefusalError as error:
        # Status 401 would need a challenge, with which the browser opens a dialog of its own.
        status = 403 if error.status == HTTPStatus.UNAUTHORIZED else error.status
        return _form(visit, status, str(error).removesuffix("."))
    except FAILURES as error:
        return _form(visit, *describe_failure(error))
    return _entered(visit, session)


@section.route("POST", LOGOUT_PATH)
async def log_out(visit: Visit) -> Response:
    await visit.console.sessions.end(visit.session)
    console = visit.console
    response = to_proxy_logout(console) if console.options.token_header else RedirectResponse(LOGIN_PATH, 303)
    _set_cookie(visit, response, "", max_age=0)
    return response


async def _personal_session(visit: Visit, front: Front, credentials: Credentials) -> Session:
    """Connect to the cluster with the credentials of the user who is logging in."""
    async with AsyncExitStack() as held:
        visitor = await held.enter_async_context(
            front.visit(credentials, visit.call, max_age_s=0, in_outage=False)
        )
        cluster = cluster_of(visitor.client)
        security = ClientSecurity(front.visitors.tls, credentials)
        session = Session(visitor.identity.principal, cluster, security, is_personal=True, visitor=visitor)
        await visit.console.sessions.open(session)
        session.resources = held.pop_all()
    return session


def _form(visit: Visit, status: int, message: str = "") -> Response:
    return HTMLResponse(
        visit.render("login.html", message=message, status=status, next=_next_url(visit)), status
    )


def _next_url(visit: Visit) -> str:
    """Return the URL to open after login: the `next` parameter, or "/" if that could lead to another site."""
    wanted = visit.text("next")
    return wanted if _LOCAL_URL.fullmatch(wanted) else "/"


def _entered(visit: Visit, session: Session) -> Response:
    response = RedirectResponse(_next_url(visit), 303)
    _set_cookie(visit, response, session.id)
    return response


def _set_cookie(visit: Visit, response: Response, value: str, *, max_age: int | None = None) -> None:
    cookie = session_cookie(visit.request.state.origin, visit.console.options.root, value, max_age=max_age)
    response.headers.append("Set-Cookie", cookie)
