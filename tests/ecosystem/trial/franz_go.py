"""franz-go's own integration tests, which pass records through chains of groups while members come and go.

Each test of consumer groups has six cases: classic and KIP-848, with eager, cooperative and static members.
"""

from __future__ import annotations

import os
import re
from functools import partial

from tests.ecosystem.trial.harness import HERE, INSTALLED, Program, Trial, run_installer

VERSION = "1.22.4"
TESTS = INSTALLED / "franz-go.test"
CASES = 6
SHARE_TESTS = 4

# Both are franz-go's own settings. Its defaults are 500,000 records, and topics of up to 31 partitions.
# The tests' dozens of producers send batches of only a few records, which are expensive for Streamkeep: with
# 100,000 records and the default partitions, TestGroupETL takes over nine minutes on two busy cores.
RECORDS = int(os.environ.get("KGO_TEST_RECORDS", "20000"))
MAX_PARTITIONS = os.environ.get("KGO_TEST_MAX_TOPIC_PARTS", "7")


def install() -> None:
    command = ("go", "test", "-c", "-vet=off", "-o", TESTS, "github.com/twmb/franz-go/pkg/kgo")
    run_installer(*command, folder=HERE / "go", GOTOOLCHAIN="local")


def run(name: str, pattern: str, trial: Trial) -> str:
    return trial.run(
        name,
        [TESTS, "-test.v", f"-test.run={pattern}"],
        KGO_SEEDS=trial.cluster.kafka_bootstrap,
        KGO_TEST_RECORDS=str(RECORDS),
        KGO_TEST_MAX_TOPIC_PARTS=MAX_PARTITIONS,
    )


def check(test: str, trial: Trial) -> str:
    output = run(test, f"^{test}$", trial)
    # The tests also succeed if the broker lacks a feature, or refuses a commit with an old member epoch.
    assert "skipping validation" not in output, "a case skipped its validation after STALE_MEMBER_EPOCH"
    passed = re.findall(rf"--- PASS: {test}/(\S+)", output)
    assert len(passed) == CASES, f"only these cases passed: {', '.join(passed)}"
    return (
        f"all {CASES} cases of {test} (classic and KIP-848), with "
        f"KGO_TEST_RECORDS={RECORDS} KGO_TEST_MAX_TOPIC_PARTS={MAX_PARTITIONS}"
    )


def check_share_groups(trial: Trial) -> str:
    passed = re.findall(r"^--- PASS: (\w+)", run("TestShareGroup", "^TestShareGroup", trial), re.MULTILINE)
    assert len(passed) == SHARE_TESTS, f"only these tests passed: {', '.join(passed)}"
    return f"{', '.join(sorted(passed))}, with KGO_TEST_RECORDS={RECORDS}"


SHARE_GROUPS = Program("franz-go-share", VERSION, install, check_share_groups)
GROUP_ETL = Program("franz-go-groups", VERSION, install, partial(check, "TestGroupETL"))
TRANSACTION_ETL = Program("franz-go-txn", VERSION, install, partial(check, "TestTxnEtl"))
