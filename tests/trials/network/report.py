"""Prints the trial's table, and says which promises a round has broken."""

from tests.trials.network.faults import FAULTS, others
from tests.trials.network.machines import host
from tests.trials.network.outages import OUTAGES
from tests.trials.network.rounds import MAX_FAULT_S
from tests.trials.network.servers import SET_ASIDE

TARGET_S = 10.0


def heading(clients):
    pauses = "".join(f"{client:>11}" for client in clients)
    return f"{'fault':<18}{'machine':<11}{pauses}{'pace':>6}{'repair':>8}{'return':>8}  verdict"


def row(outcome, clients):
    pauses = "".join(f"{_longest(outcome, client):>11}" for client in clients)
    verdicts = ", ".join(
        f"{number} {verdict} after {at_s:.1f} s" for (number, verdict), at_s in outcome.verdicts.items()
    )
    back = "cleared" if outcome.return_s is None else f"{outcome.return_s:.0f}" if verdicts else ""
    lines = [
        f"{outcome.fault:<18}{f'{outcome.victim} {outcome.role}':<11}{pauses}{outcome.pace:>6.0%}"
        f"{outcome.pause_after_s:>8.1f}{back:>8}  {verdicts or 'none'}",
        *(f"    health: {line}" for line in outcome.health),
    ]
    if late := paused(outcome, TARGET_S):
        lines.append(f"    over the target of {TARGET_S:.0f} s: {', '.join(late)}")
    return "\n".join(lines)


def findings(outcome):
    where = f"{outcome.fault} on machine {outcome.victim}"
    suspects = [outcome.victim, *others(outcome.victim)[: FAULTS[outcome.fault].is_one_link]]
    if not outcome.has_resumed:
        yield f"{where}: service did not resume within {MAX_FAULT_S:.0f} s"
    for number, verdict in outcome.verdicts:
        if number not in suspects:
            yield f"{where}: the healthy broker {number} was {verdict}"
        if verdict == SET_ASIDE and not any(host(number) in line for line in outcome.health):
            yield f"{where}: broker {number} was set aside, but health does not name its machine"


def paused(outcome, longer_than_s):
    return sorted(
        {f"{lane.client} {lane.activity}" for lane, s in outcome.pauses.items() if s > longer_than_s}
    )


def stopped(outcome):
    return paused(outcome, MAX_FAULT_S)


def outage_findings(outcome):
    name, outage = outcome.fault, OUTAGES[outcome.fault]
    if activities := stopped(outcome):
        yield f"{name}: stopped for over {MAX_FAULT_S:.0f} s: {', '.join(activities)}"
    for number, verdict in outcome.verdicts:
        if not (outage.has_victim and number == outcome.victim):
            yield f"{name}: the healthy broker {number} was {verdict}"
    if outage.health_says not in "\n".join(outcome.health):
        yield f"{name}: health does not say '{outage.health_says}'"


def _longest(outcome, client):
    longest_s = max(seconds for lane, seconds in outcome.pauses.items() if lane.client == client)
    return f"{longest_s:.1f}"
