"""Three machines that the last release has prepared and runs are upgraded by the changelog's steps."""

import asyncio
import compileall
import os
import shutil

from tests.support.documents import ROOT
from tests.support.release import LAST_RELEASE, LAST_VERSION, PACKAGES, unpack_packages
from tests.support.waiting import eventually
from tests.trials.machines import checks, images
from tests.trials.machines.page import steps
from tests.trials.network.machines import NUMBERS, ips

WAIT = "streamctl cluster health --wait --timeout 300"
STAR = "User:shop --operation write --topic '*'"
WRITES_SCHEMAS = "streamctl acl check User:shop write --topic __schemas"


def root_of(site, number):
    return site.folder / f"machine-{number}/root"


def install_release(site):
    """Make the machines and the workstation run the last release."""
    release = unpack_packages(LAST_RELEASE, site.folder / "release")
    compileall.compile_dir(release, quiet=1)
    for number in NUMBERS:
        shutil.copytree(release, root_of(site, number) / "opt/release")
        images.use_sources(root_of(site, number), "/opt/release")
    site.environment["PYTHONPATH"] = os.pathsep.join(str(release / name) for name in PACKAGES)


def install_checkout(site):
    for number in NUMBERS:
        images.use_sources(root_of(site, number), images.BINDS[ROOT])
    del site.environment["PYTHONPATH"]


async def set_up(site):
    ((prepare, *until_ready),) = steps("Three machines")
    await site.run(f"{prepare} --registry --bucket file:///mnt/backups")
    await site.follow(until_ready)
    await site.ssh(1, "chown streamkeep: /mnt/backups")
    await site.run("production/provision.sh")
    await site.run(f"streamctl topic create events && streamctl acl add {STAR}")
    await eventually(lambda: site.run("streamctl topic describe __schemas"), 120)
    assert "/opt/release/" in await source_on(site, 1)


async def source_on(site, number):
    return await site.ssh(
        number, "/opt/streamkeep/bin/python -c 'import streamctl; print(streamctl.__file__)'"
    )


async def restart_in_turn(site, written):
    """Restart the coordinators and then the brokers, and write a record after each."""
    for role in ("coordinator", "broker"):
        for number in NUMBERS:
            await site.ssh(number, f"systemctl restart streamkeep-{role}")
            await site.run(WAIT)
            written.append(f"{role}-{number}")
            await site.run(f"echo {written[-1]} | streamctl produce events")


async def upgrade(site, written):
    # The first step asks for two settings, which the last release's `prepare` has already stated.
    for number in NUMBERS:
        stated = await site.ssh(
            number, "grep -cE '^(authentication|authorizer) ' /etc/streamkeep/streamkeep.toml"
        )
        assert int(stated) == 4, stated
    install_checkout(site)
    assert "/opt/checkout/" in await source_on(site, 1)
    await site.run("streamctl cluster prepare production --update")
    for number in NUMBERS:
        await site.run(f"production/machine-{number}/install.sh root@{ips(number)[0]}")
    await restart_in_turn(site, written)
    for number in NUMBERS:
        await site.ssh(number, "systemctl try-restart streamkeep-registry")
    await site.run("streamctl cluster upgrade && production/provision.sh")


async def check_star(site):
    """The stored star keeps its reach, and health names it, until it is added afresh."""
    health = "streamctl cluster health -o json || true"
    await site.run(WRITES_SCHEMAS)
    assert "wide-star" in await site.run(health)
    await site.run(f"streamctl acl remove {STAR} --yes && streamctl acl add {STAR}")
    assert "denied" in await site.run(f"! {WRITES_SCHEMAS}")
    assert "wide-star" not in await site.run(health)


async def run(site):
    for number in NUMBERS:
        await site.boot(number)
    await asyncio.to_thread(install_release, site)
    await set_up(site)
    written = ["before"]
    await site.run("echo before | streamctl produce events")
    assert await site.fire(1, "backup"), f"the backup of {LAST_VERSION} has failed"
    await upgrade(site, written)
    assert sorted((await site.run("streamctl consume events -e")).split()) == sorted(written)
    await check_star(site)
    await checks.check_backup(site, 2)
    print(f"three machines went from {LAST_VERSION} to this checkout, with their records, rights and backups")
    return []
