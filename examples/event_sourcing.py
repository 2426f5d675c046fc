"""Event sourcing: an account decides which commands become events, and balances are derived from the events.

streamctl topic create commands --set retention_ms=-1
streamctl topic create movements --set retention_ms=-1
streamctl topic create command-answers
echo '{"account": "ann", "amount": 50}' | streamctl produce commands
streamctl streams run examples/event_sourcing.py --until end
streamctl consume balances --exit-at-end
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from uuid import uuid4

from msgspec import json

from streamkeep.blocking import Client, Consumer, Producer
from streamkeep.streams import App, Process


@dataclass
class Transfer:
    """A command. With `expected_version`, it applies only if the account has exactly that many movements."""

    account: str
    amount: int
    expected_version: int | None = None
    id: str = ""


@dataclass
class Movement:
    account: str
    amount: int
    version: int


@dataclass
class Answer:
    """`version` is that of the account afterwards, and `reason` explains a refusal."""

    command: Transfer
    accepted: bool
    version: int
    reason: str | None


@dataclass
class Account(Process[str, Transfer, Answer]):
    """There is one instance for each account. It refuses to be overdrawn."""

    balance: int = 0
    version: int = 0

    def on_record(self, transfer: Transfer) -> Iterator[Answer]:
        reason = None
        if transfer.expected_version not in (None, self.version):
            reason = f"the version is {self.version}, not {transfer.expected_version}"
        elif self.balance + transfer.amount < 0:
            reason = f"the balance is only {self.balance}"
        else:
            self.balance += transfer.amount
            self.version += 1
        yield Answer(transfer, reason is None, self.version, reason)


def movement_of(answer: Answer) -> Movement:
    return Movement(answer.command.account, answer.command.amount, answer.version)


app = App("accounts", errors="unreadable-commands")
commands = app.stream("commands", value=Transfer).key_by(lambda transfer: transfer.account)

# An answer and its event are written in one transaction.
answers = commands.process(Account)
answers.to("command-answers")
answers.filter(lambda answer: answer.accepted).map(movement_of).to("movements")

# The events are the record of truth, so their topic must never expire. Any number of projections like this
# one can be built from them.
movements = app.stream("movements", key=str, value=Movement)
balances = movements.fold(int, lambda balance, movement: balance + movement.amount)
balances.to("balances")


def submit(client: Client, transfer: Transfer) -> Answer:
    """Send a command, and wait for its answer. After a TimeoutError, it may still be applied."""
    transfer = replace(transfer, id=uuid4().hex)
    with Consumer(client, idle_timeout_ms=60_000) as consumer, Producer(client) as producer:
        consumer.assign(consumer.partitions_for("command-answers"), start="latest")
        producer.send_and_wait("commands", json.encode(transfer), key=transfer.account.encode())
        for record in consumer:
            answer = json.decode(record.value or b"", type=Answer)
            if answer.command.id == transfer.id:
                return answer
    raise TimeoutError(f"{transfer} has no answer yet; check that the application '{app.name}' is running")
