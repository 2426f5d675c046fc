"""Exports what a broker's probes show. Unlike the verdicts, this needs no coordinator."""

from __future__ import annotations

from streamkeep_broker.vitals.vital_signs import VitalSigns
from streamkeep_common.server.metrics import Metrics
from streamkeep_proto.v1.vitals_pb2 import Route


def watch_vitals(metrics: Metrics, vitals: VitalSigns) -> None:
    """Register the gauges for the links to other servers."""
    metrics.gauge(
        "broker_adrift", "1 while this broker is cut off, and sends Kafka's clients to the others"
    ).set_function(lambda: float(vitals.is_adrift))
    silence = metrics.gauge(
        "peer_silence_seconds",
        "How long a probe of another broker, or of the active coordinator, has awaited its answer",
        ("peer", "route"),
    )

    def refresh() -> None:
        silence.clear()
        for link in vitals.links():
            peer = f"broker {link.broker_id}" if link.broker_id else "the active coordinator"
            route = Route.Name(link.route).lower().removesuffix("_route")
            silence.labels(peer, route).set(link.waiting_ms / 1_000)

    metrics.before_render(refresh)
