"""The upgrade guide under traffic, with the changelog's steps that concern the shop.

In a walk's first step, every server, program and command begins as the last release. Otherwise this is a
rolling restart.
"""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import product

from tests.trials.drills import oracle
from tests.trials.drills.ledger import Ledger
from tests.trials.drills.manual import BACKUP, UPGRADING
from tests.trials.drills.programs import PATIENCE_S, now_ms, wait_for

CELERY = ("mailer", "mailing")
"""Workers come before callers."""
TASKS = ("confirming", "reminding")
NEVER = "1000000"


def upgrade(drill):
    shop = drill.shop
    drill.carry_on()
    shop.stop_clients()
    first_day = shop.till.day
    for name in (*shop.applications, *CELERY):
        shop.clients[name] = shop.start_application(name, once=False, BILL_BEFORE_DAY=NEVER)
    _await_tasks(drill, first_day)
    before = Ledger()
    before.entries = drill.mark().entries
    backup = _back_up(drill)
    with _trading(drill):
        shop.programs.upgraded += ("cluster-",)
        for site in (shop.live, shop.standby):
            _upgrade_servers(drill, site)
        steps = [partial(_raise_the_level, drill, site) for site in (shop.live, shop.standby)]
        steps += [partial(_upgrade_programs, drill, each) for each in shop.applications]
        steps += [partial(_upgrade_programs, drill, *CELERY), partial(_upgrade_services, drill)]
        for step in drill.rng.sample(steps, len(steps)):
            step()
            _await_a_day(drill)
        shop.programs.release = {}
        _back_up(drill)
    _await_tasks(drill, first_day)
    drill.require(drill.reports.look())  # Health fails for ticks that no worker enqueues.
    answer = drill.operator.ask("cluster", "health")
    drill.note([f"`cluster health` fails: {answer.json}"] if answer.code else [])
    shop.stop_clients()
    drill.note(_repetitions(drill, first_day))
    _restore_beside(drill, backup, before)
    drill.operator.run("topic", "delete", "celery.*")
    drill.operator.run("group", "delete", "mailing")
    drill.operator.answers = []  # What was said of the restored copy excuses nothing.


def _upgrade_servers(drill, site):
    for server in site.servers:
        drill.log(f"upgrading {site.name}-{server}")
        drill.shop.programs.upgraded += (f"{site.name}-{server}",)
        site.stop(server)
        site.start(server)
        if server not in site.brokers:
            drill.operator.run(*drill.manual.command("CHANGELOG.md", "cluster defaults tier=on"), site=site)
        _await_health(drill, site)
        _await_a_day(drill)
        if server == site.brokers[0] and site is drill.shop.live:
            _back_up(drill)


def _await_health(drill, site):
    """The guide's steps must be enough, so the operator follows no advice."""
    words = drill.manual.command(UPGRADING, "cluster health --wait 1h", {"1h": PATIENCE_S})
    answer = drill.operator.ask(*words, site=site)
    drill.note([f"the {site.name} does not become healthy: {answer.text}"] if answer.code else [])


def _raise_the_level(drill, site):
    drill.operator.run(*drill.manual.command(UPGRADING, "cluster upgrade"), site=site)
    with site.connect() as admin:
        features = admin.describe_features()
    drill.expect(features.level == features.supported_level, f"the feature level is still {features.level}")
    if site is drill.shop.live:
        _back_up(drill)


def _upgrade_programs(drill, *names):
    shop = drill.shop
    for name in names:
        drill.log(f"upgrading {name}")
        _expect_clients(drill)
        shop.programs.upgraded += (name,)
        shop.clients[name].stop()
        shop.clients[name] = shop.start_application(name, once=False, BILL_BEFORE_DAY=NEVER)


def _upgrade_services(drill):
    drill.log("upgrading the registry, the link and the backups")
    drill.shop.programs.upgraded += ("registry", "link", "mirror-", "backup-")
    drill.shop.stop_registry()
    drill.shop.start_registry().wait_until_ready()
    drill.operator.stop_link()
    drill.operator.protect()


@contextmanager
def _trading(drill):
    is_over = threading.Event()

    def trade():
        while not is_over.wait(2):
            drill.trade()

    with ThreadPoolExecutor(1) as pool:
        trading = pool.submit(trade)
        try:
            yield
        finally:
            is_over.set()
            trading.result()


def _await_a_day(drill):
    """Another day begins, and no application has stopped."""
    day = drill.shop.till.day
    wait_for(lambda: drill.shop.till.day > day, "the producers")
    _expect_clients(drill)


def _expect_clients(drill):
    shop = drill.shop
    for name in (*shop.applications, *CELERY):
        drill.expect(name in shop.clients, "a refused command has made the operator stop the clients")
        drill.expect(shop.clients[name].is_running, f"{name} has stopped: {shop.clients[name].err[-1_500:]}")


def _orders(drill, first_day):
    return [each.id for each in drill.ledger.of("orders") if each.day >= first_day]


def _await_tasks(drill, first_day):
    wanted = set(product(TASKS, _orders(drill, first_day)))
    wait_for(lambda: _expect_clients(drill) or wanted <= drill.shop.handled("begun").keys(), "Celery's tasks")


def _repetitions(drill, first_day):
    """The oracle allows a repetition whose first handling was not stored. An upgrade must cause none."""
    begun = drill.shop.handled("begun")
    for name, order in product(("shipping", *TASKS), _orders(drill, first_day)):
        if begun[name, order] > 1:
            yield f"{name} has handled order {order} again"


def _back_up(drill):
    """The last release refuses to back up Celery's topics, which it does not upload."""
    options = ["--exclude", "celery.*"] if drill.shop.programs.is_released("backup-create") else []
    return drill.operator.run(*drill.manual.command(BACKUP, "backup create"), *options).json["name"]


def _restore_beside(drill, backup, ledger):
    shop, spare = drill.shop, drill.shop.spare
    spare.start()
    values = {"file://$PWD/vault": shop.live.bucket.as_uri()}
    words = drill.manual.command(BACKUP, "backup restore file://$PWD/vault", values)
    drill.operator.run(*words, "--name", backup, site=spare)
    drill.require(oracle.records(ledger, shop.records(spare), now_ms()))
    spare.lose()
