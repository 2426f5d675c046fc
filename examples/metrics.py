"""Metrics: samples are rolled up into minutes, minutes into hours, and a host that falls silent is reported.

streamctl topic create samples
streamctl topic create collectd
streamctl topic create otlp-metrics
echo '{"host": "db1", "load": 0.7}' | streamctl produce samples
streamctl streams run examples/metrics.py --until end --finish
streamctl consume load-by-hour --exit-at-end
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from msgspec import Struct

from streamkeep.streams import App, Process, Record, Window, count, mean, most, percentile, total, tumbling


class Sample(Struct):
    host: str
    load: float


class TimedSample(Sample):
    time_ms: int


def from_collectd(reading: dict[str, Any]) -> Iterator[TimedSample]:
    if reading["plugin"] == "load":
        yield TimedSample(reading["host"], reading["values"][0], round(reading["time"] * 1000))


def from_otlp(export: dict[str, Any]) -> Iterator[TimedSample]:
    """Yield the loads in a request of OTLP's JSON encoding, which omits empty lists."""
    for source in export.get("resourceMetrics", ()):
        attributes = {each["key"]: each["value"] for each in source["resource"].get("attributes", ())}
        metrics = (each for scope in source.get("scopeMetrics", ()) for each in scope.get("metrics", ()))
        for metric in metrics:
            if metric["name"] == "system.cpu.load_average.1m":
                host = attributes["host.name"]["stringValue"]
                for point in metric["gauge"].get("dataPoints", ()):
                    load = point["asDouble"] if "asDouble" in point else int(point["asInt"])
                    yield TimedSample(host, load, int(point["timeUnixNano"]) // 1_000_000)


def row_of(record: Record[str, Window[dict[str, Any]]]) -> dict[str, Any]:
    return {"host": record.key, "minute": record.value.start_ms, **record.value.value}


@dataclass
class Watchdog(Process[str, Sample, str]):
    last_load: float | None = None

    def on_record(self, sample: Sample) -> None:
        self.last_load = sample.load
        self.wake("5m")

    def on_timer(self) -> Iterator[str]:
        yield f"{self.key} is silent; its last load was {self.last_load}"
        self.last_load = None


app = App("host-metrics", errors="unreadable-samples")

# Agents send in batches. Their samples pass through a topic, from which each is read with its own time.
collectd = app.stream("collectd", value=dict).flat_map(from_collectd, value=TimedSample)
otlp = app.stream("otlp-metrics", value=dict).flat_map(from_otlp, value=TimedSample)
collectd.merge(otlp).key_by(lambda sample: sample.host).to("agent-samples")
timed = app.stream("agent-samples", value=TimedSample, time=lambda sample: sample.time_ms)
from_agents = timed.map(lambda sample: Sample(sample.host, sample.load), value=Sample)

samples = app.stream("samples", value=Sample).merge(from_agents).key_by(lambda sample: sample.host)
minutes = samples.window(tumbling("1m"), grace="10s", allowed_lateness="1h").agg(
    samples=count(),
    mean=mean(lambda sample: sample.load),
    p50=percentile(50, lambda sample: sample.load),
    p99=percentile(99, lambda sample: sample.load),
    peak=most(lambda sample: sample.load),
)
minutes.to("load-by-minute")
minutes.records().map(row_of).to("load-rows")
hours = minutes.window(tumbling("1h"), allowed_lateness="2h").agg(
    samples=total(lambda minute: minute.value["samples"]), peak=most(lambda minute: minute.value["peak"])
)
hours.to("load-by-hour")
samples.in_order().process(Watchdog).to("silent-hosts")
