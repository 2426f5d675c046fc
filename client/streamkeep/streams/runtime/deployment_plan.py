"""Checks a program against the cluster and its earlier runs, and plans its deployment. It changes nothing."""

from __future__ import annotations

from collections.abc import Callable, Collection, Container, Iterable, Sequence
from dataclasses import dataclass, replace

from streamkeep._cluster.client import Client
from streamkeep._topics.hidden_topics import ADVICE, may_be_hidden
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.offsets import confirmed_ends
from streamkeep.streams.engine.offset_metadata import metadata_of
from streamkeep.streams.engine.reducers import FoldReducer
from streamkeep.streams.engine.step import STATEFUL, Role
from streamkeep.streams.errors import Refusal, StateError, TopologyError
from streamkeep.streams.options import Options
from streamkeep.streams.refusals import refusing_together
from streamkeep.streams.runtime import offset_copies, state_marks
from streamkeep.streams.runtime.earlier_results import origin_ids, origins_read
from streamkeep.streams.runtime.fill_plan import keep_groups_without_none, plan_filling, program_digest
from streamkeep.streams.runtime.input_gaps import (
    check_reset,
    find_lead_in_starts,
    read_histories,
)
from streamkeep.streams.runtime.other_applications import check_repeats, check_totals
from streamkeep.streams.runtime.rebuild import recorded_start
from streamkeep.streams.runtime.registry import MEMBERS_LINGER, Registry
from streamkeep.streams.runtime.rollback import StoredRecords, partition_counts
from streamkeep.streams.topology import planner
from streamkeep.streams.topology.about import (
    About,
    ResetStage,
    about,
    changed_steps,
    check_compatible,
    successor,
    tables_with_state,
    without_topics,
)
from streamkeep.streams.topology.changes import (
    Change,
    describe_changes,
    describe_deleted_output,
    describe_used_output,
    filled_outputs,
    time_text,
)
from streamkeep.streams.topology.code_changes import describe_code_changes
from streamkeep.streams.topology.consent import ask_consent
from streamkeep.streams.topology.graph import Graph
from streamkeep.streams.topology.late_results import lateness_refusals
from streamkeep.streams.topology.layout import Layout, external_topics
from streamkeep.streams.topology.output_checks import Cleanup, check_forms, check_outputs
from streamkeep.streams.topology.reprocessing import plan_lead_in
from streamkeep.streams.topology.reset_plan import (
    WHOLE_STREAM,
    Reset,
    describe_lost_history,
    describe_recreated_tables,
    describe_unchecked_windows,
)
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams.clock import Clock
from streamkeep_common.settings.topic import retained_for
from streamkeep_common.topics import offsets_topic

_DEAD_MEMBER_S = 0.5
"""Roughly how long a killed process is still listed as a member of its consumer group."""


@dataclass(frozen=True, slots=True)
class Plan:
    """A deployment that the stored state allows. `stored` is None for an application that has never run."""

    layout: Layout
    stored: About | None
    current: About
    named: list[str]
    """The topics that the program uses."""
    existing: dict[str, int]
    """The partition counts of the topics that exist."""
    gaps: Sequence[Change] = ()
    """Warnings of the records that the inputs have lost, and that the deployment needs."""
    renewed: Collection[str] = ()
    """The internal topics of the steps that were redefined while they were empty, and so start anew."""
    read: Collection[str] = ()
    """The topics in which the application has got past any record, if its steps or outputs change."""
    code_changes: Sequence[Change] = ()
    output_changes: Sequence[Change] = ()

    @property
    def changes(self) -> list[Change]:
        stored = None if self.renewed and not self.read else self.stored
        changes = describe_changes(
            self.layout, stored, self.current, self.existing, self.renewed, read=self.read
        )
        return [*changes, *self.code_changes, *self.output_changes, *self.gaps]

    @property
    def changed_steps(self) -> list[str]:
        return [] if self.stored is None else sorted(changed_steps(self.stored, self.current))

    @property
    def needs_stop(self) -> bool:
        """Return whether the processes of the recorded version must stop first."""
        is_same = self.stored is None or self.stored.fingerprint == self.current.fingerprint
        return not is_same or bool(self.changed_steps)

    def can_run_beside(self, client_id: str) -> bool:
        return not self.changed_steps and client_id.startswith(self.current.fingerprint)


async def plan_deployment(client: Client, declared: Graph, options: Options) -> Plan:
    """Raise TopologyError or StateError unless the program fits its topics and its stored state. The graph
    to run is that of the plan's layout."""
    admin, registry = ClusterAdmin(client), Registry(client, declared.app)
    stored = await registry.about()
    inherited, recorded = (stored.inherited_topics, list(stored.internal)) if stored else (set(), [])
    sources = await partition_counts(admin, external_topics(declared))
    graph = planner.plan(declared, inherited, sources, recorded)
    named = [*(step.topic for step in graph.steps), *graph.global_topics]
    named = list(filter(None, [*named, registry.topic, offsets_topic(graph.app), options.dead_letter_topic]))
    existing = await partition_counts(admin, named + recorded)
    looked_up = (topic for topic in graph.global_topics if topic not in graph.output_topics)
    with refusing_together(graph.refusals) as refusals:
        refusals.extend(lateness_refusals(graph.steps, lacks_finish=options.lacks_finish))
        refusals.extend(await _check_topic_settings(admin, graph, existing))
        await _check_none_hidden(admin, graph.app, [*external_topics(graph), *looked_up, *recorded], existing)
        layout = Layout(graph, {topic: count for topic, count in existing.items() if topic in named})
        current = about(layout)
        current.dead_letters, current.code = options.dead_letter_topic, program_digest(graph)
        plan = Plan(layout, stored, current, named, existing)
        if stored is None:
            await _check_never_ran(admin, registry, graph)
        else:
            refusals.extend(check_forms(graph, await _reformed_outputs(client, plan, stored)))
            plan = await _succeeding(client, plan, stored)
        refusals.extend(await check_totals(client, graph, recorded))
        if stored is None or stored.reset_stage is ResetStage.AWAITING_START:
            refusals.extend(await check_repeats(client, graph, existing, options, is_whole=stored is None))
        plan = replace(plan, gaps=await _input_gaps(client, plan))
        plan = replace(plan, output_changes=await _output_changes(client, plan))
        if stored is not None:
            asked, plan.current.accepted = ask_consent(graph.app, stored, plan.changes, options.accepted)
            refusals.extend(asked)
    return plan


async def _succeeding(client: Client, plan: Plan, stored: About) -> Plan:
    """Complete the plan of a program that takes over the state of `stored`, or raise TopologyError."""
    app, records = plan.layout.graph.app, StoredRecords(client, plan.layout.graph.app, plan.existing)
    _check_reset_ended(app, stored)
    baseline = await records.baseline(stored, plan.current)
    deleted = [topic for topic in stored.internal if topic not in plan.existing]
    check_compatible(app, baseline, plan.current, deleted, plan.layout.graph.steps)
    current = successor(baseline, plan.current)
    renewed = (stored.internal.keys() - baseline.internal.keys()) & current.internal.keys()
    for topic in renewed:
        current.internal[topic].revision = stored.internal[topic].revision + 1
    current.replaced = await records.replaced(baseline, current)
    current.table_origins = await origins_read(client, app, stored, tables_with_state(baseline, current))
    plan = replace(plan, current=current, renewed=renewed)
    return await _with_progress(client, plan, without_topics(stored, renewed))


async def _check_topic_settings(admin: ClusterAdmin, graph: Graph, existing: Container[str]) -> list[Refusal]:
    only_loaded = graph.global_topics.keys() - {it.topic for it in graph.steps if it.role is Role.SOURCE}
    cleanups, refusals = {}, []
    for topic in sorted(each for each in graph.output_topics | only_loaded if each in existing):
        settings = {name: each.value for name, each in (await admin.describe_topic_settings(topic)).items()}
        limits = (int(settings[name]) for name in ("retention_ms", "retention_bytes"))
        cleanups[topic] = Cleanup(settings["cleanup_policy"], *limits)
        if topic in only_loaded and graph.app in (readers := retained_for(settings)):
            others = ",".join(sorted(set(readers) - {graph.app}))
            refusals.append(
                Refusal(
                    f"topic '{topic}' would keep its expired records and tombstones forever, because its "
                    f"retain_for names '{graph.app}', which commits no offsets for a table with "
                    "everywhere=True",
                    "Such a table is read whole at each start, so run "
                    f"`streamctl topic alter {topic} --set retain_for={others}`.",
                    graph.source_lines[topic],
                )
            )
    return [*check_outputs(graph, cleanups), *refusals]


async def _reformed_outputs(client: Client, plan: Plan, stored: About) -> list[str]:
    """Return the outputs that have had records, of those whose form the program changes."""
    records, forms = StoredRecords(client, plan.layout.graph.app, plan.existing), plan.current.row_outputs
    changed = (
        it for it in stored.sinks if it in plan.existing and stored.row_outputs.get(it) != forms.get(it)
    )
    return [topic for topic in changed if any((await records.ends(topic)).values())]


async def _output_changes(client: Client, plan: Plan) -> list[Change]:
    graph = plan.layout.graph
    records = StoredRecords(client, graph.app, plan.existing)
    filled = filled_outputs(plan.layout, plan.stored) if plan.stored else []
    known = plan.current.output_origins
    origins = await origin_ids(client, (topic for topic in known if topic in plan.existing))
    deleted = [describe_deleted_output(it) for it, each in known.items() if origins.get(it) != each.latest]
    return deleted + [
        describe_used_output(it) for it in filled if any((await records.ends(it.topic)).values())
    ]


async def _input_gaps(client: Client, plan: Plan) -> list[Change]:
    layout, stored, current, gaps = plan.layout, plan.stored, plan.current, []
    if stored is not None and stored.reset_stage is ResetStage.AWAITING_START:
        gaps += await _plan_reprocessing(client, layout, current)
    origins = await origin_ids(client, (topic for topic in current.table_origins if topic in plan.existing))
    gaps += describe_recreated_tables(layout.graph.app, current, origins)
    for step in layout.graph.steps:
        is_new = stored is None or step.topic not in stored.internal
        if is_new and step.role is Role.AGGREGATE and step.action == FoldReducer.action:
            streams = sorted(it.topic for it in step.upstream() if it.role is Role.SOURCE and not it.is_table)
            histories = await read_histories(client, dict.fromkeys(streams, WHOLE_STREAM))
            gaps += describe_lost_history(step.name, histories)
    return gaps


async def _plan_reprocessing(client: Client, layout: Layout, current: About) -> list[Change]:
    """Return warnings of the records that the first start after a reset to a time lacks. Set the reset's
    `intact_from` and `lead_in_starts`, so that no process emits an open window that is not rebuilt whole.
    """
    reprocessing = current.reprocessing
    assert reprocessing is not None
    findings, reprocessing.intact_from = await check_reset(
        client, Reset.starting(current, layout, reprocessing)
    )
    try:
        times = plan_lead_in(layout, reprocessing).starts
        reprocessing.lead_in_starts = await find_lead_in_starts(client, times)
    except StreamkeepError as error:
        findings.append(describe_unchecked_windows(error))
    return list(dict.fromkeys(findings))


async def _with_progress(client: Client, plan: Plan, kept: About) -> Plan:
    """Add to a plan what the committed offsets say about the steps that keep their state."""
    graph = plan.layout.graph
    filling = plan_filling(graph, plan.current)
    is_needed = filling.digests or filling.results or filling.table_types or plan.renewed
    if kept.reprocessing is not None:  # The records before its time count as read.
        plan = replace(plan, read=kept.reprocessing.topics)
    if not (is_needed or plan.needs_stop) or offsets_topic(graph.app) not in plan.existing:
        return plan
    offsets = await _last_offsets(client, plan.layout)
    committed = {each: metadata_of(at) for each, at in offsets.items()}
    if keep_groups_without_none(graph, plan.current, committed.values()):
        filling = plan_filling(graph, plan.current)
    read = {each.topic for each, at in offsets.items() if at.offset and each.topic in plan.current.sources}
    return replace(
        plan,
        read=read.union(plan.read),
        code_changes=describe_code_changes(plan.layout, kept, plan.current.code, filling, committed),
    )


async def _last_offsets(client: Client, layout: Layout) -> state_marks.Offsets:
    # An open transaction of a killed process must not delay the start, so the copies may be a little old.
    copies = await offset_copies.OffsetCopies(client, layout.graph.app).all(wait=False)
    offsets = {
        each: copy.committed
        for spec in layout.tasks
        for each in spec.inputs
        if (copy := copies.get(offset_copies.copy_key(each)))
    }
    offsets |= await state_marks.group_offsets(ClusterAdmin(client), layout.graph.app)
    return offsets


async def check_members(registry: Registry, clock: Clock, fits: Callable[[str], bool]) -> None:
    """Raise TopologyError if the consumer group has a member whose client id does not fit."""
    for wait_s in (0, _DEAD_MEMBER_S):
        await clock.sleep(wait_s)
        incompatible = [each for each in await registry.members() if not fits(each.client_id)]
        if not incompatible:
            return
    raise TopologyError(
        f"the name '{registry.app}' is in use by a program with different topics, stateful steps, state "
        f"fields or `until` argument of run() (member {incompatible[0].member_id}, client "
        f"{incompatible[0].client_id})",
        advice=f"Choose another name, or stop all processes of the old version first. {MEMBERS_LINGER}",
    )


async def plan_takeover(client: Client, graph: Graph, options: Options) -> Plan:
    """Like `plan_deployment`, but also refuse to change a step's state while old processes are running. Their
    client ids do not show nested fields.
    """
    plan = await plan_deployment(client, graph, options)
    if not plan.changed_steps:
        return plan
    try:
        await check_members(Registry(client, graph.app), client.clock, plan.can_run_beside)
    except TopologyError:
        # The members may be of this version, which one of them has recorded since.
        plan = await plan_deployment(client, graph, options)
        if plan.changed_steps:
            raise
        return plan
    return await plan_deployment(client, graph, options)  # The last old process may have stored more.


async def check_deployment(client: Client, graph: Graph, options: Options) -> Plan:
    """Like `plan_deployment`, with the checks of offsets that a process makes when it starts its tasks."""
    plan = await plan_deployment(client, graph, options)
    if plan.stored is not None and not await Registry(client, graph.app).members():
        await _check_offsets(client, plan)
    return plan


async def _check_offsets(client: Client, plan: Plan) -> None:
    """Raise StateError if the offsets of a stopped application do not belong to its changelogs, or if a
    reset can no longer rebuild its open windows.
    """
    app = plan.layout.graph.app
    if offsets_topic(app) not in plan.existing or not plan.current.internal:
        return
    group = await state_marks.group_offsets(ClusterAdmin(client), app)
    marks, copies = (
        state_marks.StateMarks(client, plan.current.added),
        offset_copies.OffsetCopies(client, app),
    )
    for spec in plan.layout.tasks:
        inputs = [each for each in spec.inputs if each.topic in plan.existing]
        offsets = await copies.fill({each: group.get(each) for each in inputs})
        ends = await confirmed_ends(client, [each for each in spec.changelogs if each.topic in plan.existing])
        why = state_marks.differs_from_copies(offsets, await copies.read(inputs))
        if why := why or await marks.begin(spec, offsets, ends):
            raise state_marks.separation_error(app, why)
        for each in (each for each in inputs if each not in offsets):
            await recorded_start(client, plan.layout, plan.current, each, copies)


def _check_reset_ended(app: str, stored: About) -> None:
    if stored.reset_stage is ResetStage.DELETING:
        assert stored.reprocessing is not None
        raise TopologyError(
            f"the reset of application '{app}' has not finished",
            advice=f"If it was interrupted, run `streamctl streams reset {app} "
            f"--to-datetime {time_text(stored.reprocessing.since_ms)} --accept-empty`.",
        )


async def _check_never_ran(admin: ClusterAdmin, registry: Registry, graph: Graph) -> None:
    """Raise StateError if a stateful application has offsets although the cluster has no record of it."""
    if not any(step.role in STATEFUL for step in graph.steps):
        return
    # Another process may have deployed it and committed since the first look.
    if (
        await state_marks.has_committed(admin, graph.app, external_topics(graph))
        and not await registry.about()
    ):
        raise StateError(
            f"application '{graph.app}' has offsets, but its topic {registry.topic} is gone or empty, as "
            "after a restore or a failover without its state",
            advice=f"Restore its topics {graph.app}.* together with its inputs, or start from the beginning "
            f"with `streamctl group delete {graph.app}`.",
        )


async def _check_none_hidden(
    admin: ClusterAdmin, app: str, topics: Iterable[str], existing: Container[str]
) -> None:
    """Raise TopologyError if a needed topic is not in `existing` but may merely be hidden by an ACL.
    Otherwise the user would wrongly be told to create the topic or to reset the application.
    """
    for topic in topics:
        if topic not in existing and await may_be_hidden(admin, topic):
            raise TopologyError(
                f"application '{app}' needs topic '{topic}', which is not visible to this principal: "
                "an ACL denies access to it, or it does not exist",
                advice=ADVICE,
            )
