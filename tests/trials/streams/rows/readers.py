"""Receives results, and lets PostgreSQL compare them with its own."""

import json
import re
import threading
from collections import defaultdict
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NEGATIVE_DURATION = r'"-(P[\d.DTHMS]+)"'


@contextmanager
def webhook():
    """Yield the URL of a receiver that applies what it gets, and its rows by topic and key.

    A bare value names neither, so it is kept under the topic None.
    """
    topics = defaultdict(dict)

    class Receiver(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            change = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if "deleted" not in change:
                topics[None][len(topics[None])] = change
            elif change["deleted"]:
                topics[change["topic"]].pop(json.dumps(change["key"]), None)
            else:
                topics[change["topic"]][json.dumps(change["key"])] = change["value"]
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", topics
        finally:
            server.shutdown()


def create_destination(connection, result):
    """Create the table to which the SQL sink writes a result, with the columns of the result's query."""
    connection.execute(f"create table {result.name} as {result.query} with no data")
    connection.execute(f"alter table {result.name} add unique nulls not distinct ({', '.join(result.key)})")


def difference(connection, result, rows=None):
    """Say how JSON rows, or else the result's destination, differ from its query, if they do."""
    found, parameters = f"table {result.name}", None
    if rows is not None:
        found = f"select * from jsonb_populate_recordset(null::{result.name}, %(rows)s::jsonb)"
        parameters = {"rows": re.sub(NEGATIVE_DURATION, _with_signed_parts, json.dumps(rows, default=str))}
    missing, extra = (
        connection.execute(
            f"select to_json(it)::text from (({left}) except all ({right})) it order by 1", parameters
        ).fetchall()
        for left, right in ((result.query, found), (found, result.query))
    )
    return f"lacks {_some(missing)}, and wrongly has {_some(extra)}" if missing or extra else ""


def _with_signed_parts(duration):
    """PostgreSQL reads ISO 8601's -P1DT5S only as P-1DT-5S."""
    return '"' + re.sub(r"[\d.]+", r"-\g<0>", duration[1]) + '"'


def _some(rows):
    return " ".join([f"{len(rows)} rows", *(text for (text,) in rows[:2])])
