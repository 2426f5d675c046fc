"""The shop: two clusters, its registry and its applications, and what can be read from them."""

import json
import signal
import sqlite3
from collections import Counter
from contextlib import closing, suppress

from streamkeep import Quota, StreamkeepError
from streamkeep.backup.defaults import chosen_defaults
from streamkeep.blocking import Consumer
from streamkeep.errors import UnsupportedFeatureError
from streamkeep_common.settings.topic import LOCAL_SETTINGS
from tests.support.ports import reserve_address
from tests.trials.drills.ledger import Ledger
from tests.trials.drills.oracle import Record, Results
from tests.trials.drills.programs import PATIENCE_S, STREAMCTL, DrillError, Programs
from tests.trials.drills.registry import Registry
from tests.trials.drills.sites import Site, tls_files
from tests.trials.drills.till import RECEIPT_RETENTION_MS, Till

TIERED = {"tier": "on", "tier_upload_ms": "1s", "local_retention_ms": "1ms", "retention_ms": "-1"}
TOPICS = {
    "orders": TIERED,
    "invoices": TIERED | {"local_retention_ms": "1h"},
    "visits": TIERED,
    "customers": {
        "tier": "on",
        "tier_upload_ms": "1s",
        "cleanup_policy": "compact",
        "max_compaction_lag_ms": "1s",
    },
    "receipts": TIERED | {"retention_ms": RECEIPT_RETENTION_MS, "segment_bytes": "4KiB"},
}
"""`visits` and `receipts` have no groups."""
DEFAULT = "max_batch_bytes=4MiB"
"""Only the first cluster has this default, and its topics must keep the value wherever they go."""
ACCESS = (
    "User:registry --role registry",
    "User:shop --role connect",
    "User:shop --role writer --transactional-id till " + " ".join(f"--topic {each}" for each in TOPICS),
    "User:shop --role reader --topic orders --topic invoices --topic customers --group billing",
    "User:shop --operation read --group archiving",
    "User:shop --role worker --topic shipping.dead --group shipping",
    "User:shop --operation create,write --topic counts --topic statements",
    "User:shop --operation all --group tally",
    "User:shop --operation all --prefix --topic tally. --transactional-id tally-",
    "User:shop --role worker --prefix --topic celery. --group celery.",
    "User:shop --operation read --group mailing",
    "User:viewer --operation read --topic orders --topic invoices --topic visits",
    "User:clerk --operation read --topic visits",
    "User:auditor --operation read --topic invoices --host 127.0.0.1",
    "User:auditor --operation read --topic customers --deny",
)
QUOTAS = (Quota("User:shop", produce_bytes_per_s=10**8), Quota("User:*", "backfill", fetch_bytes_per_s=10**6))
APPLICATIONS = {
    "tally": (STREAMCTL, ["streams", "run", "tests.trials.drills.tally:app"], ["--until", "end"]),
    "sink": (STREAMCTL, ["connect", "run", "sink.toml"], ["--once"]),
    "shipping": ("tests.trials.drills.workers:ship", [], ["--once"]),
    "billing": ("tests.trials.drills.workers:bill", [], ["--once"]),
    "archiving": ("tests.trials.drills.archive:archive", [], ["--once"]),
    "mailer": ("tests.trials.drills.mailing:work", [], []),
    "mailing": ("tests.trials.drills.mailing:call", [], []),
}
"""Each one's entry and arguments, and those that make it exit when it has caught up."""
SINK = """name = "rows"
connector = "sql"
topics = ["orders"]

[config]
schema_registry = "{registry}"
url = "sqlite:///rows.db"
table = "orders"
mode = "insert"
ignore_unknown_fields = true
"""


class Shop:
    """`live` is the cluster that the clients use, and `standby` the other end of the link."""

    def __init__(self, home, rng, setup):
        self.home = home
        self.programs = Programs(home)
        self.live = Site("east", home, self.programs, setup.brokers, {})
        self.standby = Site(
            "west", home, self.programs, setup.standby_brokers, {"default-min-insync-replicas": 1}
        )
        self.spare = Site("spare", home, self.programs, setup.brokers, {})
        self.ledger = Ledger()
        self._registry_address = reserve_address()
        self._registry_url = f"http://{self._registry_address}"
        self.till = Till(home, self.ledger, Registry(self._registry_url), rng)
        self.applications = ["tally", "sink", "shipping", "billing"]
        """The share consumer is added when the feature level allows it. Celery runs only in an upgrade."""
        self.clients = {}
        """The applications that run until they are stopped, if any."""
        self._registry = None
        (home / "effects").touch()
        (home / "sink.toml").write_text(SINK.format(registry=self._registry_url))
        with closing(sqlite3.connect(home / "rows.db")) as database:
            database.execute("create table orders (id integer, customer integer, day integer)")

    def variables(self, user, site=None):
        site = site or self.live
        return {
            **{f"STREAMKEEP_{key.upper()}": path for key, path in tls_files(self.home, user).items()},
            "STREAMKEEP_BOOTSTRAP": site.bootstrap,
            "KAFKA_BOOTSTRAP": site.kafka_bootstrap,
            "REGISTRY": self._registry_url,
        }

    def start_registry(self):
        if not (self._registry and self._registry.is_running):
            words = ["registry", "run", "--listen", self._registry_address]
            self._registry = self.programs.start("registry", STREAMCTL, words, self.variables("registry"))
        return self._registry

    def stop_registry(self):
        if self._registry:
            self._registry.stop()

    def use_another_registry(self, site):
        """Somebody registers a schema in an empty cluster, which gives it one of the shop's ids."""
        address = site.address["registry"]
        words = ["registry", "run", "--listen", address]
        program = self.programs.start("second-registry", STREAMCTL, words, self.variables("admin", site))
        program.wait_until_ready()
        Registry(f"http://{address}").register("refunds-value", '"string"')
        program.stop()

    def start_application(self, name, *, once, site=None, **variables):
        entry, words, to_the_end = APPLICATIONS[name]
        variables = {"EFFECTS": "effects", "BILL_BEFORE_DAY": str(self.till.day), **variables}
        return self.programs.start(
            name, entry, words + to_the_end * once, self.variables("shop", site) | variables
        )

    def run_clients(self):
        """Start the applications that do not run, as a service manager would."""
        self.start_registry()
        for name in self.applications:
            if name not in self.clients or not self.clients[name].is_running:
                self.clients[name] = self.start_application(name, once=False)

    def stop_clients(self, number=signal.SIGTERM):
        while self.clients:
            self.clients.popitem()[1].stop(number)

    def handled(self, event):
        """Count the orders whose handling was "begun" or "stored", by (APPLICATION, ID)."""
        lines = (each.split() for each in (self.home / "effects").read_text().splitlines())
        return Counter((name, int(order_id)) for kind, name, order_id in lines if kind == event)

    def read(self, site, topics):
        """Return the committed records of those of the topics that exist."""
        try:
            with site.connect() as admin:
                counts = {each.name: each.partitions for each in admin.list_topics()}
            partitions = [(name, number) for name in topics for number in range(counts.get(name, 0))]
            # Retention may delete a receipt while it is read.
            options = {"reset": "earliest", "idle_timeout_ms": PATIENCE_S * 1_000}
            with site.connect(Consumer, **options) as consumer:
                consumer.assign(partitions, start="earliest")
                return list(consumer.records(until=consumer.end_offsets(partitions))) if partitions else []
        except (StreamkeepError, TimeoutError) as error:
            raise DrillError(f"the {site.name} cannot be read: {error}") from None

    def records(self, site, topics=tuple(TOPICS)):
        return [
            Record(
                _entry_id(each),
                each.topic,
                (each.partition, each.offset),
                each.key,
                each.value,
                each.timestamp_ms,
                list(each.headers),
            )
            for each in self.read(site, topics)
        ]

    def results(self):
        tables = {"counts": {}, "statements": {}}
        for each in self.read(self.live, tables):
            tables[each.topic][each.key] = each.value and json.loads(each.value)
        with closing(sqlite3.connect(self.home / "rows.db")) as database:
            rows = database.execute("select id, customer, day from orders").fetchall()
        return Results(
            {key.decode(): value for key, value in tables["counts"].items() if value},
            {row["invoice"]: row["name"] for row in tables["statements"].values() if row},
            rows,
            self.records(self.live, ["shipping.dead"]),
            self.handled("begun"),
            self.handled("stored"),
        )

    def configuration(self, site=None):
        """Return the ledger's facts about a cluster's topics, ACLs and quotas, by default the live one's."""
        with (site or self.live).connect() as admin:
            facts = {("acl", each): "granted" for each in admin.list_acls()}
            facts |= {("quota", each): "set" for each in admin.list_quotas()}
            topics = [each for each in admin.list_topics() if _belongs_to_the_shop(each.name)]
            settings = admin.describe_settings_of_topics(each.name for each in topics).values_or_raise()
        for topic in topics:
            facts["partitions", topic.name] = topic.partitions
            values = {name: each.value for name, each in settings[topic.name].items()}
            facts["replicas", topic.name] = topic.replication_factor
            facts["min_insync_replicas", topic.name] = min(
                int(values.pop("min_insync_replicas")), topic.replication_factor
            )
            facts |= {("setting", topic.name, name): value for name, value in values.items()}
        return facts

    def cluster_wide(self):
        """Return the defaults and the users' verifiers that a backup of the live cluster carries."""
        with self.live.connect() as admin:
            chosen = chosen_defaults(admin.describe_topic_settings())
            facts = {("default", name): value for name, value in chosen.items() if name not in LOCAL_SETTINGS}
            with suppress(UnsupportedFeatureError):
                facts |= {("user", it.name): it.SerializeToString() for it in admin.export_users().users}
        return facts

    def identities(self):
        """Return what changes when a topic of either cluster is created, deleted, frozen or promoted."""
        facts = {}
        for site in (self.live, self.standby):
            with site.connect() as admin:
                for each in admin.describe_topics([each.name for each in admin.list_topics()]):
                    if _belongs_to_the_shop(each.name):
                        facts[site.name, each.name, "id"] = each.topic_id.hex()
                        facts[site.name, each.name, "state"] = each.mirror.state
                        facts[site.name, each.name, "promotions"] = each.mirror.generation
        return facts

    def discards(self):
        """Return the fact that says how many of the queue's dead letters were handled."""
        with self.live.connect() as admin:
            return {("discarded", "shipping.dead"): admin.describe_queue("shipping").redrive_offset}

    def schemas(self):
        return Registry(self._registry_url).facts(self.ledger.facts)


def _entry_id(record):
    return int(dict(record.headers).get("entry", 0))


def _belongs_to_the_shop(topic):
    is_the_clusters = topic.startswith(("__consumer_offsets", "__transaction_state", "__mirror."))
    return not is_the_clusters and not topic.endswith(".diverged")
