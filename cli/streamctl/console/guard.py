"""Middleware that applies the console's security rules to every request, so no route can omit one."""

from __future__ import annotations

from http import HTTPStatus
from urllib.parse import parse_qsl, urlencode, urlsplit

from starlette.datastructures import MutableHeaders
from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, RedirectResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from streamctl.console.sessions import Session, is_same_token
from streamctl.console.visit import Console
from streamkeep_services.web.audit import Call
from streamkeep_services.web.refusals import RefusalError

LOGIN_PATH = "/login"
STATIC_PREFIX = "/static/"
READ_ONLY_POSTS = frozenset({LOGIN_PATH, "/logout", "/schemas/check", "/search", "/sql"})
"""The POST routes that change nothing in the cluster."""
MAX_FORM_BYTES = 4 << 20
MAX_LOGIN_FORM_BYTES = 32 << 10
_MAX_FIELDS = 50

SECURITY_HEADERS = {
    "Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
    "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "no-store",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}
_HSTS = {"Strict-Transport-Security": "max-age=31536000"}


def cookie_name(origin: str, root: str) -> str:
    """Return the session cookie's name. It has the port in it, as browsers share cookies across ports."""
    parts = urlsplit(origin)
    prefix = "__Secure-" if root else "__Host-"  # A __Host- cookie cannot be limited to a path.
    path = root.replace("/", ".")
    return f"{prefix if parts.scheme == 'https' else ''}streamkeep-{parts.port or parts.scheme}{path}"


def is_change(request: Request) -> bool:
    return request.method == "POST" and request.scope["path"] not in READ_ONLY_POSTS


class Guard:
    """Rejects requests that have an unexpected Host header or no valid session, or may be forgeries.

    For an accepted request, it sets `origin`, `call`, `session` and `form` in the request's state.

    `root` is the path under which the console is served. It is removed from a request that still has it, and
    added to every redirect, so that the routes need not know it.
    """

    def __init__(self, app: ASGIApp, console: Console) -> None:
        options = console.options
        self._app = app
        self._sessions = console.sessions
        self._front = console.front
        self._origins = options.origins(console.port)
        self._read_only = options.read_only
        self._root = options.root
        self._headers = SECURITY_HEADERS | (_HSTS if options.hsts else {})

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(self._headers)
                for name in ("location", "hx-redirect"):
                    if self._root and name in headers:
                        headers[name] = (
                            self._root + urlsplit(headers[name])._replace(scheme="", netloc="").geturl()
                        )
            await send(message)

        if self._root and (scope["raw_path"] + b"/").startswith(f"{self._root}/".encode()):
            scope["path"] = scope["path"][len(self._root) :] or "/"
            scope["raw_path"] = scope["raw_path"][len(self._root) :] or b"/"
        refusal = await self._check(Request(scope, receive))
        await (refusal or self._app)(scope, receive, send_with_headers)

    async def _check(self, request: Request) -> Response | None:
        origin = self._origins.get(request.headers.get("host", "").lower())
        if origin is None:
            return PlainTextResponse("The console does not serve this host name; see --public-url.", 421)
        if request.method not in ("GET", "HEAD", "POST"):
            return PlainTextResponse("The console accepts only GET and POST.", 405)
        path, is_post = request.scope["path"], request.method == "POST"
        if is_post and request.headers.get("origin") != origin:
            return PlainTextResponse("The request came from another site.", 403)
        # A page that refreshes itself must not keep an unattended session alive.
        is_activity = is_post or "console-refresh" not in request.headers
        session_id = request.cookies.get(cookie_name(origin, self._root), "")
        session = self._sessions.find(session_id, is_activity=is_activity)
        is_public = path == LOGIN_PATH or (path.startswith(STATIC_PREFIX) and not is_post)
        request.state.call = Call(request.client.host if request.client else "", f"{request.method} {path}")
        if not is_public and (refusal := await self._check_session(request, session)):
            return refusal
        request.state.origin, request.state.session, request.state.form = origin, session, {}
        return await self._check_post(request, None if is_public else session) if is_post else None

    async def _check_session(self, request: Request, session: Session | None) -> Response | None:
        """Ask the cluster whether it still accepts the user. If it is down, only changes are refused."""
        if session is None:
            return _to_login(request)
        if self._front is None or session.visitor is None:
            return None
        try:
            await self._front.admit(
                session.visitor.credentials, request.state.call, max_age_s=0, in_outage=not is_change(request)
            )
        except RefusalError as error:
            if error.status != HTTPStatus.UNAUTHORIZED:
                return PlainTextResponse(str(error), error.status)
            await self._sessions.end(session)
            return _to_login(request)
        return None

    async def _check_post(self, request: Request, session: Session | None) -> Response | None:
        """Read a POST request's form and check its CSRF token. Return an error response if it is invalid.

        `session` is None for the login form, which has no CSRF token yet.
        """
        if self._read_only and is_change(request):
            return PlainTextResponse("This console is read-only.", 403)
        limit_bytes = MAX_LOGIN_FORM_BYTES if session is None else MAX_FORM_BYTES
        body = bytearray()
        try:
            async for chunk in request.stream():
                body += chunk
                if len(body) > limit_bytes:
                    return PlainTextResponse("The form is too large.", 413)
            form = dict(
                parse_qsl(body.decode(), keep_blank_values=True, errors="strict", max_num_fields=_MAX_FIELDS)
            )
        except (ValueError, ClientDisconnect):
            return PlainTextResponse("The form is malformed.", 400)
        if session is not None and not is_same_token(form.get("csrf", ""), session.csrf_token):
            return PlainTextResponse("The form belongs to another session. Reload the page.", 403)
        request.state.form = form
        return None


def _to_login(request: Request) -> Response:
    if request.method == "POST" or "hx-request" in request.headers:
        return PlainTextResponse("The session has ended. Reload the page.", 401, {"HX-Refresh": "true"})
    wanted = request.scope["raw_path"] + b"?" + request.scope["query_string"]
    return RedirectResponse(f"{LOGIN_PATH}?{urlencode({'next': wanted.rstrip(b'?')})}", 303)
