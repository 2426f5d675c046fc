"""Keeps the record of what a release owns, and removes what has left its values. `ownership` decides."""

from __future__ import annotations

import json
from collections.abc import Mapping, Set
from dataclasses import asdict
from typing import NamedTuple

from streamkeep import Admin, StreamkeepError
from streamkeep.admin.users import password_ids
from streamkeep_chart import ownership, record
from streamkeep_chart.connection import client_of, connect
from streamkeep_chart.kubernetes import Namespace, Resource
from streamkeep_chart.ownership import QUOTA_LIMITS, Entry, Limit, Login, Step
from streamkeep_chart.plan import JobError, Plan, ReplacedError

IMAGE_VARIABLE = "STREAMKEEP_CHART_IMAGE"


class _State(NamedTuple):
    recorded: Set[Entry]
    wanted: Set[Entry]
    actual: Set[Entry]


class Pruner:
    """Serves one run of the job: `claim` and `remove_users` before its additions, `check` before each, and
    `finish` after all.

    With pruning off, trouble with the record is only a warning. Without a `namespace`, no record is kept.
    """

    def __init__(self, plan: Plan, environment: Mapping[str, str], namespace: Namespace | None) -> None:
        self._plan = plan
        self._environment = environment
        self._namespace = namespace
        self._prunes = plan.prune and namespace is not None
        self._is_claimed = False
        self._proven: Set[Login] = frozenset()

    async def users_with_own_password(self) -> set[str]:
        """Return the users whose passwords follow their secrets. `claim` reports trouble with the record."""
        try:
            async with connect(self._environment) as admin:
                cluster_id = (await admin.describe_cluster()).cluster_id
            before = record.read(self._stored())
            actual = await self._password_ids()
        except (JobError, StreamkeepError) as error:
            print(f"Cannot tell which passwords are the release's own: {error}")
            return set()
        recorded = before.entries if before.cluster_id == cluster_id else frozenset()
        return ownership.with_own_password(recorded, before.passwords, actual)

    async def claim(self, proven: Set[Login]) -> list[str]:
        """Record what is about to be added, so that it has an owner even if the job dies. Return failures.

        `proven` are the listed users who have the values' passwords, or are about to get them.
        """
        self._proven = proven
        try:
            async with connect(self._environment) as admin:
                await self._update(admin)
        except (JobError, StreamkeepError) as error:
            return self._failures(error, "so no user, ACL or quota was added or removed")
        self._is_claimed = True
        return []

    async def remove_users(self) -> list[str]:
        """Delete the users that have left the values. Return failures.

        This comes before the additions, so that no mistake in those delays it, and because a user takes all
        its rights with it, also those that the values still give to a certificate of its name.
        """
        if not self._prunes:
            return []
        try:
            async with connect(self._environment) as admin:
                left = await self._leftovers(admin, await self._update(admin))
                await self._remove(admin, [each for each in left if isinstance(each, Login)])
        except (JobError, StreamkeepError) as error:
            return self._failures(error, "so pruning stopped. The next run removes what remains")
        return []

    def check(self) -> None:
        """Raise ReplacedError after a later upgrade, and JobError if the job prunes and cannot tell."""
        try:
            if self._is_claimed:
                self._check_is_latest()
        except JobError:
            if self._prunes:
                raise
            self._is_claimed = False  # `finish` warns if the trouble lasts.

    async def finish(self, *, is_all_added: bool) -> list[str]:
        """Name the leftovers, and remove them if the values say so. Return failures."""
        try:
            async with connect(self._environment) as admin:
                state = await self._update(admin)
                left = await self._leftovers(admin, state)
                print(*ownership.report(left, *state), sep="\n")
                if left and not self._prunes:
                    print("Nothing was removed. To remove what is left over, upgrade without prune: false.")
                elif left and not is_all_added:
                    print("These were not removed, because a user, ACL or quota could not be applied.")
                    print("Warning: what is left over stays in force, also for users that were just added.")
                elif left:
                    await self._remove(admin, left)
                    await self._update(admin)
                    print("All that was left over is removed.")
        except (JobError, StreamkeepError) as error:
            return self._failures(error, "so pruning stopped. The next run removes what remains")
        return []

    @staticmethod
    async def _leftovers(admin: Admin, state: _State) -> list[Entry]:
        return ownership.leftovers(*state, (await admin.who_am_i()).principal)

    def _failures(self, error: Exception, consequence: str) -> list[str]:
        if self._prunes:
            return [str(error), consequence]
        print(f"Warning: the record for pruning is not up to date, and leftovers are unknown: {error}")
        return []

    def _kubernetes(self) -> Namespace:
        if self._namespace is None:
            raise JobError("the job has no access to Kubernetes")
        return self._namespace

    def _check_is_latest(self) -> None:
        """Ask the API server, because the mounted plan can be a minute behind.

        An earlier job that is retried gets the latest plan, but its image may expand roles differently.
        """
        program = self._kubernetes().get("configmaps", f"{self._plan.name}-provision")
        if program is None:
            raise JobError(f"the ConfigMap {self._plan.name}-provision is missing: upgrade again")
        has_image = self._environment.get(IMAGE_VARIABLE) == self._plan.image_name
        if not has_image or json.loads(program["data"]["plan.json"]) != asdict(self._plan):
            raise ReplacedError

    def _stored(self) -> Resource:
        name = record.name_of(self._plan)
        if (stored := self._kubernetes().get("configmaps", name)) is None:
            raise JobError(f"the ConfigMap {name} is missing: upgrade again, and do not skip the hooks")
        return stored

    async def _password_ids(self) -> dict[str, str]:
        async with client_of(self._environment) as client:
            return {name: each.hex() for name, each in (await password_ids(client)).items()}

    async def _update(self, admin: Admin) -> _State:
        """Bring the record up to date with the values and the cluster."""
        name, wanted = record.name_of(self._plan), ownership.wanted_by(self._plan)
        # Read first: if a later job writes the record after this, Kubernetes refuses our update.
        stored = self._stored()
        ids = await self._password_ids()
        cluster_id = (await admin.describe_cluster()).cluster_id
        actual = ownership.entries_of(
            await admin.list_users(), await admin.list_acls(), await admin.list_quotas()
        )
        self._check_is_latest()
        before = record.read(stored)
        recorded = before.entries if before.cluster_id == cluster_id else frozenset()
        entries = ownership.owned(recorded, wanted, actual, self._proven)
        passwords = {**before.passwords, **{user: ids[user] for user in ids if Login(user) in self._proven}}
        after = record.Record(
            cluster_id, entries, {it: passwords[it] for it in passwords if Login(it) in entries}
        )
        if after != before:
            self._kubernetes().save("configmaps", record.written(stored, after))
        if before.cluster_id != cluster_id:
            print(f"Started a record in the ConfigMap {name}. Nothing from before it is ever removed.")
        return _State(after.entries, wanted, actual)

    async def _remove(self, admin: Admin, left: list[Entry]) -> None:
        """Stops at the first failure."""
        for step in ownership.steps(left):
            self._check_is_latest()
            entries = step if isinstance(step, list) else [step]
            try:
                await _remove_step(admin, step)
            except StreamkeepError as error:
                raise JobError(f"removing `{entries[0]}` failed: {error}") from None
            print(*(f"Removed {each}" for each in entries), sep="\n")


async def _remove_step(admin: Admin, step: Step) -> None:
    if isinstance(step, Login):
        await admin.delete_user(step.name)
    elif isinstance(step, Limit):
        await admin.remove_quota(step.principal, step.client_id, limits=[QUOTA_LIMITS[step.name]])
    else:
        await admin.remove_acls(step)
