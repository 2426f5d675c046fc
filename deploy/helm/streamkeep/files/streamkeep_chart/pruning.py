"""Keeps the record of what a release owns, and removes what has left its values. `ownership` decides."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping, Set
from dataclasses import asdict
from typing import NamedTuple

from streamkeep import Admin, StreamkeepError
from streamkeep_chart import ownership, record
from streamkeep_chart.connection import connect
from streamkeep_chart.kubernetes import Namespace
from streamkeep_chart.ownership import QUOTA_LIMITS, Entry, Limit, Login, Step
from streamkeep_chart.plan import JobError, Plan, ReplacedError

IMAGE_VARIABLE = "STREAMKEEP_CHART_IMAGE"
DISCONNECT_S = 2.0
"""Servers end a deleted user's streams within a second. Until then, only its denies hold it back."""


class _State(NamedTuple):
    recorded: Set[Entry]
    wanted: Set[Entry]
    actual: Set[Entry]


class Pruner:
    """Serves one run of the job: `claim` before its additions, `check` before each, and `finish` after all.

    With pruning off, trouble with the record is only a warning. Without a `namespace`, no record is kept.
    """

    def __init__(self, plan: Plan, environment: Mapping[str, str], namespace: Namespace | None) -> None:
        self._plan = plan
        self._environment = environment
        self._namespace = namespace
        self._is_claimed = False
        self._proven: Set[Login] = frozenset()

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

    def check(self) -> None:
        """Raise ReplacedError after a later upgrade, and JobError if the job prunes and cannot tell."""
        try:
            if self._is_claimed:
                self._check_is_latest()
        except JobError:
            if self._plan.prune:
                raise
            self._is_claimed = False  # `finish` warns if the trouble lasts.

    async def finish(self, *, is_all_added: bool) -> list[str]:
        """Name the leftovers, and remove them if the values say so. Return failures."""
        try:
            async with connect(self._environment) as admin:
                state = await self._update(admin)
                left = ownership.leftovers(*state, (await admin.who_am_i()).principal)
                print(*ownership.report(left, *state), sep="\n")
                if left and not self._plan.prune:
                    print("Nothing was removed. To remove what is left over, upgrade with prune: true.")
                elif left and not is_all_added:
                    print("Nothing was removed, because not everything was applied.")
                    print("Warning: what is left over stays in force, also for users that were just added.")
                elif left:
                    await self._remove(admin, left)
                    await self._update(admin)
                    print("All that was left over is removed.")
        except (JobError, StreamkeepError) as error:
            return self._failures(error, "so pruning stopped. The next run removes what remains")
        return []

    def _failures(self, error: Exception, consequence: str) -> list[str]:
        if self._plan.prune:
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

    async def _update(self, admin: Admin) -> _State:
        """Bring the record up to date with the values and the cluster."""
        name, wanted = record.name_of(self._plan), ownership.wanted_by(self._plan)
        # Read first: if a later job writes the record after this, Kubernetes refuses our update.
        if (stored := self._kubernetes().get("configmaps", name)) is None:
            raise JobError(f"the ConfigMap {name} is missing: upgrade again, and do not skip the hooks")
        cluster_id = (await admin.describe_cluster()).cluster_id
        actual = ownership.entries_of(
            await admin.list_users(), await admin.list_acls(), await admin.list_quotas()
        )
        self._check_is_latest()
        before = record.read(stored)
        recorded = before.entries if before.cluster_id == cluster_id else frozenset()
        after = record.Record(cluster_id, ownership.owned(recorded, wanted, actual, self._proven))
        if after != before:
            self._kubernetes().save("configmaps", record.written(stored, after))
        if before.cluster_id != cluster_id:
            print(f"Started a record in the ConfigMap {name}. Nothing from before it is ever removed.")
        return _State(after.entries, wanted, actual)

    async def _remove(self, admin: Admin, left: list[Entry]) -> None:
        """Stops at the first failure."""
        has_deleted_users = False
        for step in ownership.steps(left):
            if has_deleted_users and isinstance(step, list) and step[0].deny:
                await asyncio.sleep(DISCONNECT_S)
                has_deleted_users = False
            self._check_is_latest()
            entries = step if isinstance(step, list) else [step]
            try:
                await _remove_step(admin, step)
            except StreamkeepError as error:
                raise JobError(f"removing `{entries[0]}` failed: {error}") from None
            print(*(f"Removed {each}" for each in entries), sep="\n")
            has_deleted_users |= isinstance(step, Login)


async def _remove_step(admin: Admin, step: Step) -> None:
    if isinstance(step, Login):
        await admin.delete_user(step.name)
    elif isinstance(step, Limit):
        await admin.remove_quota(step.principal, step.client_id, limits=[QUOTA_LIMITS[step.name]])
    else:
        await admin.remove_acls(step)
