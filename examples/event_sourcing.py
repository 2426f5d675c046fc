"""Event sourcing: an account decides which commands become events, and balances are derived from the events.

streamctl topic create commands
echo '{"account": "ann", "amount": 50}' | streamctl produce commands
streamctl streams run examples/event_sourcing.py --until end
streamctl consume balances --exit-at-end
"""

from collections.abc import Iterator
from dataclasses import dataclass

from streamkeep.streams import App, Process


@dataclass
class Transfer:
    account: str
    amount: int


@dataclass
class Account(Process[str, Transfer, Transfer]):
    """There is one instance for each account. It refuses to be overdrawn."""

    balance: int = 0

    def on_record(self, transfer: Transfer) -> Iterator[Transfer]:
        if self.balance + transfer.amount >= 0:
            self.balance += transfer.amount
            yield transfer


app = App("accounts")
commands = app.stream("commands", value=Transfer).key_by(lambda transfer: transfer.account)
commands.process(Account).to("movements")

# The events are the record of truth. Any number of projections like this one can be built from them.
movements = app.stream("movements", key=str, value=Transfer)
balances = movements.fold(int, lambda balance, movement: balance + movement.amount)
balances.to("balances")
