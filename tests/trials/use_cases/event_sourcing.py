"""Clients compete for two accounts. The events and a new projection must agree with their answers."""

import random
from concurrent.futures import ThreadPoolExecutor
from itertools import accumulate

from examples.event_sourcing import Transfer, submit
from streamkeep.blocking import Client
from streamkeep.streams import View

ACCOUNTS = ("bob", "eve")
CLIENTS, COMMANDS = 4, 20


def run(reader):
    reader.follow_section()
    with ThreadPoolExecutor(CLIENTS) as pool:
        answers = [each for some in pool.map(transfer, [reader] * CLIENTS, range(CLIENTS)) for each in some]
    accepted = sorted((each for each in answers if each.accepted), key=lambda answer: answer.version)
    assert 0 < len(accepted) < len(answers)
    assert all(each.command.expected_version in (None, each.version - 1) for each in accepted)
    print(f"  {len(answers)} commands are answered, and {len(accepted)} of them accepted")

    balances, turnover = {"ann": 30}, {"ann": 70}
    events = reader.values("movements")
    for account in ACCOUNTS:
        amounts = [each.command.amount for each in accepted if each.command.account == account]
        stored = [(each["version"], each["amount"]) for each in events if each["account"] == account]
        assert stored == list(enumerate(amounts, 1)) and min(accumulate(amounts)) >= 0, (stored, amounts)
        balances[account], turnover[account] = sum(amounts), sum(map(abs, amounts))

    (reader.home / "audit.py").write_text(reader.printed("turnover.py").replace("turnover", "audit"))
    reader.type("streamctl streams run audit.py --until end")
    with (
        View(reader.bootstrap, "balances", key=str, value=int) as own,
        View(reader.bootstrap, "audit", key=str, value=int) as new,
    ):
        reader.expect("the balances agree with the answers", lambda: dict(own), balances)
        reader.expect("a new projection agrees with the answers", lambda: dict(new), turnover)


def transfer(reader, number):
    chance, answers, version = random.Random(number), [], 0
    with Client(reader.bootstrap) as client:
        for step in range(COMMANDS):
            if (number, step) == (0, COMMANDS // 2):
                reader.kill_leader("movements")
            command = Transfer(ACCOUNTS[number % 2], chance.randint(-50, 50), chance.choice((None, version)))
            answers.append(submit(client, command))
            version = answers[-1].version
    return answers
