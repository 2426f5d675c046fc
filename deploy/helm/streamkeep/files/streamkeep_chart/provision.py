"""Makes the cluster match the values: its servers, users, ACLs, quotas, bucket and topics.

Every step can be repeated, and none deletes a topic. A failure stops no other addition, except where that
would grant more access than the values do, or access that is not recorded. Users that have left the values go
first. Other leftovers go only if all users, ACLs and quotas were applied, since one may be their replacement.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from streamkeep import Password, StreamkeepError
from streamkeep_chart.connection import connect
from streamkeep_chart.kubernetes import Namespace
from streamkeep_chart.ownership import Login
from streamkeep_chart.plan import ACL_RESOURCES, JobError, Plan, ReplacedError, User
from streamkeep_chart.pruning import Pruner
from streamkeep_common.errors import AuthenticationFailedError
from streamkeep_common.settings import COORDINATOR_SETTINGS
from streamkeep_proto.v1.coordinator_pb2 import DescribeClusterResponse

RETRY_S = 1
TIMEOUT = "--timeout=120"
ROLLOUT_TIMEOUT = "--timeout=600"
"""For commands that depend on pods which the same upgrade starts, restarts or stops."""


async def provision(
    plan: Plan, environment: Mapping[str, str], passwords: Path, namespace: Namespace | None = None
) -> None:
    """`passwords` has a file for each user, named as its secret, and `namespace` the record for pruning.

    Raises JobError with all failures, or ReplacedError.
    """
    cluster = await _wait_for_brokers(plan.brokers, environment)
    failures = [
        f"broker {each.broker_id} has replicas but no pod: set brokers.count to at least {each.broker_id}"
        for each in cluster.brokers
        if each.broker_id > plan.brokers and each.replicas
    ]
    pruner = Pruner(plan, environment, namespace)
    failures += await _provision_access(plan, environment, passwords, pruner)
    failures += await _run_all((*_bucket(plan), *_membership(plan, cluster)), environment, pruner)
    # Topics come last: they may need the bucket, and old coordinators restart only once new ones have joined.
    if plan.topics and not await _apply_topics(plan, environment):
        failures.append(
            "streamctl topic apply failed; its error is above. Where it asks for --yes, upgrade once with "
            "--set confirmTopicChanges=true"
        )
    failures += await quorum_faults(plan, environment)
    if failures:
        raise JobError("\n".join(["not everything was applied:", *failures]))
    print("Everything is applied.")


async def until_replaced(work: Awaitable[None], is_replaced: Callable[[], bool]) -> None:
    """Raise JobError if the values change during `work`.

    Helm leaves the job of a failed upgrade running. It could wait for a broker for weeks, and then undo what
    later upgrades have applied.
    """
    task = asyncio.ensure_future(work)
    while not (await asyncio.wait([task], timeout=RETRY_S))[0]:
        if is_replaced():
            task.cancel()
            raise JobError(str(ReplacedError()))
    await task


async def _run_all(
    commands: Iterable[list[str]], environment: Mapping[str, str], pruner: Pruner
) -> list[str]:
    failures = []
    for command in commands:
        pruner.check()
        if not await streamctl(command, environment):
            failures.append(f"streamctl {' '.join(command)} failed; its error is above")
    return failures


async def _provision_access(
    plan: Plan, environment: Mapping[str, str], passwords: Path, pruner: Pruner
) -> list[str]:
    """Make the users, ACLs and quotas match the values, and return the failures."""
    verbs, failures = await _compare_users(
        plan, environment, passwords, await pruner.users_with_own_password()
    )
    if unclaimed := await pruner.claim({Login(each.name) for each in verbs}):
        return failures + unclaimed
    failures += await pruner.remove_users()
    failures += await _apply_access(plan, verbs, environment, passwords, pruner)
    return failures + await pruner.finish(is_all_added=not failures)


async def _apply_access(
    plan: Plan, verbs: Mapping[User, str], environment: Mapping[str, str], passwords: Path, pruner: Pruner
) -> list[str]:
    """Add the users, ACLs and quotas, and return the failures.

    No user is created and nothing is allowed before all denials are in place, because a rule for `User:*`
    applies to a user as soon as it exists.
    """
    denials = await _run_all((_acl_command(it) for it in plan.acls if it.get("deny")), environment, pruner)
    failures = []
    for user, verb in verbs.items():
        pruner.check()
        command = ["user", verb, f"--new-password-file={passwords / user.secret}", TIMEOUT, "--", user.name]
        if verb == "create" and denials:
            failures.append(f"user {user.name}: it was not created, because an ACL that denies access failed")
        elif verb and not await streamctl(command, environment):
            failures.append(f"user {user.name}: `user {verb}` failed; its error is above")
    if obstacles := denials + await _namesakes(plan, environment):
        failures += [*obstacles, "so no ACL that allows access was added"]
    else:
        allows = (_acl_command(each) for each in plan.acls if not each.get("deny"))
        failures += await _run_all(allows, environment, pruner)
    return failures + await _run_all(_quotas(plan), environment, pruner)


async def _namesakes(plan: Plan, environment: Mapping[str, str]) -> list[str]:
    if not plan.components:
        return []
    async with connect(environment) as admin:
        names = plan.components.intersection(await admin.list_users())
    return [
        f"the user {name} would get the rights of the component. Run: {plan.streamctl} user delete {name}"
        for name in sorted(names)
    ]


async def quorum_faults(plan: Plan, environment: Mapping[str, str]) -> list[str]:
    """Return how the quorum differs from the values. An earlier attempt may have left a learner."""
    async with connect(environment) as admin:
        members = (await admin.describe_quorum()).members
    voters = {each.coordinator_id for each in members if each.voter}
    wanted = set(range(1, plan.coordinators + 1))
    return [
        *(f"coordinator {number} is not a voter yet: see its pod" for number in sorted(wanted - voters)),
        *(
            f"coordinator {number} is a voter but has no pod: raise coordinators.count"
            for number in sorted(voters - wanted)
        ),
    ]


async def wait_for_replicas(plan: Plan, environment: Mapping[str, str]) -> None:
    """Wait until a new topic would get as many replicas as it will with all brokers."""
    texts = COORDINATOR_SETTINGS.defaults() | plan.settings["coordinator"]
    factor = COORDINATOR_SETTINGS.parse("default_replication_factor", texts["default_replication_factor"])
    await _wait_for_brokers(min(plan.brokers, factor), environment)


async def _wait_for_brokers(count: int, environment: Mapping[str, str]) -> DescribeClusterResponse:
    """Wait until these brokers have registered. A topic's first records then have all their replicas."""
    said = ""
    while True:
        try:
            async with connect(environment) as admin:
                cluster = await admin.describe_cluster()
        except StreamkeepError as error:
            obstacle = f"the cluster: {error}"
        else:
            missing = set(range(1, count + 1)) - {each.broker_id for each in cluster.brokers}
            if not missing and not cluster.stale:
                return cluster
            obstacle = "a quorum" if cluster.stale else f"the brokers {sorted(missing)}"
        if obstacle != said:
            print(f"Waiting for {obstacle}")
            said = obstacle
        await asyncio.sleep(RETRY_S)


async def _compare_users(
    plan: Plan, environment: Mapping[str, str], passwords: Path, own: Collection[str]
) -> tuple[dict[User, str], list[str]]:
    """Return the verb of `streamctl user` that each user needs, if any, and failures for the others.

    The users in `own` still have the password that the release gave them.
    """
    verbs, failures = {}, []
    for user in plan.all_users:
        try:
            verbs[user] = await _verb_for(
                user, Password(user.name, file=passwords / user.secret), environment, is_own=user.name in own
            )
        except (JobError, StreamkeepError, ValueError) as error:
            failures.append(f"user {user.name}: {error}")
    return verbs, failures


async def _verb_for(user: User, password: Password, environment: Mapping[str, str], *, is_own: bool) -> str:
    if not await _exists(user, environment):
        return "create"
    if await _is_accepted(password, environment):
        return ""  # Setting the same password again would disconnect the user's clients.
    if is_own or user.update_password:
        return "set-password"
    raise JobError(
        f"its password differs from the one in the secret {user.secret}, and was left unchanged because this "
        "release did not set it. Correct the secret, or set updatePassword: true for this user"
    )


async def _exists(user: User, environment: Mapping[str, str]) -> bool:
    async with connect(environment) as admin:
        return user.name in await admin.list_users()


async def _is_accepted(password: Password, environment: Mapping[str, str]) -> bool:
    try:
        async with connect(environment, password) as admin:
            await admin.who_am_i()
    except AuthenticationFailedError:
        return False
    return True


async def _apply_topics(plan: Plan, environment: Mapping[str, str]) -> bool:
    if not await has_topic_defaults(plan, environment):
        print("Waiting for the coordinators to restart with their new defaults for topics")
        while not await has_topic_defaults(plan, environment):  # noqa: ASYNC110 (only polling can tell)
            await asyncio.sleep(RETRY_S)
    with tempfile.NamedTemporaryFile("w", encoding="utf-8", suffix=".toml") as topics:
        print(_topics_file(plan), file=topics, flush=True)
        yes = ["--yes"] if plan.confirm_topic_changes else []
        return await streamctl(["topic", "apply", topics.name, *yes, TIMEOUT], environment)


async def has_topic_defaults(plan: Plan, environment: Mapping[str, str]) -> bool:
    """Return whether no coordinator still runs with other defaults. One that is down will start with ours."""
    texts = COORDINATOR_SETTINGS.defaults() | plan.settings["coordinator"]
    wanted = COORDINATOR_SETTINGS.validate(
        {name: texts[name] for name in texts if name.startswith("default_")}
    )
    try:
        async with connect(environment) as admin:
            answers = await admin.describe_settings_of_coordinators()
    except StreamkeepError as error:
        print(f"The coordinators did not answer: {error}")
        return False
    running = answers.succeeded.values()
    return bool(running) and all(
        name in each and each[name].value == wanted[name] for each in running for name in wanted
    )


def _quotas(plan: Plan) -> Iterator[list[str]]:
    for quota in plan.quotas:
        options = {name.replace("clientId", "client-id"): value for name, value in quota.items()}
        principal = [options.pop("principal")] if "principal" in options else []
        yield ["quota", "set", *principal, *(f"--{name}={value}" for name, value in options.items()), TIMEOUT]


def _bucket(plan: Plan) -> Iterator[list[str]]:
    if plan.tier_url:
        yield ["tier", "enable", plan.tier_url, ROLLOUT_TIMEOUT]


def _acl_command(acl: Mapping[str, Any]) -> list[str]:
    return ["acl", "add", acl["principal"], *_acl_options(acl), TIMEOUT]


def _acl_options(acl: Mapping[str, Any]) -> Iterator[str]:
    yield f"--role={acl['role']}" if "role" in acl else f"--operation={','.join(acl['operations'])}"
    for key, option in ACL_RESOURCES.items():
        yield from (f"--{option}={name}" for name in acl.get(key, ()))
    yield from (f"--{flag}" for flag in ("cluster", "prefix", "deny") if acl.get(flag))
    if "host" in acl:
        yield f"--host={acl['host']}"


def _membership(plan: Plan, cluster: DescribeClusterResponse) -> Iterator[list[str]]:
    """Yield the commands that add new coordinators to the quorum, and unregister the removed brokers."""
    members = {each.coordinator_id for each in cluster.coordinators}
    for number in range(1, plan.coordinators + 1):
        if number not in members:
            address = f"{plan.name}-coordinator-{number}.{plan.namespace}.svc:7101"
            yield ["quorum", "add", str(number), address, ROLLOUT_TIMEOUT]
    for each in cluster.brokers:
        if each.broker_id > plan.brokers and not each.replicas:
            yield ["broker", "decommission", str(each.broker_id), "--yes", ROLLOUT_TIMEOUT]


def _topics_file(plan: Plan) -> str:
    """Return the input of `streamctl topic apply`. JSON's strings and integers are also TOML's."""
    lines = []
    for name, topic in plan.topics.items():
        lines.append(f"[topics.{json.dumps(name)}]")
        lines += [f"{key} = {value}" for key, value in topic.items() if key != "settings"]
        lines += [f"settings.{key} = {json.dumps(text)}" for key, text in topic["settings"].items()]
    return "\n".join(lines)


async def streamctl(arguments: list[str], environment: Mapping[str, str]) -> bool:
    print("streamctl", *arguments, flush=True)
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", "streamctl", *arguments, stdin=asyncio.subprocess.DEVNULL, env=environment
    )
    return await process.wait() == 0
