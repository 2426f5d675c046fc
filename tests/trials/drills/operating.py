"""The shop's operator, who types commands, remembers what they report, and follows their advice."""

import json
import re
import signal
import time
from dataclasses import dataclass
from functools import partial

from streamkeep import StreamkeepError
from tests.trials.drills.ledger import DURABILITY
from tests.trials.drills.manual import DISASTER, advice_in
from tests.trials.drills.programs import PATIENCE_S, STREAMCTL, DrillError, wait_for
from tests.trials.drills.sites import number_of
from tests.trials.drills.viewer import PASSWORD

ATTEMPTS = 5
UNAVAILABLE, UNHEALTHY = 4, 10
LINK = 'name = "dr"\nsource = "east"\ndestination = "west"\nacls = true\n'
COPY_AGAIN = ("source-gone", "conflict", "records-missing", "records-differ")
"""The states and findings whose advice is to delete the destination's topic."""
RECREATED = "the source has a new topic of this name"
"""The one case of `source-growing` that has the same advice."""

_HELP = {}


@dataclass
class Answer:
    code: int
    json: object
    err: str

    @property
    def details(self):
        return self.json.get("details", []) if isinstance(self.json, dict) else []

    @property
    def statements(self):
        """Each message, warning and problem, with its subject. A notice excuses nothing."""
        found = [each for each in self.err.splitlines() if not each.startswith("notice:")]
        if isinstance(self.json, dict):
            messages = [each for field in ("warnings", "errors") for each in self.json.get(field, ())]
            found += [each for each in messages if isinstance(each, str)]  # Health's warnings are notices.
            problems = self.json.get("problems", [])
            for each in problems + [each for each in self.details if each["severity"] != "notice"]:
                found.append(each if isinstance(each, str) else " ".join(str(v) for v in each.values() if v))
        return found

    @property
    def text(self):
        return "\n".join(dict.fromkeys(self.statements))


class Operator:
    def __init__(self, shop, manual, rng, log, selection):
        self.shop, self.manual, self.rng, self.log = shop, manual, rng, log
        self.answers = []
        """Those of the current step."""
        self.is_interrupted = False
        self._link = None
        self.select(selection)

    @property
    def told(self):
        return [statement for answer in self.answers for statement in answer.statements]

    def reported_offsets(self, topic, partition, group=None):
        """Return the ranges of offsets that the step's commands have reported as lost or repeated.

        An interrupted command has only printed its plan.
        """
        line = rf"(?m)^ *gone: {re.escape(topic)}:{partition} offsets (\d+) to (\d+)$"
        printed = "\n".join(each.err for each in self.answers if each.json is None and group is None)
        return [range(int(first), int(last) + 1) for first, last in re.findall(line, printed)] + [
            range(each["start_offset"], each["end_offset"])
            for answer in self.answers
            for each in answer.details
            if (each["topic"], each["partition"], each["group"]) == (topic, partition, group)
            and each["start_offset"] is not None
        ]

    def ask(self, *words, site=None, meanwhile=None, interrupt=False):
        """Run a command once, whatever comes of it. `meanwhile` is called repeatedly while it runs."""
        words = [str(each) for each in words]
        site = site or self.shop.live
        variables = {"STREAMCTL_CONTEXT": site.name} if words[0] != "context" else {}
        program = self.shop.programs.start("-".join(words[:2]), STREAMCTL, [*words, "-o", "json"], variables)
        if interrupt and program.wait(self.rng.uniform(0.1, 1.5)) is None:
            program.stop(self.rng.choice((signal.SIGINT, signal.SIGKILL)))

        def has_ended():
            if meanwhile:
                meanwhile()
            return program.wait(0.2) is not None

        wait_for(has_ended, f"`streamctl {' '.join(words)}`", 0, 2 * PATIENCE_S)
        is_whole = program.out.rstrip().endswith(("}", "]"))
        answer = Answer(program.wait(), json.loads(program.out) if is_whole else None, program.err)
        self.log(f"{site.name}$ streamctl {' '.join(words)} -> {answer.code}", answer.text)
        if "Traceback" in answer.err and not interrupt:
            raise DrillError(f"`streamctl {' '.join(words)}` crashes: {answer.err[-1_000:]}")
        self.answers.append(answer)
        return answer

    def run(self, *words, site=None, meanwhile=None):
        """Run a command until it succeeds, and do what each refusal advises."""
        words, followed = self._confirmed(words), []
        for _ in range(ATTEMPTS):
            answer = self.ask(*words, site=site, meanwhile=meanwhile)
            if answer.code == 0:
                return answer
            try:
                if not self._remedy(answer.text, site, followed, words) and answer.code != UNAVAILABLE:
                    break
            except DrillError as error:
                raise DrillError(
                    f"`streamctl {' '.join(words)}` is refused: {answer.text}\nThen {error}"
                ) from None
        raise DrillError(f"`streamctl {' '.join(words)}` is refused, and no advice helps: {answer.text}")

    def perform(self, *words, site=None, meanwhile=None):
        """Run a procedure's main command, which the documents allow to be interrupted and repeated."""
        if self.is_interrupted:
            answer = self.ask(*self._confirmed(words), site=site, meanwhile=meanwhile, interrupt=True)
            if answer.code == 0:
                return answer
        return self.run(*words, site=site, meanwhile=meanwhile)

    def follow(self, message, site=None, followed=None, instead_of=()):
        """Run the first untried command that a message advises, and return whether there was one."""
        followed = [] if followed is None else followed
        for words in advice_in(message):
            if words not in followed and words != list(instead_of[: len(words)]):
                followed.append(words)
                self.run(*words, site=site)
                return True
        return False

    def _remedy(self, message, site, followed, words):
        """Correct a mistake, type an advised command, or do what the prose says, which may add to `words`."""
        site = site or self.shop.live
        if self.shop.clients:
            self.shop.stop_clients()
            return True
        if "--keep-ahead" in message and "--keep-ahead" not in words:  # The oracle checks what it admits.
            words.append("--keep-ahead")
            return True
        if self.follow(message, site, followed, words):
            return True
        if "run this again" in message and "again" not in followed:
            followed.append("again")
            return True
        if taken := re.search(
            r"never overwrites a topic, and the cluster has (.+?)(?: and \d+ more|\. |$)", message
        ):
            self.shop.stop_registry()
            self.run("topic", "delete", *taken[1].split(", "), site=site)
            return True
        if other := re.search(r"topic (\S+) .*listing only the other topics with --topic", message):
            topics = {fact[1] for fact in self.shop.configuration() if fact[0] == "partitions"} - {other[1]}
            words += [f"--topic={each}" for each in sorted(topics)]
            return True
        if re.search(r"[Ll]ower .*replication factor", message) and "replicas" not in followed:
            followed.append("replicas")
            self.replicate(lambda replicas: min(replicas, len(site.brokers) - 1))
            return True
        return False

    def help(self, noun, verb):
        """Return a command's help, which is empty if the checkout lacks the command."""
        name = f"{noun}-{verb}-help"
        if (key := (name, self.shop.programs.is_released(name))) not in _HELP:
            program = self.shop.programs.start(name, STREAMCTL, [noun, verb, "--help"])
            _HELP[key] = program.out if program.wait(PATIENCE_S) == 0 else ""
        return _HELP[key]

    def _confirmed(self, words):
        words = [str(each) for each in words]
        return [*words, "--yes"] if "--yes" not in words and "-y, --yes" in self.help(*words[:2]) else words

    def replicate(self, wanted):
        """Give each topic the replication factor that `wanted` makes of its present one."""
        with self.shop.live.connect() as admin:
            for each in admin.list_topics():
                if (replicas := wanted(each.replication_factor)) != each.replication_factor:
                    admin.set_replication_factor(each.name, replicas).outcomes.values_or_raise()
            wait_for(lambda: not admin.list_reassignments(), "the replicas to be copied", 0.3)
        self.shop.ledger.accept(self.shop.configuration(), DURABILITY)

    def set_quotas(self, site):
        """Give a cluster exactly the ledger's quotas. No link copies them."""
        wanted = {fact[1] for fact in self.shop.ledger.facts if fact[0] == "quota"}
        with site.connect() as admin:
            found = set(admin.list_quotas())
            for each in found - wanted:
                admin.remove_quota(each.principal, each.client_id)
            for each in wanted - found:
                admin.set_quota(each)

    def copy_users(self):
        with self.shop.live.connect() as live, self.shop.standby.connect() as standby:
            for each in set(live.list_users()).difference(standby.list_users()):
                standby.create_user(each, PASSWORD)

    def count_replicas(self):
        """Return the number of replicas on each broker, by its name."""
        with self.shop.live.connect() as admin:
            partitions = [each for topic in admin.describe_topics() for each in topic.partitions]
        return {
            broker: sum(number_of(broker) in each.replicas for each in partitions)
            for broker in self.shop.live.brokers
        }

    def await_health(self, site=None):
        """Wait until the cluster is healthy, and do what its problems advise."""
        followed = []
        for timeout_s in (5, 10, 15, PATIENCE_S):
            answer = self.ask("cluster", "health", "--wait", "--timeout", timeout_s, site=site)
            if answer.code == 0:
                return
            self.follow(answer.text, site, followed)
        raise DrillError(f"the cluster does not become healthy: {answer.text}")

    def catch_up(self):
        """Run the applications to the end of their input, and do what their errors advise."""
        self.shop.stop_clients()
        names, followed = list(self.shop.applications), []
        while names:
            started = {name: self.shop.start_application(name, once=True) for name in names}
            for name, program in started.items():
                if program.wait(PATIENCE_S) is None:
                    raise DrillError(f"{name} does not catch up: {program.err[-1_000:]}")
            names = [name for name, program in started.items() if program.wait()]
            for name in names:
                error = started[name].err[-1_500:]
                self.log(f"{name} -> {started[name].wait()}", error)
                if "until its session times out" in error and "waited" not in followed:
                    followed.append("waited")
                    self._await_empty_group(name)
                elif not self.follow(error, followed=followed):
                    raise DrillError(f"{name} stops, and no advice helps: {error}")

    def _await_empty_group(self, group):
        with self.shop.live.connect() as admin:
            wait_for(
                lambda: not admin.describe_groups([group]).values_or_raise()[group].members,
                f"the sessions of {group} to time out",
                1,
            )

    def mirror(self, beginning):
        """Return a command of the disaster runbook, changed as it prescribes if the west is live."""
        words = self.manual.command(DISASTER, beginning)
        if self.shop.live.name == "east":
            return words
        words = [{"east": "west", "west": "east"}.get(each, each) for each in words]
        if "dr.toml" not in words:
            return words
        return [each for each in words if each != "--reverse"] + ["--reverse"] * ("--reverse" not in words)

    def select(self, selection):
        """Write the link's file, which it reads when it starts again."""
        self.stop_link()
        self.selection = selection
        lines = [f"{name} = {json.dumps(getattr(selection, name))}" for name in ("topics", "exclude_topics")]
        (self.shop.home / "dr.toml").write_text(LINK + "\n".join(lines))

    def stop_link(self):
        if self._link:
            self._link.stop(signal.SIGINT)

    def protect(self):
        """Run the link until the standby has everything, by a status that is green."""
        began_s, followed, hopeless = time.perf_counter(), [], COPY_AGAIN
        with self.shop.standby.connect() as admin:
            while time.perf_counter() < began_s + PATIENCE_S:
                if not (self._link and self._link.is_running):
                    self._restart_link(followed)
                since_s = time.perf_counter()
                self._link.wait(0.3)
                if self._await_point(admin, since_s, hopeless) or self._link.is_running:
                    answer = self.ask(
                        "mirror", "status", "dr", "--max-lag", PATIENCE_S, site=self.shop.standby
                    )
                    if answer.code == 0 and (answer.json["lag_s"] or 0) < time.perf_counter() - began_s:
                        return
                    self._mend_link(answer, followed)
                    hopeless = ()  # The status shows a mended topic's old state for a while.
        raise DrillError(f"the link does not catch up: {answer.text or answer.json}")

    def _restart_link(self, followed):
        if self._link and self._link.wait() not in (0, 130):
            self.log(f"the link -> {self._link.wait()}", self._link.err[-1_500:])
            if not self.follow(self._link.err[-1_500:], self.shop.standby, followed):
                raise DrillError(f"the link stops, and no advice helps: {self._link.err[-1_500:]}")
        self._link = self.shop.programs.start("link", STREAMCTL, self.mirror("mirror run"))

    def _await_point(self, admin, since_s, hopeless):
        """Wait a few seconds for a restore point from after `since_s`, or for a `hopeless` state."""
        for _ in range(20):
            try:
                status = admin.describe_mirror("dr")
            except StreamkeepError:
                status = None
            if status and status.lag_s is not None and status.lag_s < time.perf_counter() - since_s:
                return True
            if status and any(each.state in hopeless for each in status.topics):
                return False
            self._link.wait(0.25)
        return False

    def _mend_link(self, answer, followed):
        topics = answer.json["topics"] if answer.json else []
        stale = {each["topic"] for each in topics if each["state"] in COPY_AGAIN}
        stale |= {each["topic"] for each in answer.details if each["code"] in COPY_AGAIN}
        stale |= {each["topic"] for each in answer.details if RECREATED in each["text"]}
        if rebuilt := {each["topic"] for each in answer.details if each["code"] == "source-rebuilt"}:
            with self.shop.live.connect() as admin:
                for topic in rebuilt:
                    admin.alter_topic_settings(topic, unset=["retention_bytes"])
        elif stale:
            self.run("topic", "delete", *sorted(stale), site=self.shop.standby)
        else:
            self.follow(answer.text, self.shop.standby, followed)

    def await_uploads(self, topics):
        """Wait until the bucket has every record of these topics, and return their partitions' states."""
        with self.shop.live.connect() as admin:
            return wait_for(partial(_uploaded, admin, topics), "the uploads", 0.3)


def _uploaded(admin, topics):
    partitions = admin.describe_tier(topics).partitions
    return all(each.uploaded_end_offset == each.high_watermark for each in partitions) and partitions
