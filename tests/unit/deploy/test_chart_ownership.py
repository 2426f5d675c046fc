"""What the chart's job takes for its own, its record of that, and its rights."""

import json
import shutil
from dataclasses import replace
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamkeep import Acl
from streamkeep_chart import record
from streamkeep_chart.ownership import (
    Limit,
    Login,
    leftovers,
    owned,
    report,
    steps,
    wanted_by,
    with_own_password,
)
from streamkeep_chart.plan import JobError
from streamkeep_common.authorization.authorizer import Authorizer
from tests.support.release import unpack
from tests.unit.deploy.chart import CHART, NAME, SWITCHES, MemoryNamespace, named, plan_of, pod_of, release
from tests.unit.deploy.manifests import of_kind

ADMIN = "User:admin"
USERS, TOPICS = ("a", "b"), ("x", "y")
RULES = [
    Acl(f"User:{user}", "read", "topic", topic, deny=deny)
    for user, topic, deny in product((*USERS, "*"), (*TOPICS, "*"), (False, True))
]
ENTRIES = st.sets(st.sampled_from([*map(Login, USERS), *RULES, Limit("User:a", "", "fetch")]))
EMPTY = {"metadata": {"name": f"{NAME}-owned"}}


def granted(entries):
    by_principal = {rule.principal: [] for rule in RULES}
    for rule in entries.intersection(RULES):
        by_principal[rule.principal].append(rule)
    decide = Authorizer(by_principal).decide
    return {
        (user, topic)
        for user, topic in product(USERS, TOPICS)
        if Login(user) in entries and decide(f"User:{user}", "", "read", "topic", topic).allowed
    }


@given(ENTRIES, ENTRIES, ENTRIES)
def test_pruning_that_stops_anywhere_grants_nothing_in_passing_and_can_be_resumed(recorded, wanted, others):
    before = recorded | wanted | others
    after = wanted | (others - recorded) | {each for each in recorded if isinstance(each, Acl) and each.deny}
    actual = set(before)
    for step in steps(leftovers(recorded, wanted, before, ADMIN)):
        actual -= set(step) if isinstance(step, list) else {step}
        assert granted(actual) <= granted(before)
        assert actual - set(leftovers(owned(recorded, wanted, actual, set()), wanted, actual, ADMIN)) == after
    assert actual == after


@given(ENTRIES, ENTRIES, ENTRIES)
def test_the_record_has_all_that_may_be_added_and_nothing_that_was_never_listed(recorded, wanted, actual):
    assert (wanted - actual) | (recorded & actual) <= owned(recorded, wanted, actual, set())
    assert owned(recorded, wanted, actual, set()) <= wanted | (recorded & actual)


def test_an_existing_user_is_taken_over_only_with_its_password():
    users = {Login("a"), Login("b")}
    assert owned(set(), users, users, {Login("a")}) == {Login("a")}


def test_the_job_keeps_denials_and_the_rules_that_allow_itself():
    rules = {Acl(ADMIN, "alter", "cluster"), Acl("User:a", "alter", "cluster", deny=True)}
    assert leftovers(rules, set(), rules, ADMIN) == []


def test_only_a_recorded_user_whose_password_was_not_changed_by_hand_follows_its_secret():
    recorded = {Login("same"), Login("changed"), Login("of-0.8.0")}
    actual = dict.fromkeys(("same", "changed", "of-0.8.0", "stranger"), "1")
    assert with_own_password(recorded, {"same": "1", "changed": "0"}, actual) == {"same", "of-0.8.0"}


def test_no_request_has_more_rules_than_the_cluster_takes():
    rules = [Acl("User:a", "read", "topic", str(number)) for number in range(1_003)]
    assert [len(each) for each in steps(rules)] == [1_000, 3]


def test_a_rule_that_two_roles_share_stays_with_either():
    reader = {"principal": "User:a", "role": "reader", "topics": ["x"], "groups": ["g"]}
    writer = {"principal": "User:a", "role": "writer", "topics": ["x"]}
    both, one = (wanted_by(replace(plan_of({}), acls=acls)) for acls in ([reader, writer], [reader]))
    assert {each.operation for each in leftovers(both, one, both, ADMIN)} == {"write"}


def test_a_component_that_is_turned_off_leaves_its_rules_and_users():
    on, off = (wanted_by(plan_of(values)) for values in (SWITCHES["console"] | SWITCHES["registry"], {}))
    left = "\n".join(map(str, leftovers(on, off, on, ADMIN)))
    for name in ("User:console ", "User:registry ", "user console-registry-", "user streamctl-registry-"):
        assert name in left


def test_the_report_names_the_leftovers_and_the_denials_that_stay():
    recorded = {Login("a"), Limit("User:a", "c", "fetch"), Acl("User:a", "read", "topic", "x", deny=True)}
    actual = {*recorded, Acl("User:a", "read", "topic", "*")}
    lines = list(report(leftovers(recorded, set(), actual, ADMIN), recorded, set(), actual))
    assert lines[1:3] == ["  user a", "  fetch quota of User:a with client id 'c'"]
    assert "Keeping `deny User:a read" in lines[3] and "never removed: ACL rules of User:a" in lines[4]


@given(ENTRIES, st.text())
def test_a_record_reads_as_it_was_written(entries, name):
    written = record.Record(
        "id", {*entries, Acl(name, "read", "group", name), Limit("", name, "fetch")}, {name: "1"}
    )
    assert record.read(record.written(EMPTY, written)) == written


@pytest.mark.parametrize(
    "change",
    [
        {"format": 2},
        {"cluster": None},
        {"users": "ab"},
        {"users": ["a"]},
        {"users": [[1]]},
        {"acls": [["a"]]},
    ],
)
def test_a_damaged_record_is_not_read_in_part(change):
    text = record.written(EMPTY, record.Record("id", {Login("a")}))["data"][record.KEY]
    for data in ({record.KEY: json.dumps(json.loads(text) | change)}, {record.KEY: text[:-3]}, {"a": text}):
        with pytest.raises(JobError, match="delete it to start a new record"):
            record.read(EMPTY | {"data": data})


def test_a_record_that_kubernetes_would_refuse_gets_an_explanation():
    rules = {Acl("User:a", "read", "topic", f"{number:0200}") for number in range(5_000)}
    with pytest.raises(JobError, match="5,000 users, ACL rules and quota limits do not fit"):
        record.written(EMPTY, record.Record("id", rules))


@pytest.mark.parametrize("switch", ["default", "dev", "existing"])
def test_the_hook_may_create_the_record_which_helm_and_argo_cd_do_not_know(switch):
    resources, namespace = release(SWITCHES[switch]), MemoryNamespace()
    for _ in range(2):
        record.create(plan_of(SWITCHES[switch]), namespace)
    assert {verb for verb, _, _ in namespace.calls} == {"get", "create"}
    rules = named(resources, "Role", f"{NAME}-prepare")["rules"]
    for verb, kind, name in namespace.calls:
        assert any(
            verb in it["verbs"] and kind in it["resources"] and name in it.get("resourceNames", [name])
            for it in rules
        )
    (made,) = [each["metadata"] for each in namespace.objects.values()]
    assert "app.kubernetes.io/instance" not in made["labels"]
    assert made["name"] not in [each["metadata"]["name"] for each in resources]


@pytest.mark.parametrize(("prune", "account"), [(False, "mine"), (True, f"{NAME}-provision")])
def test_a_job_that_prunes_shares_its_account_with_no_other_pod(prune, account):
    resources = release({"pods": {"serviceAccountName": "mine"}, "prune": prune})
    (job,) = [each for each in of_kind(resources, "Job") if "provision" in each["metadata"]["name"]]
    (subject,) = named(resources, "RoleBinding", f"{NAME}-provision")["subjects"]
    assert pod_of(job)["spec"]["serviceAccountName"] == subject["name"] == account


def test_neither_pruning_nor_the_registry_restarts_a_server():
    off, on = (
        of_kind(release(each), "StatefulSet") for each in ({}, SWITCHES["registry"] | {"prune": False})
    )
    assert off == on


def test_the_reused_values_of_a_chart_without_pruning_turn_it_on(tmp_path):
    chart, defaults = shutil.copytree(CHART, tmp_path / "chart"), "deploy/helm/streamkeep/values.yaml"
    shutil.copy(unpack("82b07804", tmp_path, defaults) / defaults, chart)
    program = named(release({}, chart=chart), "ConfigMap", f"{NAME}-provision")
    assert json.loads(program["data"]["plan.json"])["prune"] is True
