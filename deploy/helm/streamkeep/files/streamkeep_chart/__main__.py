"""Runs one of the chart's jobs: `python -m streamkeep_chart check|prepare|provision|wait|renew|test`."""

from __future__ import annotations

import asyncio
import os
import sys
from datetime import UTC, datetime
from pathlib import Path

from streamkeep import StreamkeepError
from streamkeep_chart import guards, record, rollout, secrets
from streamkeep_chart.kubernetes import ApiServer
from streamkeep_chart.plan import JobError, Plan, ReplacedError
from streamkeep_chart.provision import provision, until_replaced, wait_for_replicas
from streamkeep_chart.verify import verify
from streamkeep_common.seams.real.clock import RealClock

PLAN = Path(__file__).with_name("plan.json")


def read_plan() -> str:
    return PLAN.read_text(encoding="utf-8")


def run(job: str) -> None:
    text = read_plan()
    plan = Plan.parse(text)
    namespace = ApiServer(plan.namespace)
    if job == "provision":
        work = provision(plan, os.environ, Path("/passwords"), namespace)
        asyncio.run(until_replaced(work, lambda: read_plan() != text))
        return
    if job == "wait":
        asyncio.run(wait_for_replicas(plan, os.environ))
        return
    if job == "check":
        asyncio.run(rollout.check_rollout(plan, namespace, os.environ))
        return
    if job == "test":
        asyncio.run(verify(plan, os.environ))
        return
    now = datetime.fromtimestamp(RealClock().now_ms() / 1000, UTC)
    if job == "renew":
        secrets.issue_certificates(plan, namespace, now, allow_new_ca=False)
        return
    guards.check_settings(plan)
    guards.check_volumes(plan, namespace)
    guards.check_trust(plan, namespace)
    guards.check_host_names(plan, namespace)
    asyncio.run(guards.check_removals(plan, namespace, os.environ))
    if plan.trust == "chart":
        secrets.issue_certificates(plan, namespace, now, allow_new_ca=plan.allow_new_ca)
    secrets.create_passwords(plan, namespace)
    record.create(plan, namespace)


if __name__ == "__main__":
    try:
        run(sys.argv[1])
    except (JobError, ReplacedError, StreamkeepError) as error:
        sys.exit(f"Error: {error}")
