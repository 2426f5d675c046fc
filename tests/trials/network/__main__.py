"""Three machines on a real network, of which one at a time has a broken link or a sick disk.

The SDK, librdkafka and Java write, read, commit and run transactions throughout. Each fault hits a machine
whose coordinator is a standby, and then that of the active one. The table gives each client's longest pause
in seconds, the rate of writes at the end of the fault, the longest pause after the repair, the seconds until
the broker was back, and the verdict. Before the faults, `idle` measures what probes cost. After them,
`rollout` restarts every server while a broker is set aside.

The outages come last, and each lasts three minutes. No client may stop. If one does, the outage is repeated
with set-aside off, to show whether that is to blame.

Exit code 1 if a record is lost, service does not resume, a healthy broker is blamed, or the rollout hangs.
"""

import argparse
import sys
from functools import partial

from tests.support.kafka.java import KAFKA
from tests.trials.network import report
from tests.trials.network.faults import FAULTS, others
from tests.trials.network.kafka_servers import Kafka
from tests.trials.network.load import Load
from tests.trials.network.machines import PACKAGES, Machines
from tests.trials.network.outages import OUTAGES
from tests.trials.network.procedures import ROLLOUT_FAULTS, measure_idle_cost, roll_with_a_broker_aside
from tests.trials.network.rounds import Rounds
from tests.trials.network.running import run_isolated
from tests.trials.network.servers import Streamkeep

ROLES = ("standby", "active")
PARTS = ("idle", *FAULTS, "rollout", *OUTAGES)


def parse_arguments():
    def some_of(names):
        def parse(text):
            if unknown := set(text.split(",")) - set(names):
                raise argparse.ArgumentTypeError(f"{', '.join(unknown)}: choose from {', '.join(names)}")
            return text.split(",")

        return parse

    faults = "\n".join(f"  {name:<19}{fault.description}" for name, fault in (FAULTS | OUTAGES).items())
    parser = argparse.ArgumentParser(
        description=__doc__,
        epilog=f"faults and outages:\n{faults}",
        formatter_class=argparse.RawTextHelpFormatter,
    )
    parser.add_argument("--only", type=some_of(PARTS), default=PARTS, help="faults, outages, idle or rollout")
    parser.add_argument("--outage", type=float, default=180, help="the seconds that each outage lasts")
    parser.add_argument("--roles", type=some_of(ROLES), help="standby, active or both; Kafka gets the first")
    parser.add_argument("--clients", type=some_of(Streamkeep.CLIENTS), help="sdk, librdkafka, java")
    parser.add_argument("--peer", choices=["kafka"], help="run the faults against Kafka instead")
    parser.add_argument(
        "--keep", action="store_true", help="keep the logs even if the trial passes or is interrupted"
    )
    return parser.parse_args()


async def inflict_faults(arguments, cluster, load, rounds):
    findings = []
    names = [
        name for name in arguments.only if name in FAULTS and (FAULTS[name].suits_kafka or not arguments.peer)
    ]
    if names:
        print(report.heading(load.clients))
    for turn, name in enumerate(names):
        for role in arguments.roles or (ROLES[:1] if arguments.peer else ROLES):
            active = await cluster.active()
            outcome = await rounds.run(name, role, active if role == "active" else others(active)[turn % 2])
            print(report.row(outcome, load.clients))
            findings += () if arguments.peer else report.findings(outcome)
    return findings


async def inflict_outages(arguments, cluster, load, rounds):
    findings = []
    if names := [name for name in arguments.only if name in OUTAGES]:
        print(report.heading(load.clients))
    for name in names:
        outcome = await rounds.run_outage(name, arguments.outage)
        print(report.row(outcome, load.clients))
        findings += report.outage_findings(outcome)
        if report.stopped(outcome):
            await cluster.admin.alter_set_aside(enabled=False)
            outcome = await rounds.run_outage(name, arguments.outage)
            print(f"with set-aside off:\n{report.row(outcome, load.clients)}")
            await cluster.admin.alter_set_aside(enabled=True)
    return findings


async def run(arguments, machines):
    cluster = (Kafka if arguments.peer else Streamkeep)(machines)
    load = Load(machines, [each for each in cluster.CLIENTS if each in (arguments.clients or [each])])
    rounds = Rounds(machines, cluster, load)
    try:
        await cluster.start()
        await load.create_topics()
        if "idle" in arguments.only and not arguments.peer:
            await measure_idle_cost(cluster)
        await load.start()
        await rounds.recover()
        findings = await inflict_faults(arguments, cluster, load, rounds)
        for name in ROLLOUT_FAULTS if "rollout" in arguments.only and not arguments.peer else ():
            await roll_with_a_broker_aside(name, machines, cluster, load, rounds)
        findings += () if arguments.peer else await inflict_outages(arguments, cluster, load, rounds)
        records, losses = await load.verify()
    finally:
        await cluster.close()
    print(f"{records:,} acknowledged records: {len(losses) or 'no'} losses, repeats or reorderings")
    return [*findings, *losses]


def main():
    arguments = parse_arguments()
    KAFKA.fetch()
    return run_isolated(Machines, partial(run, arguments), packages=PACKAGES, keep=arguments.keep)


if __name__ == "__main__":
    sys.exit(main())
