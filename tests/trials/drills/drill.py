"""Opens a shop, takes it through the steps of a walk, and asks the oracle after each."""

import random
import time
import traceback
from collections import defaultdict

from streamkeep_local.certificates import LOOPBACK, Authority
from tests.bench.peers.release import unpack_release
from tests.trials.drills import archive, oracle, routines, setups
from tests.trials.drills.ledger import CONFIGURATION, DURABILITY, REGISTRY
from tests.trials.drills.manual import TIERING
from tests.trials.drills.mistakes import MIDWAY
from tests.trials.drills.operating import Operator
from tests.trials.drills.procedures import PROCEDURES
from tests.trials.drills.programs import PATIENCE_S, DrillError, now_ms
from tests.trials.drills.refunds import Refunds
from tests.trials.drills.reports import Reports
from tests.trials.drills.shop import ACCESS, DEFAULT, QUOTAS, TOPICS, Shop
from tests.trials.drills.sites import broker_names, tls_files
from tests.trials.drills.till import RECEIPT_RETENTION_MS
from tests.trials.drills.viewer import Viewer
from tests.trials.drills.walks import FIRST


class Drill:
    """`failures` has the step and the text of each difference. The walk goes on only after a missing
    warning, or a difference that the operator can correct."""

    def __init__(self, walk, home, manual, brokers=None):
        self.walk, self.manual = walk, manual
        self.rng = random.Random(walk.seed)
        self.failures = []
        self.mistakes = ()
        self.has_hold = False
        """Whether no record may expire until the operator applies the retention again."""
        self._step = "opening"
        self._began_s = time.perf_counter()
        self.setup = setups.choose(walk.seed)
        if brokers:
            self.setup = self.setup._replace(brokers=brokers)
        self.shop = Shop(home, self.rng, self.setup)
        self.ledger = self.shop.ledger
        self.operator = Operator(self.shop, manual, self.rng, self.log, setups.SELECTIONS[self.setup.link])
        self._viewer = Viewer(self.shop, self.log)
        self._refunds = Refunds(self.shop)
        self.reports = Reports(self.shop)

    def run(self):
        try:
            self._open()
            self._check()
            self._discard_dead_letters()
            for number, step in enumerate(self.walk.steps, 1):
                self._step, self.mistakes = f"step {number}, {step}", step.mistakes
                self.log(f"=== {self._step}")
                self.operator.answers = []
                self.operator.is_interrupted = "interrupted" in step.mistakes
                PROCEDURES[step.procedure].run(self)
                self._check(with_apply=self.setup.topic_apply)
                if self.setup.mirror_drill:
                    routines.rehearse(self)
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

    def found_another_cluster(self, site):
        """Start a standby, or the replacement of a lost cluster."""
        site.brokers = broker_names(self.setup.standby_brokers)
        self.found_cluster(site)
        if self.setup.second_registry:
            self.shop.use_another_registry(site)

    def trade(self):
        self.shop.till.trade(self.shop.live)

    def leave_work(self):
        """A day that a safeguard finds unfinished: some of its jobs are done, and a transaction is open."""
        self.trade()
        for name, variable in (("shipping", "SHIP_EVERY_OTHER"), (archive.GROUP, "ARCHIVE_EVERY_OTHER")):
            if name in self.shop.applications:
                worker = self.shop.start_application(name, once=True, **{variable: "yes"})
                if worker.wait(PATIENCE_S) != 0:
                    raise DrillError(f"{name} stops: {worker.err[-1_000:]}")
        self.shop.till.abandon_a_transaction(self.shop.live)

    def mark(self):
        return self.ledger.mark(self.shop.handled("stored"), self.shop.handled("begun"))

    def roll_back(self, mark, topic=None):
        self.ledger.roll_back(mark, self.shop.handled("begun"), topic)

    def carry_on(self):
        """Life between a safeguard and the accident: mistakes, new schemas, and a day that is worked off."""
        for name in self.mistakes:
            if name in MIDWAY:
                MIDWAY[name](self)
        self.shop.start_registry().wait_until_ready()
        self.shop.till.evolve(use=False)
        self.shop.till.draft()
        retention_ms = RECEIPT_RETENTION_MS * (2 if self.setup.longer_retention else 1)
        self._keep_receipts(retention_ms)
        self.trade()
        today = [each for each in self.ledger.of("receipts") if each.day == self.shop.till.day]
        self.ledger.retain(today, retention_ms)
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

    def note(self, differences):
        """Fail the walk if there are differences, but go on."""
        if differences := list(differences):
            self.failures.append((self._step, self._with_status(differences)))

    def compare_configuration(self, found, told=()):
        """End the walk if a configuration differs from the ledger's."""
        self.require(oracle.facts(self.ledger, found, told, CONFIGURATION))

    def expect(self, is_done, complaint):
        """End the walk if a command has succeeded without doing its work."""
        self.require([] if is_done else [complaint])

    def _open(self):
        shop, operator = self.shop, self.operator
        self.log(f"=== {self.setup}")
        authority = Authority(shop.home / "tls")
        for name in ("coordinator", "broker", "admin", "shop", "registry"):
            authority.issue(name, names=LOOPBACK)
        files = [f"--{key.replace('_', '-')}={path}" for key, path in tls_files(shop.home, "admin").items()]
        for site in (shop.live, shop.standby, shop.spare):
            operator.ask("context", "add", site.name, site.bootstrap, *files)
        if self.walk.steps[0].procedure == FIRST:
            shop.programs.release = unpack_release(shop.home)
        self.found_cluster(shop.live)
        self.found_another_cluster(shop.standby)
        if operator.help("cluster", "defaults"):
            operator.run("cluster", "defaults", "--set", DEFAULT)
        with shop.live.connect() as admin:
            for name, settings in TOPICS.items():
                admin.create_topic(name, partitions=1 if name == "receipts" else 2, settings=settings)
            for quota in QUOTAS:
                admin.set_quota(quota)
        for rule in ACCESS:
            operator.run("acl", "add", *rule.split())
        self.ledger.facts |= shop.configuration()
        shop.start_registry().wait_until_ready()
        shop.till.register_all()
        self.trade()

    def _discard_dead_letters(self):
        with self.shop.live.connect() as admin:
            self.expect(admin.discard_dead_letters("shipping"), "the queue has no dead letter to discard")
        self.ledger.facts |= self.shop.discards()

    def _keep_receipts(self, retention_ms):
        fact = ("setting", "receipts", "retention_ms")
        if self.ledger.facts[fact] != str(retention_ms):
            self.operator.run("topic", "alter", "receipts", "--set", f"retention_ms={retention_ms}")
            self.ledger.facts[fact] = str(retention_ms)

    def _check(self, *, with_apply=False):
        """Look before the operator repairs anything, and again when the applications have caught up."""
        shop, operator = self.shop, self.operator
        operator.await_health()
        found = shop.configuration()
        self.note(oracle.facts(self.ledger, found, operator.told, CONFIGURATION))
        self.ledger.accept(found, DURABILITY)
        # A topic that was tiered on a backup's advice stays tiered.
        self.ledger.facts |= {fact: "on" for fact in found if fact[2:] == ("tier",) and found[fact] == "on"}
        self.require(self._differences_in_records())
        self._configure(found, with_retention=False)
        if with_apply:
            routines.apply_topics(self)
        self._compare_schemas()
        self._check_the_share_group()
        shop.till.evolve(use=True)
        self.trade()
        operator.catch_up()
        discards = shop.discards()
        self.note(oracle.facts(self.ledger, discards, operator.told, ("discarded",)))
        self.ledger.facts |= discards
        self.require([*self._differences_in_records(), *self._differences_in_results()])
        self._follow_cursors()
        shop.stop_registry()  # One that has run through the procedure answers from its memory.
        self._compare_schemas()
        self._apply_retention()
        self.has_hold = False
        self.require(self._refunds.look())
        self.require(self.reports.look())
        self.ledger.close_case()
        self.ledger.facts = shop.configuration() | self.ledger.facts
        self._check_the_standby()
        self.log("=== checked")

    def _check_the_share_group(self):
        """Its configs are set once, as soon as the cluster supports them, and no procedure may lose them."""
        shop = self.shop
        if archive.GROUP in shop.applications:
            answer = self.operator.ask("group", "describe", archive.GROUP)
            self.expect(answer.code == 0, f"the share group cannot be described: {answer.text}")
            found = {each["name"]: each["value"] for each in answer.json["configs"]}
            self.expect(found == archive.CONFIGS, f"the share group's configs are {found}")
            return
        with shop.live.connect() as admin:
            if admin.describe_features().level >= archive.FEATURE_LEVEL:
                archive.configure(shop.home, shop.live)
                shop.applications.append(archive.GROUP)

    def _check_the_standby(self):
        shop, operator = self.shop, self.operator
        operator.set_quotas(shop.standby)
        operator.protect()
        self.require(oracle.records(self.ledger, shop.records(shop.standby), now_ms(), is_mirror=True))
        if operator.selection.lacks:
            with shop.standby.connect() as admin:
                mirrors = [each.name for each in admin.list_topics() if each.link]
            self.require(oracle.left_out("mirror run", operator.selection.lacks, mirrors))

    def _follow_cursors(self):
        if self.operator.help("gateway", "proto"):
            self.require(self._viewer.look())

    def _compare_schemas(self):
        self.shop.start_registry().wait_until_ready()
        self.require(oracle.facts(self.ledger, self.shop.schemas(), (), REGISTRY))

    def _apply_retention(self):
        """The commands that a procedure has printed must end its hold, and bring back suspended settings."""
        advice, followed = "\n".join(each for each in self.operator.told if "apply-retention" in each), []
        while advice and "apply-retention" in str(self.operator.ask("cluster", "health").json):
            self.expect(self.operator.follow(advice, followed=followed), "no advice ends the hold")
        if followed:
            self.compare_configuration(self.shop.configuration())
        self._configure(self.shop.configuration(), with_retention=True)
        self._keep_receipts(RECEIPT_RETENTION_MS)
        self.ledger.retain(self.ledger.of("receipts"), RECEIPT_RETENTION_MS)

    def _differences_in_records(self):
        found = self.shop.records(self.shop.live)
        self.ledger.decide(found)
        if self.has_hold:
            self.ledger.held |= {each.id for each in found}
        return [*oracle.records(self.ledger, found, now_ms()), *oracle.transactions(self.ledger)]

    def _differences_in_results(self):
        results = self.shop.results()
        yield from oracle.counts(self.ledger, results)
        yield from oracle.statements(self.ledger, results)
        yield from oracle.contents(self.ledger, results)
        yield from oracle.effects(self.ledger, results, self.shop.till.day)
        if archive.GROUP in self.shop.applications:
            yield from oracle.archived(self.ledger, results)

    def _configure(self, found, *, with_retention):
        """Set the ledger's configuration again. Restored records stay until retention returns."""
        self._configure_topics(found, with_retention=with_retention)
        self.operator.set_quotas(self.shop.live)
        wanted, granted = ({fact[1] for fact in it if fact[0] == "acl"} for it in (self.ledger.facts, found))
        with self.shop.live.connect() as admin:
            if wanted - granted:
                admin.add_acls(wanted - granted)
            if granted - wanted:
                admin.remove_acls(granted - wanted)

    def _configure_topics(self, found, *, with_retention):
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

    def _with_status(self, differences):
        answer = self.operator.ask("cluster", "health")
        status = "green" if answer.code == 0 else f"not healthy, and its advice has not helped: {answer.text}"
        return "\n".join([*differences, f"(the cluster is {status})"])
