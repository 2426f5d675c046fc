"""The procedures of the guide to tiered storage."""

import shutil

from tests.drills.manual import TIERING
from tests.drills.shop import TOPICS


def move(drill):
    site = drill.shop.live
    old, site.bucket = site.bucket, site.bucket.with_name(f"bucket-{drill.shop.till.day}")
    _copy_objects(old, site.bucket)
    drill.carry_on()
    drill.operator.run(
        *drill.manual.command(TIERING, "tier enable --moved", {"NEW-URL": site.bucket.as_uri()})
    )
    _copy_objects(old, site.bucket)
    drill.operator.run(*drill.manual.command(TIERING, "tier verify"))
    shutil.rmtree(old)


def lose_the_bucket(drill):
    site = drill.shop.live
    drill.carry_on()
    drill.operator.await_uploads(list(TOPICS))
    shutil.rmtree(site.bucket)
    site.bucket = site.bucket.with_name(f"bucket-{drill.shop.till.day}")
    site.bucket.mkdir()
    _start_over(drill, "tier", "enable", site.bucket.as_uri())


def lose_an_object(drill):
    """The disks still have the records of `invoices`."""
    drill.carry_on()
    drill.operator.await_uploads(["invoices"])
    max(drill.shop.live.bucket.glob("*/invoices-*/*/*.log"), key=lambda each: each.stat().st_mtime).unlink()
    _start_over(drill, "backup", "create")


def _start_over(drill, *words):
    drill.operator.perform(*words)


def _copy_objects(source, destination):
    shutil.copytree(source, destination, dirs_exist_ok=True)
