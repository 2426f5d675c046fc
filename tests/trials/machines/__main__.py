"""Follows "On your own machines" on three network namespaces, with the units' own commands.

Under traffic from the SDK, librdkafka, a queue with delayed jobs and a Streams application, one machine grows
to three, and the growing command is killed once. Then the first machine is destroyed, the other two restart
in turn, and the first comes back with an empty disk. The pauses are only printed.

Exit code 1 if a command fails, a client ends, a record is lost or repeated, or growing fails a write.
"""

import argparse
import asyncio
import json
import sys
import time

from streamkeep import Admin
from tests.support.waiting import eventually
from tests.trials.machines import checks
from tests.trials.machines.page import steps
from tests.trials.machines.site import Site
from tests.trials.machines.traffic import Traffic
from tests.trials.network.clients.sdk import admin_tls
from tests.trials.network.machines import COORDINATOR_PORT, NUMBERS, ips
from tests.trials.network.running import run_isolated

UNITS = [f"streamkeep-{name}" for name in ("coordinator", "broker", "registry", "console", "gateway")]


async def follow(site, *blocks):
    return [await site.run(line) for block in blocks for line in block]


async def start_one_machine(site):
    until_first_record, reading = steps("One machine")
    assert (await follow(site, until_first_record, reading))[-1] == "hello\n"
    print(f"one machine: {len(until_first_record)} commands to the first record")
    await follow(site, *steps("Services and backups"))
    await checks.check_units(site, 1)
    await checks.check_services(site, 1)
    await checks.check_repeated_provisioning(site)
    await checks.check_install_guards(site)


async def grow(site, admin):
    async def has_begun_to_copy():
        topics = await admin.describe_topics(names)
        return any(len(each.replicas) > 1 for topic in topics for each in topic.partitions)

    names = [each.name for each in await admin.list_topics() if not each.internal]
    installing, (preview, growing), updating = steps("From one to three")
    await follow(site, installing)
    await admin.wait_for_brokers(len(NUMBERS), timeout_ms=120_000)
    await site.run(preview)
    process = await site.begin(f"exec {growing}")
    async with asyncio.timeout(120):
        while process.returncode is None and not await has_begun_to_copy():
            await asyncio.sleep(0.05)
    assert process.returncode is None, f"it ended before it was killed: {await process.communicate()}"
    process.kill()
    await process.wait()
    await follow(site, [growing], updating)


async def systemctl(site, number, verb, units):
    await site.ssh(number, " && ".join(f"systemctl {verb} {unit}" for unit in units))


async def reboot(site, number, *, is_orderly):
    if is_orderly:
        await systemctl(site, number, "stop", reversed(UNITS))
    await asyncio.to_thread(site.crash, number)
    await asyncio.to_thread(site.boot, number)
    await systemctl(site, number, "start", UNITS)


async def replace_first_machine(site, cluster_id):
    async def has_rejoined():
        found = json.loads(await site.run("streamctl cluster describe -o json"))
        assert found["cluster_id"] == cluster_id
        assert [each["voter"] for each in found["coordinators"]] == [True] * len(NUMBERS)

    site.boot(1)
    await follow(site, *steps("Replace a machine"))
    await eventually(has_rejoined)


async def run(site):
    async def measure(what, step):
        start_s = time.perf_counter()
        await step
        await traffic.report(f"{what} ({time.perf_counter() - start_s:.0f} s)", start_s)

    await start_one_machine(site)
    traffic = Traffic(site)
    await traffic.start()
    await measure("backing up", checks.check_backup(site, 1))
    async with Admin(f"{ips(1)[0]}:{COORDINATOR_PORT}", tls=admin_tls(site.cluster_folder)) as admin:
        cluster_id = (await admin.describe_cluster()).cluster_id
        await measure("growing, with a target of 5 s", grow(site, admin))
    findings = traffic.disturbances()
    await measure("renewing", follow(site, *steps("Renew the certificates")))
    await checks.check_certificates(site, 3)
    await measure("destroying machine 1", asyncio.to_thread(site.destroy, 1))
    await checks.check_services(site, 2)
    await checks.check_backup(site, 3)
    await measure("rebooting machine 2, which leaves no majority", reboot(site, 2, is_orderly=True))
    await measure("crashing machine 3, which leaves no majority", reboot(site, 3, is_orderly=False))
    await measure("replacing machine 1", replace_first_machine(site, cluster_id))
    await measure("restarting a broker", follow(site, *steps("Maintenance")))
    records, losses = await traffic.verify()
    print(f"{records:,} acknowledged records: {len(losses) or 'no'} losses, repeats or reorderings")
    return [*findings, *losses]


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep the logs even if the trial passes")
    packages = {"systemd-analyze": "systemd", "useradd": "passwd", "curl": "curl"}
    sys.exit(run_isolated(Site, run, packages=packages, keep=parser.parse_args().keep))
