"""Metrics: samples are rolled up into minutes, minutes into hours, and a host that falls silent is reported.

streamctl topic create samples
echo '{"host": "db1", "load": 0.7}' | streamctl produce samples
streamctl streams run examples/metrics.py --until end
streamctl consume load-by-hour --exit-at-end
"""

from collections.abc import Iterator
from dataclasses import dataclass

from msgspec import Struct

from streamkeep.streams import App, Process, count, mean, most, total, tumbling


class Sample(Struct):
    host: str
    load: float


@dataclass
class Watchdog(Process[str, Sample, str]):
    last_load: float | None = None

    def on_record(self, sample: Sample) -> None:
        self.last_load = sample.load
        self.wake("5m")

    def on_timer(self) -> Iterator[str]:
        yield f"{self.key} is silent; its last load was {self.last_load}"
        self.last_load = None


app = App("host-metrics")
samples = app.stream("samples", value=Sample).key_by(lambda sample: sample.host)
minutes = samples.window(tumbling("1m"), grace="10s").agg(
    samples=count(), mean=mean(lambda sample: sample.load), peak=most(lambda sample: sample.load)
)
minutes.to("load-by-minute")
hours = minutes.window(tumbling("1h")).agg(
    samples=total(lambda minute: minute.value["samples"]), peak=most(lambda minute: minute.value["peak"])
)
hours.to("load-by-hour")
samples.in_order().process(Watchdog).to("silent-hosts")
