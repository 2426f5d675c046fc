"""The alerts and the Kubernetes example for Streams fit what `streams run` serves."""

import re

import kubernetes_validate
import yaml

from streamctl.commands.streams.command import run
from streamctl.commands.streams.metrics import Monitor
from streamkeep.streams import Metrics
from tests.support.source import ROOT
from tests.unit.deploy.test_alerts import LABELS, check, only_firing

ALERTS = ROOT / "deploy/monitoring/streams-alerts.yaml"
PAGE = ROOT / "docs/operations/streams.md"
HEALTHY = {
    "running_tasks": "2x30",
    "restoring_tasks": "0x30",
    "last_commit_age_seconds": "0x30",
    "lag_records": "90000-1000x30",
    "late_records_total": "7x30",
    "failed_records_total": "7x30",
}
FAULTS = [
    ("Down", {"running_tasks": "2x10 stale"}),
    ("Down", {"running_tasks": "0x30"}),
    ("Stalled", {"last_commit_age_seconds": "0+60x30"}),
    ("FallingBehind", {"lag_records": "0+500x30"}),
    ("Restoring", {"running_tasks": "0x30", "restoring_tasks": "2x30", "last_commit_age_seconds": "0+60x30"}),
    ("LateRecords", {"late_records_total": "7x25 9x4"}),
    ("LateRecords", {"late_records_total": "_x25 9x5"}),
    ("FailedRecords", {"failed_records_total": "7x25 1x4"}),
]


def series(changes):
    return {
        f'streamkeep_streams_{name}{{{LABELS}, application="a"}}': values
        for name, values in (HEALTHY | changes).items()
    }


def test_each_alert_fires_on_its_fault_alone(tmp_path):
    faulty = [only_firing(series(changes), f"Streams{alert}") for alert, changes in FAULTS]
    check(tmp_path, [only_firing(series({})), *faulty], alerts=ALERTS)


def test_the_page_has_every_alert_and_metric_and_the_alerts_use_only_those():
    exported = Monitor("a", Metrics, bool, 1, int).metrics.render().decode()
    names = set(re.findall(r"streamkeep_streams_(\w+)(?<!_created){", exported))
    assert set(re.findall(r"streamkeep_streams_(\w+)", ALERTS.read_text())) <= names
    assert names <= set(re.findall(r"`(\w+)`", PAGE.read_text()))
    for file in (ALERTS, PAGE):
        assert set(re.findall(r"StreamkeepStreams(\w+)", file.read_text())) == dict(FAULTS).keys()


def test_the_example_is_valid_probes_its_own_port_and_keeps_state_on_its_volume():
    pods, service = yaml.safe_load_all((ROOT / "deploy/streams/application.yaml").read_text())
    assert all(kubernetes_validate.validate(each, "1.34", strict=True) for each in (pods, service))
    (container,), (claim,) = (
        pods["spec"]["template"]["spec"]["containers"],
        pods["spec"]["volumeClaimTemplates"],
    )
    options, *_ = run.make_parser(run.context_class(run)).parse_args(container["command"][3:])
    assert options["metrics_listen"] == f"0.0.0.0:{container['ports'][0]['containerPort']}"
    assert {"name": claim["metadata"]["name"], "mountPath": container["workingDir"]} in container[
        "volumeMounts"
    ]
