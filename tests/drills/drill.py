"""Opens a shop, takes it through the steps of a walk, and asks the oracle after each."""

import random
import time
import traceback
from collections import defaultdict

from streamkeep_local.certificates import LOOPBACK, Authority
from tests.bench.peers.release import unpack_release
from tests.drills import oracle
from tests.drills.manual import BACKUP, TIERING
from tests.drills.mistakes import MIDWAY
from tests.drills.operating import Operator
from tests.drills.procedures import PROCEDURES
from tests.drills.programs import PATIENCE_S, DrillError, now_ms
from tests.drills.shop import ACCESS, DEFAULT, TOPICS, Shop
from tests.drills.sites import tls_files
from tests.drills.viewer import Viewer
from tests.drills.walks import FIRST

CONFIGURATION = ("setting", "partitions", "acl")


class Drill:
    """`failures` has the step and the text of each difference. The walk goes on only after one in the
    configuration, which the operator can set again."""

    def __init__(self, walk, home, manual, brokers=None):
        self.walk, self.manual = walk, manual
        self.rng = random.Random(walk.seed)
        self.failures = []
        self.mistakes = ()
        self._step = "opening"
        self._began_s = time.perf_counter()
        drawn = self.rng.choice((1, 1, 1, 2))  # Several procedures add a broker.
        flags = {"default-tier": "on"} if "`default_tier`" in manual.page(BACKUP) else {}
        self.shop = Shop(home, self.rng, brokers or drawn, flags)
        self.ledger = self.shop.ledger
        self.operator = Operator(self.shop, manual, self.rng, self.log)
        self._viewer = Viewer(self.shop, self.log)

    def run(self):
        try:
            self._open()
            self._check()
            for number, step in enumerate(self.walk.steps, 1):
                self._step, self.mistakes = f"step {number}, {step}", step.mistakes
                self.log(f"=== {self._step}")
                self.operator.answers = []
                self.operator.is_interrupted = "interrupted" in step.mistakes
                PROCEDURES[step.procedure].run(self)
                self._check()
        except Exception as error:  # The other walks go on.
            text = str(error) if isinstance(error, DrillError) else traceback.format_exc()
            self.log("=== failed", text)
            self.failures.append((self._step, text))
        finally:
            self.shop.programs.kill_all()

    def log(self, line, more=""):
        with open(self.shop.home / "transcript", "a") as file:
            print(f"{time.perf_counter() - self._began_s:6.1f} {line}", file=file)
            file.writelines(f"         {each}\n" for each in more.splitlines())

    def found_cluster(self, site):
        """Start an empty cluster with a bucket."""
        site.bucket = site.folder / "bucket"
        site.bucket.mkdir(parents=True)
        site.start()
        words = self.manual.command(TIERING, "tier enable", {"s3://archive/prod": site.bucket.as_uri()})
        self.operator.run(*words, site=site)

    def trade(self):
        self.shop.till.trade(self.shop.live)

    def leave_work(self):
        """A day that a safeguard finds unfinished: some of its jobs are done, and a transaction is open."""
        self.trade()
        worker = self.shop.start_application("shipping", once=True, SHIP_EVERY_OTHER="yes")
        if worker.wait(PATIENCE_S) != 0:
            raise DrillError(f"shipping stops: {worker.err[-1_000:]}")
        self.shop.till.abandon_a_transaction(self.shop.live)

    def mark(self):
        return self.ledger.mark(self.shop.handled("stored"), self.shop.handled("begun"))

    def roll_back(self, mark, topic=None):
        self.ledger.roll_back(mark, self.shop.handled("begun"), topic)

    def carry_on(self):
        """Life between a safeguard and the accident: mistakes, a new schema, and a day that is worked off."""
        for name in self.mistakes:
            if name in MIDWAY:
                MIDWAY[name](self)
        self.shop.start_registry().wait_until_ready()
        self.shop.till.evolve(use=False)
        self.trade()
        self.operator.catch_up()
        self._follow_cursors()
        self.leave_clients()

    def leave_clients(self):
        """The clients should be stopped here. By mistake, they run."""
        if "running" in self.mistakes:
            self.shop.run_clients()

    def require(self, differences):
        """End the walk if there are differences."""
        if differences := list(differences):
            raise DrillError(self._with_status(differences))

    def compare_configuration(self, found, told=()):
        """End the walk if a configuration differs from the ledger's."""
        self.require(oracle.facts(self.ledger, found, told, CONFIGURATION))

    def expect(self, is_done, complaint):
        """End the walk if a command has succeeded without doing its work."""
        self.require([] if is_done else [complaint])

    def _open(self):
        shop, operator = self.shop, self.operator
        authority = Authority(shop.home / "tls")
        for name in ("coordinator", "broker", "admin", "shop", "registry"):
            authority.issue(name, names=LOOPBACK)
        files = [f"--{key.replace('_', '-')}={path}" for key, path in tls_files(shop.home, "admin").items()]
        for site in (shop.live, shop.standby, shop.spare):
            operator.ask("context", "add", site.name, site.bootstrap, *files)
        if self.walk.steps[0].procedure == FIRST:
            shop.live.variables = unpack_release(shop.home)
        for site in (shop.live, shop.standby):
            self.found_cluster(site)
        if operator.help("cluster", "defaults") and not shop.live.variables:
            operator.run("cluster", "defaults", "--set", DEFAULT)
        with shop.live.connect() as admin:
            for name, settings in TOPICS.items():
                admin.create_topic(name, partitions=1 if name == "receipts" else 2, settings=settings)
        for rule in ACCESS:
            operator.run("acl", "add", *rule.split())
        self.ledger.facts |= shop.configuration()
        shop.start_registry().wait_until_ready()
        shop.till.register_all()
        self.trade()

    def _check(self):
        """Look before the operator repairs anything, and again when the applications have caught up."""
        shop, operator = self.shop, self.operator
        operator.await_health()
        found = shop.configuration()
        if differences := list(oracle.facts(self.ledger, found, operator.told, CONFIGURATION)):
            self.failures.append((self._step, self._with_status(differences)))
        # A topic that was tiered on a backup's advice stays tiered.
        self.ledger.facts |= {fact: "on" for fact in found if fact[2:] == ("tier",) and found[fact] == "on"}
        self.require(self._differences_in_records())
        self._configure(found, with_retention=False)
        self._compare_schemas()
        shop.till.evolve(use=True)
        self.trade()
        operator.catch_up()
        self.require([*self._differences_in_records(), *self._differences_in_results()])
        self._follow_cursors()
        shop.stop_registry()  # One that has run through the procedure answers from its memory.
        self._compare_schemas()
        self._apply_retention()
        self.ledger.close_case()
        self.ledger.facts = shop.configuration() | self.ledger.facts
        operator.protect()
        self.require(oracle.records(self.ledger, shop.records(shop.standby), now_ms(), is_mirror=True))
        self.log("=== checked")

    def _follow_cursors(self):
        if self.operator.help("gateway", "proto"):
            self.require(self._viewer.look())

    def _compare_schemas(self):
        self.shop.start_registry().wait_until_ready()
        self.require(oracle.facts(self.ledger, self.shop.schemas(), (), ("schema",)))

    def _apply_retention(self):
        """The command that a restore has printed must bring back the settings that it suspended."""
        suspended = [each for each in self.operator.told if "apply-retention" in each]
        if self.operator.follow("\n".join(suspended)):
            self.compare_configuration(self.shop.configuration())
        self._configure(self.shop.configuration(), with_retention=True)

    def _differences_in_records(self):
        found = self.shop.records(self.shop.live)
        self.ledger.decide(found)
        return [*oracle.records(self.ledger, found, now_ms()), *oracle.transactions(self.ledger)]

    def _differences_in_results(self):
        results = self.shop.results()
        yield from oracle.counts(self.ledger, results)
        yield from oracle.statements(self.ledger, results)
        yield from oracle.contents(self.ledger, results)
        yield from oracle.effects(self.ledger, results, self.shop.till.day)

    def _configure(self, found, *, with_retention):
        """Set the ledger's configuration again. Restored records stay until retention returns."""
        settings = defaultdict(dict)
        with self.shop.live.connect() as admin:
            for fact, value in self.ledger.facts.items():
                if fact[0] not in ("setting", "partitions") or found.get(fact) in (value, None):
                    continue
                if fact[0] == "partitions":
                    admin.add_partitions(fact[1], value)
                elif with_retention or not fact[2].startswith("retention_"):
                    settings[fact[1]][fact[2]] = value
            for topic, values in settings.items():
                self.log(f"setting {values} in {topic}")
                admin.alter_topic_settings(topic, set=values)
            wanted, granted = (
                {fact[1] for fact in each if fact[0] == "acl"} for each in (self.ledger.facts, found)
            )
            if wanted - granted:
                admin.add_acls(wanted - granted)
            if granted - wanted:
                admin.remove_acls(granted - wanted)

    def _with_status(self, differences):
        answer = self.operator.ask("cluster", "health")
        status = "green" if answer.code == 0 else f"not healthy, and its advice has not helped: {answer.text}"
        return "\n".join([*differences, f"(the cluster is {status})"])
