"""Restores what belongs to the cluster instead of a topic: defaults, ACLs, quotas, users and its history.

Each step can be repeated, and all come before the topics are made writable, which ends a restore. Only
the ACLs and quotas can stop it: the records matter more than whatever else the cluster refuses.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.admin.access import copy_acls
from streamkeep.backup import defaults, findings, replacements
from streamkeep.backup.archive import Backup
from streamkeep.backup.reports import RestoreReport
from streamkeep.mirror.catalog import admin_of
from streamkeep.mirror.copying.acls import ACLS_AT_A_TIME
from streamkeep_common.errors import (
    AuthorizationFailedError,
    InvalidRequestError,
    InvalidSettingError,
    StreamkeepError,
    UnknownSettingError,
)
from streamkeep_common.image.access import quota_from_record
from streamkeep_proto.v1.metadata_pb2 import AclRecord

_REFUSALS: Final = (
    AuthorizationFailedError,
    InvalidRequestError,
    InvalidSettingError,
    UnknownSettingError,
)


class ClusterWide:
    """The cluster-wide part of one restore. The `plan` methods fill the report, and the others follow it."""

    def __init__(self, client: Client, backup: Backup, report: RestoreReport) -> None:
        self._client = client
        self._admin = admin_of(client)
        self._backup = backup
        self._report = report

    async def plan_defaults(self, *, is_whole: bool) -> None:
        """Choose the defaults to set, and name the others."""
        stored, report = self._backup.stored, self._report
        if is_whole and not stored.HasField("defaults"):
            report.details.append(findings.DEFAULTS_UNKNOWN())
        if not (saved := stored.defaults.settings):
            return
        present = await self._admin.describe_topic_settings()
        wanted = defaults.restorable(saved, present) if is_whole else {}
        if wanted and await self._is_empty():
            try:
                await self._admin.alter_topic_defaults(set=wanted, validate_only=True)
                report.defaults = wanted
            except _REFUSALS as error:
                report.details.append(findings.DEFAULTS_REFUSED(why=error.message))
        report.details += (findings.DEFAULT_SET(item=name, value=it) for name, it in report.defaults.items())
        report.details += defaults.omissions(saved, present, report.defaults, is_whole=is_whole)

    async def _is_empty(self) -> bool:
        """Return whether no default can delete a record. A topic that cannot be examined may have some."""
        try:
            if len(await self._admin.list_topics()) < (await self._admin.describe_cluster()).topics:
                return False  # ACLs hide some.
            return not await replacements.topics_with_data(self._client, self._backup.info.name)
        except StreamkeepError as error:
            self._report.details.append(findings.DEFAULTS_REFUSED(why=error.message))
            return False

    async def set_defaults(self) -> None:
        if self._report.defaults:
            await self._admin.alter_topic_defaults(set=self._report.defaults)

    async def add_access(self, *, dry_run: bool) -> None:
        """Add the ACLs, and the quotas of those who have none. A dry run checks that this is allowed."""
        admin, report, stored = self._admin, self._report, self._backup.stored
        quotas = stored.quotas
        report.acls = await self._add_acls(stored.acls, dry_run=dry_run)
        try:
            report.acls += await self._add_acls(stored.export_acls, dry_run=dry_run)
        except AuthorizationFailedError as error:
            report.details += [findings.EXPORT_ACLS_LEFT(why=error.message)] if dry_run else []
        limited = {(it.principal, it.client_id) for it in await admin.list_quotas()} if quotas else set()
        added = [each for each in quotas if (each.principal, each.client_id) not in limited]
        for quota in added:
            await admin.set_quota(quota_from_record(quota), validate_only=dry_run)
        report.quotas = len(added)

    async def _add_acls(self, records: Iterable[AclRecord], *, dry_run: bool) -> int:
        # An interruption must not leave out a deny rule.
        acls = sorted(records, key=lambda each: not each.deny)
        for start in range(0, len(acls), ACLS_AT_A_TIME):
            new = await copy_acls(self._client, acls[start : start + ACLS_AT_A_TIME], validate_only=dry_run)
            self._report.details += (findings.ACL_ADDED(item=each) for each in new if dry_run)
        return len(acls)

    async def plan_users(self) -> None:
        """Choose the users to create, and name those whose passwords stay as they are."""
        report, verifiers = self._report, self._backup.stored.verifiers
        try:
            imported = await self._admin.import_users(verifiers, validate_only=True)
        except _REFUSALS as error:
            report.details.append(findings.USERS_REFUSED(why=error.message))
            return
        report.restored_users = sorted(imported.created)
        report.details += (findings.USER_ADDED(item=each) for each in report.restored_users)
        report.details += (findings.USER_KEPT(item=each) for each in imported.kept)

    async def add_users(self) -> None:
        if self._report.restored_users:
            imported = await self._admin.import_users(self._backup.stored.verifiers)
            self._report.restored_users = sorted(imported.created)

    async def name_missing_users(self) -> None:
        """Name the backup's users that the cluster neither has nor gets."""
        stored, report = self._backup.stored, self._report
        if stored.users:
            known = {*await self._admin.list_users(), *report.restored_users}
            report.users = sorted(set(stored.users) - known)
        with_verifier = {each.name for each in stored.verifiers}
        report.details += (findings.NO_VERIFIER(item=it) for it in report.users if it not in with_verifier)

    async def plan_predecessor(self) -> None:
        """Find out whether the backup's cluster becomes this one's predecessor."""
        try:
            if await replacements.record_predecessor(self._client, self._backup, validate_only=True):
                self._report.predecessor = self._backup.info.cluster_id
        except _REFUSALS as error:
            self._report.details.append(findings.HISTORY_DIVIDED(why=error.message))

    async def record_predecessor(self) -> None:
        if self._report.predecessor:
            await replacements.record_predecessor(self._client, self._backup, validate_only=False)
