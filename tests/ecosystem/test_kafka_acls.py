"""Apache Kafka's `kafka-acls.sh` against a cluster that enforces ACLs."""

import re

import pytest

from streamkeep import Acl
from tests.support.kafka.java import run_tool
from tests.support.kafka.secured import secured_cluster

PROPERTIES = """security.protocol=SASL_PLAINTEXT
sasl.mechanism=SCRAM-SHA-256
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\
  username="operator" password="a long password";
"""


@pytest.mark.timeout(900)
def test_acls_are_added_listed_and_removed(tmp_path):
    (tmp_path / "client.properties").write_text(PROPERTIES)
    with secured_cluster(tmp_path) as secured:
        operator = Acl("User:operator", "alter", "cluster")
        secured.admin.create_user("operator", "a long password")
        secured.admin.add_acls([operator])

        def kafka_acls(arguments):
            options = ["--command-config", tmp_path / "client.properties", *arguments.split()]
            return run_tool("acls", "--bootstrap-server", secured.plaintext_address, *options)

        kafka_acls("--add --allow-principal User:bob --producer --topic eu- --resource-pattern-type prefixed")
        kafka_acls("--add --allow-principal User:bob --consumer --topic eu-orders --group billing")
        assert set(secured.admin.list_acls()) == {
            operator,
            *(Acl("User:bob", each, "topic", "eu-", prefix=True) for each in ("write", "create", "describe")),
            *(Acl("User:bob", each, "topic", "eu-orders") for each in ("read", "describe")),
            Acl("User:bob", "read", "group", "billing"),
        }
        listed = kafka_acls("--list --topic eu-orders --resource-pattern-type match")
        assert sorted(re.findall(r"operation=(\w+)", listed)) == [
            "CREATE",
            "DESCRIBE",
            "DESCRIBE",
            "READ",
            "WRITE",
        ]
        kafka_acls("--remove --force --topic eu-orders --resource-pattern-type match")
        assert set(secured.admin.list_acls()) == {operator, Acl("User:bob", "read", "group", "billing")}
