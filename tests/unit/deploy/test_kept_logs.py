"""A failed Kubernetes trial keeps the servers' logs before it deletes their namespace."""

import json

import pytest

from tests.trials.kubernetes.cluster import Cluster
from tests.trials.kubernetes.releases import tenant_namespace


class OneBroker(Cluster):
    is_deleted = False

    def kubectl(self, verb, *arguments, **_options):
        self.is_deleted |= verb == "delete"
        pod = {"metadata": {"name": "broker-1"}, "spec": {"containers": [{"name": "broker"}]}}
        return (
            json.dumps({"items": [] if self.is_deleted else [pod]}) if verb == "get" else f"{arguments[-1]}\n"
        )


def test_the_logs_of_this_run_and_the_previous_one_are_kept(tmp_path, monkeypatch, capsys):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with pytest.raises(AssertionError, match="stalled"), tenant_namespace(OneBroker(None), "shop"):
        raise AssertionError("stalled")
    (kept,) = tmp_path.glob("*/broker-1.broker.log")
    assert kept.read_text().split() == ["--previous=true", "--previous=false"]
    assert kept.read_text() in capsys.readouterr().err
