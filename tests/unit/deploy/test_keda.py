"""KEDA's published schemas accept the examples in deploy/keda, and promtool evaluates their queries."""

import json

import jsonschema
import kubernetes_validate
import pytest
import yaml

from tests.support.source import ROOT
from tests.unit.deploy.keda import EXAMPLES, NAMESPACE, example, query_of
from tests.unit.deploy.test_alerts import LABELS, MINUTES, check, cluster, only_firing

SCHEMAS = ROOT / ".servers" / "keda"
SERIES = {
    "queue": 'streamkeep_queue_active_jobs{{queue="billing", {}}}',
    "group": 'streamkeep_group_lag_records{{group="audit", topic="orders", {}}}',
}

for_both = pytest.mark.parametrize("name", SERIES)
needs_schemas = pytest.mark.skipif(
    not (SCHEMAS / "version").exists(), reason="run tests/unit/deploy/install_keda_schemas.sh"
)


def closed(schema):
    """Return the schema with unknown fields forbidden, as kubectl's strict validation does."""
    if "items" in schema:
        return schema | {"items": closed(schema["items"])}
    if "properties" not in schema:
        return schema
    properties = {name: closed(each) for name, each in schema["properties"].items()}
    return schema | {"properties": properties, "additionalProperties": False}


@needs_schemas
@for_both
def test_kedas_definition_of_a_scaled_object_accepts_the_example_and_refuses_a_misspelling(name):
    definition = yaml.safe_load((SCHEMAS / "keda.sh_scaledobjects.yaml").read_text())["spec"]
    (version,), (_, scaled) = definition["versions"], example(name)
    assert scaled["apiVersion"] == f"{definition['group']}/{version['name']}"
    assert scaled["kind"] == definition["names"]["kind"]
    validator = jsonschema.Draft4Validator(closed(version["schema"]["openAPIV3Schema"]))
    validator.validate(scaled)
    assert scaled["spec"]["minReplicaCount"] <= scaled["spec"]["maxReplicaCount"]  # Its one rule in CEL.
    for word in ("failureThreshold", "currentReplicasIfHigher", "metricType"):
        assert not validator.is_valid(json.loads(json.dumps(scaled).replace(word, word.lower())))


@needs_schemas
@for_both
def test_the_trigger_has_the_parameters_of_kedas_scaler_and_takes_no_result_for_an_error(name):
    (trigger,) = example(name)[1]["spec"]["triggers"]
    scalers = json.loads((SCHEMAS / "scalers-schema.json").read_text())["scalers"]
    (parameters,) = (each["parameters"] for each in scalers if each["type"] == trigger["type"])
    known = [each for each in parameters if each.get("metadataVariableReadable")]
    required = {each["name"] for each in known if not each.get("optional") and "default" not in each}
    assert required <= trigger["metadata"].keys() <= {each["name"] for each in known}
    assert trigger["metadata"]["ignoreNullValues"] == "false"


@for_both
def test_kubernetes_accepts_the_deployment_that_is_scaled(name):
    deployment, scaled = example(name)
    assert kubernetes_validate.validate(deployment, "1.34", strict=True)
    assert scaled["spec"]["scaleTargetRef"]["name"] == deployment["metadata"]["name"]


def test_the_manifest_allows_for_long_jobs_and_the_workers_concurrency():
    (deployment, scaled), program = example("queue"), (EXAMPLES / "worker.py").read_text()
    assert "close_timeout_ms" not in program
    assert deployment["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] >= 3_600
    assert f"concurrency={scaled['spec']['triggers'][0]['metadata']['threshold']})" in program


def labels(broker, namespace=NAMESPACE):
    return f'namespace="{namespace}", instance="broker-{broker}"'


def gives(name, series, values):
    """With a scrape every 15 s, the query has these values from the first scrape on. None is no result."""
    return {
        "interval": "15s",
        "input_series": [{"series": each, "values": samples} for each, samples in series.items()],
        "promql_expr_test": [
            {
                "expr": query_of(name),
                "eval_time": f"{15 * step + 1}s",
                "exp_samples": [] if value is None else [{"labels": "{}", "value": value}],
            }
            for step, value in enumerate(values)
        ],
    }


@for_both
def test_the_query_bridges_a_failover_counts_two_hosts_once_and_never_invents_a_zero(name, tmp_path):
    old, new, elsewhere = (SERIES[name].format(each) for each in (labels(1), labels(2), labels(1, "other")))
    scenarios = [
        gives(name, {old: "9 9 stale", new: "_ _ _ _ _ 9 9"}, [9] * 7),
        gives(name, {old: "9 9 9 9 stale", new: "_ _ 9 9 9 9"}, [9] * 6),
        gives(name, {old: "0 0 0 0", new: "_ 9 9 9"}, [0, 9, 9, 9]),
        gives(name, {old: "9 stale"}, [9, 9, 9, 9, None, None]),
        gives(name, {old: "9 0 0 0 0 0"}, [9, 9, 9, 9, 0, 0]),
        gives(name, {elsewhere: "9 9"}, [None, None]),
    ]
    check(tmp_path, scenarios, "15s")


def test_jobs_that_no_scrape_sees_keep_one_worker_and_old_or_expired_ones_none(tmp_path):
    active = SERIES["queue"].format(labels(1))

    def outcomes(outcome):
        return f'streamkeep_queue_outcomes_total{{queue="billing", outcome="{outcome}", {labels(1)}}}'

    scenarios = [
        gives("queue", {active: "0x6", outcomes("acknowledged"): "0 500 900x4"}, [0, 1, 1, 1, 1, 0, 0]),
        gives("queue", {active: "8x2", outcomes("acknowledged"): "0+500x2"}, [8, 8, 8]),
        gives("queue", {active: "0x2", outcomes("acknowledged"): "500 0 0"}, [0, 0, 0]),
        gives("queue", {active: "0x2", outcomes("expired"): "0+500x2"}, [0, 0, 0]),
        gives("queue", {active: "0 0 stale", outcomes("acknowledged"): "0 500 stale"}, [0, 1, 1, 1]),
        gives("queue", {outcomes("acknowledged"): "0+500x2"}, [None, None, None]),  # As from 0.4.0.
    ]
    check(tmp_path, scenarios, "15s")


def test_a_due_tick_starts_one_worker(tmp_path):
    jobs = SERIES["queue"].format(labels(1))
    timers = jobs.replace("billing", "billing.schedules")
    scenarios = [
        gives("queue", {jobs: "0x6", timers: "0 3 0x4"}, [0, 1, 1, 1, 1, 0, 0]),
        gives("queue", {jobs: "9 9", timers: "0 1"}, [9, 9]),
        gives("queue", {timers: "0 0"}, [None, None]),
    ]
    check(tmp_path, scenarios, "15s")


def test_a_queue_without_workers_alerts_unless_all_its_jobs_are_due_later_or_have_just_become_due(tmp_path):
    none, one = f"0x{MINUTES}", f"1x{MINUTES}"

    def queue(*, backlog=none, waiting=one, later=None, active=none):
        series = cluster() | {
            f'streamkeep_group_stalled_seconds{{{LABELS}, group="q", topic="t"}}': f"9000x{MINUTES}",
            f'streamkeep_group_members{{{LABELS}, group="q"}}': none,
            f'streamkeep_queue_records{{{LABELS}, queue="q", state="backlog"}}': backlog,
            f'streamkeep_queue_records{{{LABELS}, queue="q", state="waiting"}}': waiting,
            f'streamkeep_queue_active_jobs{{{LABELS}, queue="q"}}': active,  # 0 as when it is paused.
        }
        return series | ({f'streamkeep_queue_later_jobs{{{LABELS}, queue="q"}}': later} if later else {})

    held_back = f'streamkeep_queue_held_back_jobs{{{LABELS}, queue="q"}}'
    quiet = [
        queue(later=one),
        queue(backlog=one) | {held_back: one},
        queue(later=f"1x{MINUTES - 3} 0x2"),
        queue(later=one, backlog=f"0x{MINUTES - 3} 1x2"),
    ]
    firing = [
        queue(later=f"1x{MINUTES - 10} 0x9"),
        queue(later=one, backlog=one),
        queue(later=one, waiting=f"2x{MINUTES}"),
        queue(later=none, waiting=none, backlog=one),
        queue(),
        queue(backlog=one) | {held_back: f"1x{MINUTES - 10} 0x9"},
        queue(later=one, active="0 stale"),  # From a host that is cut off.
    ]
    check(tmp_path, [*map(only_firing, quiet), *(only_firing(each, "GroupHasNoMembers") for each in firing)])
