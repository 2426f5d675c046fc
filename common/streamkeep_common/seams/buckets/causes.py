"""Finds the cause of a failed request in an error of obstore. This module performs no I/O.

The library's errors have no attributes. For a failure below HTTP, its message is only "error sending
request", and the cause is the innermost value of the debug output that follows.
"""

from __future__ import annotations

import re
from typing import Final

_ERROR_BODY: Final = re.compile(r"<Code>(.*?)</Code>\s*<Message>\s*([^\r\n<]*)", re.DOTALL)
"""Only the message's first line: Azure adds an id and a time, which make each repetition look new."""
_NEEDS_CHECKSUM: Final = re.compile(r"Content-MD5", re.IGNORECASE)
_CERTIFICATE: Final = re.compile(r"InvalidCertificate\(\s*(?:Other(?:Error)?\(\s*)*(\w+?)(?:Context)?\b")
_INNERMOST: Final = re.compile(r'(?:"([^"]+)"|(\w+))[\s,)}\]]*\Z')

_UNTRUSTED: Final = "has an unknown issuer; name the file of its CA in the option ca_file"
_OF_CERTIFICATES: Final = {
    "UnknownIssuer": _UNTRUSTED,
    "BadSignature": _UNTRUSTED,
    "Expired": "has expired",
    "NotValidYet": "is not valid yet",
    "NotValidForName": "is not valid for the endpoint's host name",
    "CaUsedAsEndEntity": "is that of a CA; issue one to the server with CA:FALSE",
}
_OF_CONNECTIONS: Final = {
    "InvalidContentType": "the server does not answer with TLS; check the endpoint's scheme and port",
    "IncompleteMessage": "the server closed the connection before it had answered",
    "TunnelUnsuccessful": "the proxy refused to connect to the server",
}


def cause_of(error: Exception) -> str:
    """Return the server's message if there is one, and otherwise the library's with its cause."""
    message, _, debug = str(error).partition("\n\nDebug source")
    if found := _ERROR_BODY.search(message):
        advice = "; set the option checksum_algorithm=sha256" if _NEEDS_CHECKSUM.search(found[2]) else ""
        return f"{found[2]} ({found[1]}){advice}"
    cause = _transport_cause(debug.partition("reqwest::Error")[2])
    return f"{message}: {cause}" if cause else message


def _transport_cause(debug: str) -> str:
    if found := _CERTIFICATE.search(debug):
        return f"the server's certificate {_OF_CERTIFICATES.get(found[1], f'is invalid ({found[1]})')}"
    if "TimedOut" in debug:
        return "timed out"
    if found := _INNERMOST.search(debug):
        return found[1] or _OF_CONNECTIONS.get(found[2], found[2])
    return ""
