"""The steps that must change nothing: a deployment's `topic apply`, and a scheduled `mirror drill`."""

from tests.trials.drills import oracle
from tests.trials.drills.setups import SCHEMAS, SELECTIONS
from tests.trials.drills.shop import TOPICS
from tests.trials.drills.till import RECEIPT_RETENTION_MS


def apply_topics(drill):
    """The file has the settings of the opening, which take back a longer retention. The oracle's next look
    shows whether held records were deleted."""
    facts, lines = drill.ledger.facts, []
    facts["setting", "receipts", "retention_ms"] = str(RECEIPT_RETENTION_MS)
    drill.ledger.retain(drill.ledger.of("receipts"), RECEIPT_RETENTION_MS)
    for topic, settings in TOPICS.items():
        lines += [f"[topics.{topic}]", f"partitions = {facts['partitions', topic]}"]
        lines += [f'settings.{name} = "{value}"' for name, value in settings.items()]
    (drill.shop.home / "topics.toml").write_text("\n".join(lines))
    before = drill.shop.configuration()
    drill.operator.run("topic", "apply", "topics.toml")
    drill.note(oracle.unchanged("topic apply", before, drill.shop.configuration(), wanted=facts))


def rehearse(drill):
    """The link must have caught up."""
    shop, operator = drill.shop, drill.operator
    operator.copy_users()
    before = shop.configuration() | shop.identities()
    answer = operator.ask(*operator.mirror("mirror drill"))
    drill.require(oracle.unchanged("mirror drill", before, shop.configuration() | shop.identities()))
    errors = [each for each in answer.details if each["severity"] == "error"]
    if answer.code and not (errors and all(oracle.explains(drill.ledger, each) for each in errors)):
        drill.note([f"`mirror drill` fails: {answer.text}"])
    lacking = {operator.selection.lacks} - {None, SCHEMAS}  # Schemas are left out only by their name.
    drill.note(oracle.warned("mirror drill", lacking, answer.statements))


def complete_the_link(drill):
    """Before the shop depends on its standby, a drill must tell the operator what the link lacks."""
    if drill.operator.selection.lacks:
        rehearse(drill)
        drill.operator.select(SELECTIONS["everything"])
        drill.operator.protect()
