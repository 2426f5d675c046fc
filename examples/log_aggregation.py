"""Log aggregation: two formats become one topic, and a burst of errors in a service raises an alert.

streamctl topic create text-logs
streamctl topic create json-logs
echo 'ERROR billing card declined' | streamctl produce text-logs
streamctl streams run examples/log_aggregation.py --until end --finish
streamctl consume logs --exit-at-end
"""

from msgspec import Struct

from streamkeep.streams import App, collect, count, hopping

SYSLOG_ERRORS = {"emerg", "alert", "crit", "err"}


class Entry(Struct):
    level: str
    service: str
    message: str


def parse(line: str) -> Entry:
    level, service, message = line.split(maxsplit=2)
    return Entry(level, service, message)


def normalized(entry: Entry) -> Entry:
    """Translate syslog's severities, and remove the space with which its messages can begin."""
    level = "ERROR" if entry.level in SYSLOG_ERRORS else entry.level.upper()
    return Entry(level, entry.service, entry.message.removeprefix(" "))


app = App("log-aggregation", errors="unparsed-logs")
text = app.stream("text-logs", value=str).map(parse, value=Entry)
structured = app.stream("json-logs", value=Entry).map(normalized, value=Entry)
entries = text.merge(structured).key_by(lambda entry: entry.service)
entries.to("logs")

errors = entries.filter(lambda entry: entry.level == "ERROR").window(hopping("10m", every="5m"), grace="30s")
bursts = errors.agg(name="errors", errors=count(), examples=collect(2, lambda entry: entry.message))
bursts.filter(lambda burst: burst.value["errors"] >= 3).to("error-bursts")
