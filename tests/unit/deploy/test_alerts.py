"""Each alert fires on what it is for, after the time that it gives, and has its row in the runbook."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.unit.deploy.manifests import ROOT

ALERTS = ROOT / "deploy" / "monitoring" / "alerts.yaml"
BACKUP_ALERTS = ALERTS.with_name("backup-alerts.yaml")
RUNBOOK = ROOT / "deploy" / "RUNBOOK.md"
LABELS = 'namespace="n", instance="i"'
GROUP = f'{LABELS}, group="g"'
DISK = f'{LABELS}, path="/d"'
QUEUE = f'{LABELS}, queue="q"'
CONNECTOR = f'{LABELS}, connector="c"'
EXPIRY = f'streamkeep_tls_certificate_expiry_timestamp_seconds{{{LABELS}, listener="default", kind="ca"}}'
MINUTES = 30
DAY_S = 86_400
COORDINATORS = ("coordinator-1", "coordinator-2", "coordinator-3")
BROKERS = ("broker-1", "broker-2", "broker-3")

BAD: dict[str, dict[str, str]] = {
    "StreamkeepPartitionsOffline": {f"streamkeep_offline_partitions{{{LABELS}}}": "2"},
    "StreamkeepUnderMinIsr": {f"streamkeep_under_min_isr_partitions{{{LABELS}}}": "1"},
    "StreamkeepUncleanElection": {f'streamkeep_leader_elections_total{{{LABELS}, kind="unclean"}}': "rising"},
    "StreamkeepUnderReplicated": {f"streamkeep_under_replicated_partitions{{{LABELS}}}": "1"},
    "StreamkeepRackViolation": {f"streamkeep_rack_violation_partitions{{{LABELS}}}": "1"},
    "StreamkeepClusterUneven": {f"streamkeep_cluster_uneven{{{LABELS}}}": "1"},
    "StreamkeepReplicaOffline": {f"streamkeep_offline_replicas{{{LABELS}}}": "1"},
    "StreamkeepBrokerFenced": {f"streamkeep_fenced_brokers{{{LABELS}}}": "1"},
    "StreamkeepBrokerSetAside": {
        f'streamkeep_broker_set_aside{{{LABELS}, broker="2", cause="slow_disk"}}': "1",
        f"streamkeep_active{{{LABELS}}}": "1",
    },
    "StreamkeepLinkSilent": {f'streamkeep_peer_silence_seconds{{{LABELS}, peer="broker 2"}}': "60"},
    "StreamkeepBrokerAdrift": {f"streamkeep_broker_adrift{{{LABELS}}}": "1"},
    "StreamkeepDiskSlow": {f'streamkeep_doubts{{{LABELS}, kind="slow_disk"}}': "1"},
    "StreamkeepBrokerOverloaded": {f"streamkeep_overloaded{{{LABELS}}}": "1"},
    "StreamkeepEventLoopLate": {f"streamkeep_event_loop_lag_seconds_sum{{{LABELS}}}": "half of the time"},
    "StreamkeepDiskFull": {f'streamkeep_log_dir_state{{{LABELS}, path="/d", state="read_only"}}': "1"},
    "StreamkeepDiskFillingUp": {f"streamkeep_log_dir_free_bytes{{{DISK}}}": "falling"},
    "StreamkeepDiskAlmostFull": {
        f"streamkeep_log_dir_free_bytes{{{DISK}}}": "390",
        f"streamkeep_log_dir_min_free_bytes{{{DISK}}}": "300",
        f"streamkeep_log_dir_total_bytes{{{DISK}}}": "1000",
    },
    "StreamkeepDamagedLogs": {f"streamkeep_damaged_logs{{{LABELS}}}": "1"},
    "StreamkeepCompactionBehind": {f"streamkeep_compaction_backlog_bytes{{{LABELS}}}": "1"},
    "StreamkeepOrphanedLogs": {f"streamkeep_orphaned_logs{{{LABELS}}}": "1"},
    "StreamkeepDiskFailed": {f'streamkeep_log_dir_state{{{LABELS}, path="/d", state="offline"}}': "1"},
    "StreamkeepDiskStalled": {f'streamkeep_log_dir_state{{{LABELS}, path="/d", state="stalled"}}': "1"},
    "StreamkeepSlowWrites": {
        f'streamkeep_produce_latency_seconds_bucket{{{LABELS}, le="1"}}': "0",
        f'streamkeep_produce_latency_seconds_bucket{{{LABELS}, le="2"}}': "rising",
        f'streamkeep_produce_latency_seconds_bucket{{{LABELS}, le="+Inf"}}': "rising",
    },
    "StreamkeepNoActiveCoordinator": {f"streamkeep_active{{{LABELS}}}": "0"},
    "StreamkeepCoordinatorUnreachable": {
        f"streamkeep_quorum_unreachable{{{LABELS}}}": "1",
        f"streamkeep_active{{{LABELS}}}": "1",
    },
    "StreamkeepManyElections": {f"streamkeep_raft_term{{{LABELS}}}": "rising"},
    "StreamkeepClusterDown": {f'up{{{LABELS}, job="streamkeep"}}': "0"},
    "StreamkeepAllCoordinatorsDown": {f"streamkeep_offline_replicas{{{LABELS}}}": "0"},
    "StreamkeepAllBrokersDown": {f"streamkeep_active{{{LABELS}}}": "1"},
    "StreamkeepTargetDown": {f'up{{{LABELS}, job="streamkeep"}}': "0"},
    "StreamkeepServersNotScraped": {
        f"streamkeep_registered_brokers{{{LABELS}}}": "2",
        f"streamkeep_fenced_brokers{{{LABELS}}}": "0",
        f"streamkeep_offline_replicas{{{LABELS}}}": "0",
    },
    "StreamkeepGroupStalled": {
        f'streamkeep_group_stalled_seconds{{{GROUP}, topic="t"}}': "600",
        f"streamkeep_group_members{{{GROUP}}}": "2",
    },
    "StreamkeepGroupHasNoMembers": {
        f'streamkeep_group_stalled_seconds{{{GROUP}, topic="t"}}': "600",
        f"streamkeep_group_members{{{GROUP}}}": "0",
    },
    "StreamkeepGroupFallingBehind": {
        f'streamkeep_group_lag_records{{{GROUP}, topic="t"}}': "large and rising"
    },
    "StreamkeepGroupLagsOmitted": {f"streamkeep_group_lags_omitted{{{LABELS}}}": "12"},
    "StreamkeepQueueHasDeadLetters": {f'streamkeep_queue_records{{{QUEUE}, state="dead"}}': "2"},
    "StreamkeepQueueJobsExpired": {
        f'streamkeep_queue_outcomes_total{{{QUEUE}, outcome="expired"}}': "rising"
    },
    "StreamkeepShareGroupDroppedRecords": {
        f'streamkeep_queue_outcomes_total{{{QUEUE}, outcome="discarded"}}': "rising"
    },
    "StreamkeepQueueAtLimit": {f"streamkeep_queue_at_limit{{{QUEUE}}}": "1"},
    "StreamkeepQueueJobsOverdue": {f"streamkeep_queue_overdue_seconds{{{QUEUE}}}": "400"},
    "StreamkeepQueueJobStuck": {f"streamkeep_queue_oldest_lease_seconds{{{QUEUE}}}": "4000"},
    "StreamkeepMirrorLagging": {f'streamkeep_mirror_lag_seconds{{{LABELS}, link="l"}}': "45"},
    "StreamkeepMirrorLinkFailing": {f'streamkeep_mirror_link_errors{{{LABELS}, link="l"}}': "flapping"},
    "StreamkeepMirrorMoveUnfinished": {
        f'streamkeep_mirror_link_topics{{{LABELS}, link="l", state="source-frozen"}}': "1"
    },
    "StreamkeepMirrorTopicNeedsAttention": {
        f'streamkeep_mirror_link_topics{{{LABELS}, link="l", state="source-gone"}}': "1"
    },
    "StreamkeepMirrorSourceLostRecords": {
        f'streamkeep_mirror_link_holes{{{LABELS}, link="l", topic="t"}}': "rising",
        f'streamkeep_mirror_link_cuts{{{LABELS}, link="l", topic="t"}}': "0",
    },
    "StreamkeepBucketUnusable": {f"streamkeep_tier_bucket_usable{{{LABELS}}}": "0"},
    "StreamkeepUploadsOverdue": {f"streamkeep_tier_upload_overdue_seconds{{{LABELS}}}": "700"},
    "StreamkeepObjectUnreadable": {f"streamkeep_tier_unreadable_partitions{{{LABELS}}}": "1"},
    "StreamkeepSweepStopped": {f"streamkeep_tier_blocked_sweeps{{{LABELS}}}": "1"},
    "StreamkeepBackupOld": {f"streamkeep_backup_last_success_timestamp_seconds{{{LABELS}}}": str(-2 * DAY_S)},
    "StreamkeepGroupNearRetention": {f'streamkeep_group_retention_used_ratio{{{GROUP}, topic="t"}}': "0.6"},
    "StreamkeepGroupHoldsRecords": {f'streamkeep_retained_for_bytes{{{GROUP}, topic="t"}}': "4096"},
    "StreamkeepRetainForUnmatched": {f'streamkeep_retain_for_unmatched{{{GROUP}, topic="t"}}': "1"},
    "StreamkeepDeletionHeld": {f"streamkeep_deletion_held_partitions{{{LABELS}}}": "6"},
    "StreamkeepCertificateExpiresSoon": {EXPIRY: str(13 * DAY_S)},
    "StreamkeepCertificateAboutToExpire": {EXPIRY: str(DAY_S)},
    "StreamkeepTlsFilesRejected": {f'streamkeep_tls_files_rejected{{{LABELS}, listener="default"}}': "1"},
    "StreamkeepLoginsRefused": {
        f'streamkeep_authentication_failures_total{{{LABELS}, mechanism="scram"}}': "rising"
    },
    "StreamkeepConnectionsNearLimit": {
        f'streamkeep_connection_limit_used_ratio{{{LABELS}, limit="descriptors", principal="User:a"}}': "1"
    },
    "StreamkeepConnectorRefused": {f'streamkeep_connect_tasks{{{CONNECTOR}, state="refused"}}': "1"},
    "StreamkeepConnectorFailing": {f'streamkeep_connect_tasks{{{CONNECTOR}, state="retrying"}}': "flapping"},
    "StreamkeepConnectorRejectsRecords": {f"streamkeep_connect_rejected_records{{{CONNECTOR}}}": "rising"},
    "StreamkeepConnectWorkersDown": {f"streamkeep_connect_cluster_reachable{{{LABELS}}}": "0"},
}
PATTERNS = {
    "rising": f"0+9x{MINUTES}",
    "falling": f"400-3x{MINUTES}",
    "half of the time": f"0+30x{MINUTES}",
    "large and rising": f"20000+9x{MINUTES}",
    "flapping": "1 0 " * (MINUTES // 2) + "1",
}


def rules(file: Path = ALERTS) -> dict[str, dict[str, Any]]:
    groups = yaml.safe_load(file.read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


def test_each_alert_has_its_row_in_the_runbook() -> None:
    rows = set(re.findall(r"^\| \*\*(Streamkeep\w+)\*\*", RUNBOOK.read_text(), re.MULTILINE))
    assert rows == {*rules(), *rules(BACKUP_ALERTS)} and set(rules()) == set(BAD)


def scenario(series, expression, expected):
    """After MINUTES, the expression gives the value 1 for exactly the expected label sets."""
    samples = [{"labels": labels, "value": 1} for labels in expected]
    return {
        "interval": "1m",
        "input_series": [{"series": name, "values": values} for name, values in series.items()],
        "promql_expr_test": [{"expr": expression, "eval_time": f"{MINUTES}m", "exp_samples": samples}],
    }


def only_firing(series, *alerts):
    expected = [f'{{alertname="Streamkeep{alert}"}}' for alert in alerts]
    return scenario(series, 'group by (alertname) (ALERTS{alertstate="firing"})', expected)


def check(folder, scenarios, interval="1m", alerts=ALERTS):
    promtool = shutil.which("promtool")
    if promtool is None:
        pytest.skip("needs promtool (Debian: apt install prometheus)")
    file = folder / "test.yaml"
    file.write_text(
        json.dumps({"rule_files": [str(alerts)], "evaluation_interval": interval, "tests": scenarios})
    )
    done = subprocess.run([promtool, "test", "rules", file], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def cluster(lost=(), *, vanish=False, namespace="n", job="streamkeep"):
    """Six servers. Halfway through, scrapes of the `lost` ones fail, or they leave service discovery."""
    series = {}
    for name in (*COORDINATORS, *BROKERS):
        labels = f'namespace="{namespace}", job="{job}", instance="{name}"'
        exported = {f"streamkeep_offline_replicas{{{labels}}}": 0}
        if name in COORDINATORS:
            exported = {
                f"streamkeep_active{{{labels}}}": int(name == COORDINATORS[0]),
                f"streamkeep_registered_brokers{{{labels}}}": 3,
                f"streamkeep_fenced_brokers{{{labels}}}": 0,
                f'streamkeep_quorum_members{{{labels}, kind="voter"}}': 3,
            }
        for metric, value in {**exported, f"up{{{labels}}}": 1}.items():
            series[metric] = f"{value}x{MINUTES // 2} stale" if name in lost else f"{value}x{MINUTES}"
        if name in lost and not vanish:
            series[f"up{{{labels}}}"] = f"1x{MINUTES // 2} 0x{MINUTES}"
    return series


def test_each_alert_fires_on_its_fault_and_says_so_in_a_sentence(tmp_path: Path) -> None:
    """Each fault is in a cluster of its own, whose namespace is the name of the alert."""
    series = {
        name.replace('namespace="n"', f'namespace="{alert}"'): PATTERNS.get(value, f"{value}x{MINUTES}")
        for alert, bad in BAD.items()
        for name, value in bad.items()
    }
    firing = " or ".join(
        f'count by (alertname) (ALERTS{{alertname="{alert}", namespace="{alert}", alertstate="firing"}})'
        for alert in BAD
    )
    check(tmp_path, [scenario(series, firing, [f'{{alertname="{alert}"}}' for alert in BAD])])
    for rule in rules().values():
        assert rule["annotations"]["summary"] and rule["labels"]["severity"] in ("critical", "warning")


@pytest.mark.parametrize("vanish", [False, True])
def test_every_outage_fires_its_alert_whatever_the_job_is_called_and_beside_a_healthy_cluster(
    tmp_path, vanish
):
    outages = {
        (*COORDINATORS, *BROKERS): "ClusterDown",
        COORDINATORS: "AllCoordinatorsDown",
        BROKERS: "AllBrokersDown",
        BROKERS[2:]: "ServersNotScraped",
        COORDINATORS[2:]: "ServersNotScraped",
    }
    scenarios = [
        only_firing(cluster(lost, vanish=vanish, job=job) | other, alert, *([] if vanish else ["TargetDown"]))
        for lost, alert in outages.items()
        for job, other in (("streamkeep", {}), ("kubernetes-pods", cluster(namespace="other")))
    ]
    check(tmp_path, scenarios)
    for alert in list(outages.values())[:3]:
        assert rules()[f"Streamkeep{alert}"]["labels"]["severity"] == "critical"


def test_a_cluster_that_was_never_scraped_pages_too(tmp_path):
    unreachable = {f'up{{{LABELS}, job="streamkeep/streamkeep"}}': f"0x{MINUTES}"}
    beside_another = unreachable | cluster(namespace="other")
    check(
        tmp_path, [only_firing({}, "ClusterDown"), only_firing(beside_another, "ClusterDown", "TargetDown")]
    )


def test_rejected_records_are_noticed_at_a_start_and_after_a_restart_but_only_when_they_are_new(tmp_path):
    histories = {
        "before-the-first-scrape": "_x24 3x5",
        "after-a-restart": "50x22 0x2 2x4",
        "long-ago": f"50x{MINUTES}",
        "one-of-two-tasks-restarted": "50x22 20x7",
    }
    series = {
        f'streamkeep_connect_rejected_records{{{LABELS}, connector="{name}"}}': values
        for name, values in histories.items()
    }
    series['streamkeep_connect_rejected_records{namespace="n", instance="new", connector="long-ago"}'] = (
        "_x24 50x5"
    )
    firing = 'group by (connector) (ALERTS{alertname="StreamkeepConnectorRejectsRecords"})'
    check(tmp_path, [scenario(series, firing, [f'{{connector="{name}"}}' for name in list(histories)[:2]])])


def test_a_healthy_cluster_fires_nothing(tmp_path):
    harmless = {
        'up{namespace="shop", job="shop", instance="i"}': f"0x{MINUTES}",
        f'streamkeep_group_lag_records{{{GROUP}, topic="catching-up"}}': f"90000-1000x{MINUTES}",
        f'streamkeep_group_stalled_seconds{{{GROUP}, topic="__connect"}}': f"9000x{MINUTES}",
        f"streamkeep_group_members{{{GROUP}}}": f"1x{MINUTES}",
        f'streamkeep_connect_tasks{{{CONNECTOR}, state="paused"}}': f"1x{MINUTES}",
        f"streamkeep_connect_cluster_reachable{{{LABELS}}}": f"1x{MINUTES}",
        EXPIRY: f"{30 * DAY_S}x{MINUTES}",
    }
    check(tmp_path, [only_firing(cluster() | harmless)])


def test_a_disk_alerts_before_it_is_full_but_not_while_it_has_room(tmp_path):
    def disk(free):
        sizes = {"free": free, "min_free": f"50x{MINUTES}", "total": f"1000x{MINUTES}"}
        return cluster() | {
            f"streamkeep_log_dir_{kind}_bytes{{{DISK}}}": each for kind, each in sizes.items()
        }

    quiet = [only_firing(disk(f"{each}x{MINUTES}")) for each in ("300", "900-3")]
    check(tmp_path, [*quiet, only_firing(disk(f"400-1x{MINUTES}"), "DiskFillingUp")])


def test_a_queue_falls_behind_by_its_backlog_and_not_by_the_jobs_after_a_later_one(tmp_path):
    def with_backlog(values):
        lag = f'streamkeep_group_lag_records{{{LABELS}, group="q", topic="t"}}'
        backlog = f'streamkeep_queue_records{{{LABELS}, queue="q", state="backlog"}}'
        return cluster() | {lag: PATTERNS["large and rising"], backlog: values}

    healthy, behind = with_backlog(f"0x{MINUTES}"), with_backlog(PATTERNS["large and rising"])
    check(tmp_path, [only_firing(healthy), only_firing(behind, "GroupFallingBehind")])


def test_backups_that_never_succeed_fire_after_a_day_although_the_brokers_restart(tmp_path):
    def after(time, values, *alerts):
        test = only_firing({f"streamkeep_backup_last_success_timestamp_seconds{{{LABELS}}}": values}, *alerts)
        test["promql_expr_test"][0]["eval_time"] = time
        return test

    never, once = "0x600 stale _x20 0x1200", "0x600 36000x1200"
    scenarios = [after("25h", never), after("27h", never, "BackupMissing"), after("27h", once)]
    check(tmp_path, scenarios, alerts=BACKUP_ALERTS)


def test_the_timer_of_a_periodic_job_is_not_near_retention(tmp_path):
    ratio = f'streamkeep_group_retention_used_ratio{{{LABELS}, group="q.schedules", topic="t"}}'

    def beside(queue):
        return cluster() | {
            ratio: f"1x{MINUTES}",
            f'streamkeep_queue_at_limit{{{LABELS}, queue="{queue}"}}': f"0x{MINUTES}",
        }

    check(tmp_path, [only_firing(beside("q")), only_firing(beside("other"), "GroupNearRetention")])
