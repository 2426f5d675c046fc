"""Website activity: clicks become visits, which end after half an hour of silence.

streamctl topic create clicks
echo '{"user": "ann", "page": "/"}' | streamctl produce clicks
streamctl streams run examples/website_activity.py --until end
streamctl consume visits --exit-at-end
"""

from msgspec import Struct

from streamkeep.streams import App, count, first, last, session


class Click(Struct):
    user: str
    page: str


app = App("visits")
clicks = app.stream("clicks", value=Click).key_by(lambda click: click.user)
visits = clicks.window(session("30m"), grace="1m").agg(
    pages=count(), entry=first(lambda click: click.page), exit=last(lambda click: click.page)
)
visits.to("visits")

# The pages on which visitors arrive and leave at once.
bounces = visits.filter(lambda visit: visit.value["pages"] == 1)
bounces.key_by(lambda visit: str(visit.value["entry"])).count(name="bounces").to("bounces")
