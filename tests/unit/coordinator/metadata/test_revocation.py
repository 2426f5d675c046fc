"""What is revoked is gone, and a star that allows leaves out the cluster's own topics."""

import pytest

from streamctl.commands.acl.roles import role_acls
from streamctl.errors import CommandError
from streamctl.selection.topic_names import matching
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.exposure import stars_writing_internal
from streamkeep_common.image import Acl, ClusterImage, Quota, ScramVerifier, apply
from streamkeep_common.image.access import SCRAM_SHA_256, SCRAM_SHA_512, acl_to_record, quota_to_record
from streamkeep_common.security.scram import make_verifier
from streamkeep_coordinator.metadata.access import alter_acls, alter_quota, alter_user, import_users
from streamkeep_proto.v1.authorization_pb2 import (
    AlterAclsRequest,
    AlterQuotaRequest,
    AlterUserRequest,
    ImportUsersRequest,
    UserImport,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataRecord, UserRecord

OLD, NEW = make_verifier("old"), make_verifier("new")
STAR = Acl("User:alex", "write", "topic", "*")
DENIAL = Acl("User:alex", "read", "topic", "payroll", deny=True)
OTHERS = [Acl(each, "read", "topic", "orders") for each in ("User:*", "User:alexa", "Group:alex")]


class Cluster:
    def __init__(self, level=30):
        self.image = ClusterImage()
        self.set_level(level)

    def write(self, records):
        self.image, _ = apply(self.image, records, self.image.index + 1)

    def set_level(self, level):
        self.write([MetadataRecord(feature_level={"level": level})])

    def do(self, command, request, **options):
        decision = command(self.image, request, **options)
        self.write(decision.records)
        return decision

    def add(self, *rules, **options):
        return self.do(alter_acls, AlterAclsRequest(add=map(acl_to_record, rules), **options))

    def set_mechanism(self, mechanism, verifier):
        user = UserRecord(name="alex")
        if verifier:
            user = ScramVerifier.combine({mechanism: verifier.by_mechanism()[mechanism]}).to_record("alex")
        self.do(alter_user, AlterUserRequest(user=user, only_mechanism=mechanism))

    def writes(self, topic):
        access = self.image.access
        authorizer = Authorizer(access.acls, wide_stars=access.wide_stars)
        return authorizer.decide("User:alex", "", "write", "topic", topic).allowed


@pytest.fixture
def with_alex():
    cluster = Cluster()
    cluster.do(alter_user, AlterUserRequest(user=OLD.to_record("alex"), create=True))
    cluster.add(STAR, DENIAL, *OTHERS)
    for key in ("User:alex", ""), ("User:alex", "batch"), ("", "alex"):
        cluster.do(alter_quota, AlterQuotaRequest(quota=quota_to_record(Quota(*key, connections=1))))
    return cluster


def delete_natively(cluster):
    cluster.do(alter_user, AlterUserRequest(user=UserRecord(name="alex")))


def delete_as_kafka_does(cluster):
    cluster.set_mechanism(SCRAM_SHA_256, None)
    assert cluster.writes("orders")
    cluster.set_mechanism(SCRAM_SHA_512, None)


def delete_as_a_link_does(cluster):
    deletion = UserImport(user=UserRecord(name="alex"), replaces=OLD.password_id())
    cluster.do(import_users, ImportUsersRequest(users=[deletion]), super_users=())


@pytest.mark.parametrize("delete", [delete_natively, delete_as_kafka_does, delete_as_a_link_does])
def test_a_deleted_user_loses_its_rights_and_quotas_and_keeps_its_denials(with_alex, delete):
    delete(with_alex)
    access = with_alex.image.access
    assert (access.users, set(access.sorted_acls())) == ({}, {DENIAL, *OTHERS})
    assert list(access.quotas) == [("", "alex")]


def test_deleting_a_user_who_does_not_exist_takes_nothing_from_a_certificate():
    cluster = Cluster()
    cluster.add(STAR)
    delete_natively(cluster)
    cluster.set_mechanism(SCRAM_SHA_256, None)
    assert cluster.writes("orders")


@pytest.mark.parametrize("order", [(SCRAM_SHA_256, SCRAM_SHA_512), (SCRAM_SHA_512, SCRAM_SHA_256)])
def test_a_new_password_for_one_mechanism_ends_the_old_one_for_both(with_alex, order):
    first, second = order
    with_alex.set_mechanism(first, NEW)
    assert with_alex.image.access.users["alex"].by_mechanism() == {first: NEW.by_mechanism()[first]}
    for mechanism in second, second, first:  # The repetitions are retries.
        with_alex.set_mechanism(mechanism, NEW)
        assert with_alex.image.access.users["alex"] == NEW
    assert with_alex.writes("orders")


def test_a_new_star_leaves_out_the_clusters_own_topics_unless_it_denies():
    cluster = Cluster()
    assert not cluster.add(STAR).answer.warnings
    assert [cluster.writes(each) for each in ("orders", "_one", "__schemas")] == [True, True, False]
    cluster.add(STAR._replace(name="__schemas"))
    assert cluster.writes("__schemas")
    cluster.add(STAR._replace(deny=True))
    assert not cluster.writes("__schemas")


def test_a_star_from_before_the_feature_level_keeps_its_reach_until_it_is_removed():
    cluster = Cluster(level=29)
    added = cluster.add(STAR)
    assert added.records == (MetadataRecord(acl=acl_to_record(STAR)),), "0.8.0 must be able to read it"
    assert "also covers the cluster's own topics" in added.answer.warnings[0]
    cluster.set_level(30)
    assert not cluster.add(STAR).records
    assert cluster.writes("__schemas")
    cluster.do(alter_acls, AlterAclsRequest(remove=[acl_to_record(STAR)]))
    assert not cluster.writes("orders")
    cluster.add(STAR)
    assert (cluster.writes("orders"), cluster.writes("__schemas")) == (True, False)
    cluster.do(alter_acls, AlterAclsRequest(remove=[acl_to_record(STAR)]))
    assert not cluster.writes("orders")


def test_snapshots_and_copies_keep_the_reach_of_each_star():
    cluster, narrow = Cluster(), STAR._replace(operation="read")
    cluster.add(STAR, is_copy=True)
    cluster.add(narrow)
    stored = list(cluster.image.access.to_records())
    restarted, copy = Cluster(), Cluster()
    restarted.write(stored)
    copy.do(alter_acls, AlterAclsRequest(add=[each.acl for each in stored], is_copy=True))
    assert restarted.image.access == copy.image.access == cluster.image.access
    assert copy.image.access.wide_stars == {STAR}


@pytest.mark.parametrize(
    ("other", "is_named"),
    [
        (STAR._replace(name="__schemas", deny=True), True),
        (STAR._replace(name="__", prefix=True, deny=True, host="10.0.0.1"), True),
        (STAR._replace(name="__", prefix=True, principal="User:bo"), True),
        (STAR._replace(name="__", prefix=True, deny=True), False),
        (STAR._replace(name="__", prefix=True, operation="all"), False),
        (STAR._replace(principal="User:*", deny=True), False),
    ],
)
def test_a_wide_star_is_named_while_it_alone_lets_somebody_write_such_topics(other, is_named):
    reading = STAR._replace(operation="read")
    assert stars_writing_internal([STAR, reading, other], {STAR, reading}) == [STAR] * is_named


@pytest.mark.parametrize(
    ("role", "operation", "is_allowed"),
    [
        ("operator", "alter", True),
        ("monitor", "describe", True),
        ("registry", "describe", True),
        ("mirror-source", "read", True),
        ("mirror-destination", "write", True),
        ("reader", "read", False),
        ("writer", "write", False),
        ("worker", "write", False),
    ],
)
def test_only_the_roles_that_run_the_cluster_reach_its_own_topics(role, operation, is_allowed):
    names = {} if role in ("operator", "monitor", "registry") else {"topic": ["*"]}
    names |= {"group": ["q"]} if role == "worker" else {}
    authorizer = Authorizer.of(role_acls(role, "User:a", names, prefix=False, host="*"))
    assert authorizer.decide("User:a", "", operation, "topic", "orders").allowed
    assert authorizer.decide("User:a", "", operation, "topic", "__connect").allowed == is_allowed


def test_a_pattern_changes_the_clusters_own_topics_only_if_it_starts_like_them():
    known = ["__connect", "__schemas", "_mine", "orders"]
    for pattern in "*", "?*", "[_o]*":
        assert matching([pattern], known, to_change=True) == ["_mine", "orders"]
    assert matching(["__s*", "__connect"], known, to_change=True) == ["__schemas", "__connect"]
    assert matching(["*"], known) == known
    with pytest.raises(CommandError, match="no topic matches"):
        matching(["*schemas"], known, to_change=True)
