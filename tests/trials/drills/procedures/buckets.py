"""The procedures of the guide to tiered storage."""

import shutil
from contextlib import suppress
from functools import partial

from tests.trials.drills.manual import BACKUP, TIERING
from tests.trials.drills.programs import DrillError, wait_for
from tests.trials.drills.shop import TIERED, TOPICS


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
    wait_for(partial(_is_readable, drill), "the brokers to look for the last objects again", 1)


def _is_readable(drill):
    try:
        drill.shop.records(drill.shop.live)
    except DrillError as error:
        if "is missing from the bucket" not in str(error):
            raise
        return False
    return True


def lose_the_bucket(drill):
    site, operator = drill.shop.live, drill.operator
    drill.carry_on()
    uploads = operator.await_uploads(list(TOPICS))
    site.bucket.rename(site.bucket.with_name(f"lost-{drill.shop.till.day}"))
    site.bucket = site.bucket.with_name(f"bucket-{drill.shop.till.day}")
    site.bucket.mkdir()
    lost = ["--lost"] if "--lost" in operator.help("tier", "enable") else []
    operator.perform("tier", "enable", site.bucket.as_uri(), *lost)
    _give_up_reported(drill, uploads)
    _prove_the_bucket(drill)


def lose_an_object(drill):
    """The disks usually still have the records of `invoices`, but not those of `orders`."""
    topic, operator = drill.rng.choice(("invoices", "orders")), drill.operator
    drill.carry_on()
    uploads = operator.await_uploads([topic])
    partition = drill.ledger.of(topic)[-1].position[0]
    objects = drill.shop.live.bucket.rglob(f"{topic}-*/{partition}/*.log")
    lost = max(objects, key=lambda each: each.stat().st_mtime)
    lost.unlink()
    if operator.help("tier", "repair"):
        operator.perform("tier", "repair")
    _give_up_reported(
        drill, [each for each in uploads if each.partition == partition], int(lost.name.partition("-")[0])
    )
    _prove_the_bucket(drill)


def _give_up_reported(drill, uploads, first_lost=0):
    """A loss must be reported, and is possible only where the disks do not keep what the bucket has lost."""
    for partition in uploads:
        is_kept = TOPICS[partition.topic].get("local_retention_ms") != TIERED["local_retention_ms"]
        end = partition.local_start_offset if is_kept else partition.uploaded_end_offset
        for offsets in drill.operator.reported_offsets(partition.topic, partition.partition):
            drill.ledger.give_up(
                partition.topic,
                partition.partition,
                range(max(offsets.start, first_lost), min(offsets.stop, end)),
            )


def _prove_the_bucket(drill):
    drill.operator.await_health()
    drill.operator.run(*drill.manual.command(BACKUP, "backup create"))
    drill.operator.run(*drill.manual.command(TIERING, "tier verify --deep"))


def _copy_objects(source, destination):
    """Brokers rename and delete files meanwhile."""
    for path in source.rglob("*"):
        copy = destination / path.relative_to(source)
        if path.is_file() and not copy.exists():
            copy.parent.mkdir(parents=True, exist_ok=True)
            with suppress(FileNotFoundError):
                shutil.copy2(path, copy)
