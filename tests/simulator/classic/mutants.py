"""Classic groups, broken on purpose."""

from functools import partial
from unittest.mock import patch

from streamkeep_broker.groups.classic.groups import ClassicGroups
from streamkeep_broker.groups.classic.machine import ClassicGroup
from tests.simulator.classic.story import ClassicWorld, run_seed
from tests.simulator.groups.scenes import run_scene, wake_expired_members
from tests.simulator.mutant import Mutant, look_with


def in_the_classic_group(seed):
    return look_with(run_seed, seed)


def with_expired_members(seed):
    return look_with(partial(run_scene, scene=wake_expired_members, world_type=ClassicWorld), seed)


def accept_any_commit():
    return patch.object(ClassicGroups, "check_commit", lambda *_: None)


def answer_with_the_old_assignment():
    rightly = ClassicGroup._write_assignments

    def write(self, request):
        old = {
            each: member.about.assignment for each, member in self._members.items() if member.about.assignment
        }
        rightly(self, request._replace(assignments={**request.assignments, **old}))

    return patch.object(ClassicGroup, "_write_assignments", write)


def expire_sessions_at_takeover():
    rightly = ClassicGroups.start

    def start(self):
        rightly(self)
        for machine in self._machines.values():
            for member_id, member in machine.group.classic_members.items():
                machine.last_seen_s[member_id] = (
                    self._clock.monotonic() - member.about.session_timeout_ms / 1000
                )

    return patch.object(ClassicGroups, "start", start)


MUTANTS = (
    Mutant(
        "classic-zombie-commit",
        "a commit is accepted from any member and generation",
        accept_any_commit,
        with_expired_members,
    ),
    Mutant(
        "classic-old-assignment",
        "a member keeps the assignment of its first generation",
        answer_with_the_old_assignment,
        in_the_classic_group,
    ),
    Mutant(
        "classic-takeover",
        "a new host gives members no time to reconnect",
        expire_sessions_at_takeover,
        in_the_classic_group,
    ),
)
