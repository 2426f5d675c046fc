"""The programs in the guide for Kafka clients work as printed."""

import pytest

from tests.support.documents import Typist, blocks

pytestmark = pytest.mark.process


def test_three_clients_exchange_records_through_a_development_cluster(tmp_path):
    typist = Typist(tmp_path, serves_kafka=True)
    programs = [block for block in blocks("docs/guides/kafka-clients.md") if block.title.startswith("with_")]
    typist.shell(".venv/bin/streamctl dev --coordinators 1 --brokers 1 --detach")
    try:
        printed = [typist.shell(f".venv/bin/python {typist.write(block)}") for block in programs]
    finally:
        typist.shell(".venv/bin/streamctl dev stop")

    assert printed == ["", "", "from confluent-kafka\nfrom aiokafka\n"]
