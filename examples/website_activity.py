"""Website activity: clicks become visits, which end after half an hour of silence.

streamctl topic create clicks
echo '{"user": "ann", "page": "/"}' | streamctl produce clicks
streamctl streams run examples/website_activity.py --until end --finish
streamctl consume visits --exit-at-end
"""

from typing import Any

from msgspec import Struct

from streamkeep.streams import App, Record, Window, count, first, last, session


class Click(Struct):
    user: str
    page: str


def row_of(record: Record[str, Window[dict[str, Any]]]) -> dict[str, Any]:
    """Return a visit as a flat row for a database, with its start in Unix seconds."""
    return {"user": record.key, "start": record.value.start_ms // 1000, **record.value.value}


# A browser can send anything, which must not stop the application.
app = App("visits", errors="unreadable-clicks")
clicks = app.stream("clicks", value=Click).key_by(lambda click: click.user)
visits = clicks.window(session("30m"), grace="1m").agg(
    pages=count(), entry=first(lambda click: click.page), exit=last(lambda click: click.page)
)
visits.to("visits")
visits.records().map(row_of).to("visit-rows")

# The pages on which visitors arrive and leave at once.
bounces = visits.filter(lambda visit: visit.value["pages"] == 1)
bounces.key_by(lambda visit: str(visit.value["entry"])).count(name="bounces").to("bounces")
