"""The only machine loses its disk under traffic, twice, and `cluster restore` brings it back each time."""

import asyncio
import json
import re
import sys
import time
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import count

from streamkeep import Admin, Client, Password, Producer, QueueConsumer, StreamkeepError, Tls
from tests.support.documents import ROOT
from tests.support.waiting import eventually, until
from tests.trials.machines import checks, images, mock_monitor
from tests.trials.machines.page import steps
from tests.trials.network.clients.sdk import admin_tls
from tests.trials.network.machines import CLIENTS, COORDINATOR_PORT, ips

COORDINATOR = f"{ips(1)[0]}:{COORDINATOR_PORT}"
STORE = f"http://{ips(CLIENTS)[0]}:9000"
RETENTION_MS = str(90 * 86_400_000)


class Shop:
    """An application with a password, which writes orders and jobs, and keeps a ledger of them."""

    def __init__(self, site):
        self._site = site
        self._numbers = count()
        self.acknowledged = {"orders": set(), "mails": set()}

    def client(self, password):
        tls = Tls(ca_file=self._site.cluster_folder / "ca.crt")
        return Client(COORDINATOR, tls=tls, credentials=Password("shop", password))

    async def write(self, password):
        async with self.client(password) as client, Producer(client) as producer:
            for number in self._numbers:
                with suppress(StreamkeepError):
                    await producer.send_and_wait("orders", str(number).encode())
                    self.acknowledged["orders"].add(number)
                    due = datetime.now(UTC) + timedelta(seconds=number % 2 * 20)
                    await producer.send_job("mails", str(number).encode(), due=due)
                    self.acknowledged["mails"].add(number)
                await asyncio.sleep(0.1)

    async def write_more(self):
        before = len(self.acknowledged["mails"])
        await until(lambda: len(self.acknowledged["mails"]) > before + 20, 60)

    async def work(self, password, jobs):
        """Work until these jobs are done, and return all that were."""
        done = []

        async def handle(job):
            done.append(int(job.value))

        async with self.client(password) as client, QueueConsumer(client, "mails", queue="send") as consumer:
            working = asyncio.create_task(consumer.run(handle, concurrency=4))
            await until(lambda: working.done() or jobs <= set(done), 90)
            await stop(working)
        return done


async def stop(task):
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task


async def start_mocks(site):
    site.start(CLIENTS, "moto", [images.MOTO / "bin/moto_server", "-H", ips(CLIENTS)[0], "-p", "9000"])
    site.start(1, "reports", [sys.executable, "-m", mock_monitor.__name__], cwd=ROOT)
    await eventually(lambda: site.run(f"curl -sS --fail -X PUT {STORE}/archive"))
    (site.folder / "keys").write_text("AWS_ACCESS_KEY_ID=trial\nAWS_SECRET_ACCESS_KEY=trial\n")
    (site.folder / "ping-url").write_text(f"http://127.0.0.1:{mock_monitor.PORT}{mock_monitor.SECRET}\n")


async def set_up(site):
    await start_mocks(site)
    await site.boot(1)
    (prepare, install, init, *until_first_record), _ = steps("One machine")
    bucket = f"--bucket s3://archive/prod --tier-options endpoint={STORE},region=us-east-1"
    await site.run(f"{prepare} --console --registry --gateway {bucket} --tier-credentials keys")
    # `produce` asks the registry, which needs its rights first.
    await site.follow(
        [install, init, "production/provision.sh"], until_first_record, *steps("Run unattended")
    )
    await checks.check_units(site, 1)
    await check_report(site, is_healthy=True)
    await site.run(f"streamctl cluster defaults --set retention_ms={RETENTION_MS} --yes")
    await site.run("streamctl topic create orders --partitions 3 && streamctl topic create mails")
    await site.run("streamctl acl add User:shop --operation read,write --topic '*'")
    await site.run("streamctl acl add User:shop --operation read --group '*'")


async def check_report(site, *, is_healthy):
    """The monitor's timer must report the truth, and keep its URL to itself."""
    assert await site.fire(1, "monitor") == is_healthy, site.log("reports").read_text()
    path, body = json.loads(site.log("reports").read_text().splitlines()[-1])
    assert path == mock_monitor.SECRET + ("" if is_healthy else "/fail"), body
    assert mock_monitor.SECRET not in await site.ssh(1, "journalctl; systemctl show 'streamkeep-*'")


async def check_timers(site):
    """Back up, copy and prune, and check that the workstation finds the result without a URL."""
    assert await site.fire(1, "backup"), "the backup has failed"
    made = (await site.run("streamctl backup list -o name")).split()[-1]
    for name in ("copy", "prune"):
        assert await site.fire(1, name), f"the {name} has failed"
    await site.run("streamctl backup verify")
    vault = '"file://$PWD/shared/vault"'
    await site.run(f"streamctl backup verify {vault}")
    copies = json.loads(await site.run(f"streamctl backup list {vault} -o json"))
    # The hourly timer may have made a later one since.
    assert "orders" in copies[-1]["topics"] and copies[-1]["name"] >= made, (made, copies)


async def kill_a_restore(site, command):
    async def has_begun():
        async with Admin(COORDINATOR, tls=admin_tls(site.cluster_folder)) as admin:
            assert "orders" in [each.name for each in await admin.list_topics()]

    process = await site.begin(f"exec {command}")
    await eventually(has_begun)
    assert process.returncode is None, f"it ended before it was killed: {await process.communicate()}"
    process.kill()
    await process.wait()


async def replace_machine(site, *, is_first_loss):
    await site.boot(1)
    (install, restore), *_ = steps("Restore a lost cluster")
    await site.run(install)
    if is_first_loss:
        assert not await site.fire(1, "backup")
        await check_report(site, is_healthy=False)
        await kill_a_restore(site, restore)
    else:
        await site.run(f"streamctl cluster init 1@{COORDINATOR} && production/provision.sh")
        await eventually(lambda: site.run("streamctl topic describe __schemas"))
        for name in ("backup", "copy", "prune"):
            assert await site.fire(1, name), f"the empty cluster's {name} has failed"
        # The lost cluster had been restored only just before, as a rehearsal would have been.
        refusal = await site.run(f"! {restore} 2>&1")
        restore += " --from s3://archive/prod/" + re.search(r"the one in (\S+)/ may be", refusal)[1]
    start_s = time.perf_counter()
    await site.run(restore)
    print(f"`{restore}` took {time.perf_counter() - start_s:.0f} s")
    await site.run(restore)


async def check_contents(site, shop, password, *, kept, finished):
    """Check the restored cluster. `kept` was acknowledged before the backup. Returns the jobs that ran."""
    orders = list(map(int, (await site.run("streamctl consume orders -e")).split()))
    assert kept["orders"] <= set(orders) and len(set(orders)) == len(orders), "orders are lost or repeated"
    jobs = set(map(int, (await site.run("streamctl consume mails -e")).split()))
    assert kept["mails"] <= jobs, "jobs are lost"
    done = await shop.work(password, jobs - finished)
    assert sorted(done) == sorted(jobs - finished), "a job has run twice, or not at all"
    defaults = json.loads(await site.run("streamctl cluster defaults -o json"))["settings"]
    assert (defaults["retention_ms"], defaults["tier"]) == (RETENTION_MS, "on"), defaults
    print(f"{len(orders)} orders are back, and {len(done)} waiting jobs ran once with the old password")
    shop.acknowledged = {"orders": set(orders), "mails": jobs}
    return set(done)


async def run(site):
    await set_up(site)
    shop, finished, password = Shop(site), set(), "the shop's own password"
    (site.folder / "password").write_text(password)
    await site.run("streamctl user create shop --new-password-file password")
    await checks.check_services(site, 1)
    for is_first_loss in (True, False):
        writing = asyncio.create_task(shop.write(password))
        await shop.write_more()
        kept = {topic: set(numbers) for topic, numbers in shop.acknowledged.items()}
        await check_timers(site)
        await shop.write_more()
        await asyncio.to_thread(site.destroy, 1)
        await replace_machine(site, is_first_loss=is_first_loss)
        writing.cancel()
        finished |= await check_contents(site, shop, password, kept=kept, finished=finished)
        assert "from-machine-1" in await eventually(lambda: site.run("streamctl schema list"))
        await checks.check_services(site, 1)
        await site.follow(*steps("Restore a lost cluster")[1:])
    await site.run("echo late | streamctl produce orders")
    assert "records of its own" in await site.run("! streamctl cluster restore production 2>&1")
    await check_timers(site)
    await check_report(site, is_healthy=True)
    return []
