"""Every action of the console and every prompt of streamctl carries what it showed, or says why not."""

import ast
from pathlib import Path

import streamctl
from streamctl.console.guard import READ_ONLY_POSTS
from streamctl.console.pages import SECTIONS

PROMPTS = {"confirm", "confirm_change", "confirm_losses", "confirm_recovery", "require_confirmation"}

ACTIONS_WITHOUT_FACTS = {
    "/topics": "It fails if the topic exists.",
    "/topics/{topic}/produce": "The user types the whole record, and its schema is checked as it is sent.",
    "/schemas/register": "The user types the whole schema, and the registry checks it.",
    "/schemas/level": "The form names the subject and its new level.",
    "/queue/pause": "The form names the queue and its new state.",
    "/queue/resume": "The form names the queue and its new state.",
    "/connector": "The form names the connector and its new state.",
    "/access/add": "The form has the whole rule.",
    "/access/remove": "The form has the whole rule.",
    "/transactions/abort": "The form has the transaction's ticket, which the cluster checks.",
}
PROMPTS_WITHOUT_FACTS = {
    ("backup.py", 2): "Both carry out the plan or restore the backup that they showed.",
    ("context.py", 1): "It changes a local file.",
    ("cluster_restore/steps.py", 1): "There is no cluster yet.",
    ("defaults.py", 1): "Compacting sooner loses no key's latest value.",
    ("dev/shell.py", 1): "It names a directory, and deletes all of it.",
    ("mirror/regions.py", 3): "`Change` plans again after the answer, and asks again if the risks differ.",
    ("schema/moving.py", 1): "It makes the changes that it showed, with ids that the registry checks.",
    ("server/broker_drain.py", 1): "It shows only the number that the user gave.",
    ("server/coordinator_data.py", 2): "The coordinator is stopped.",
    ("server/rebuilding.py", 1): "The coordinators are lost.",
    (
        "tier.py",
        2,
    ): "One sets the value that the user gave, and the other carries out the plan that it showed.",
    (
        "transaction/command.py",
        2,
    ): "Both send the producer and epoch that they showed, which the cluster checks.",
}


def test_every_action_of_the_console_carries_what_its_dialog_showed():
    actions = {path: shows for section in SECTIONS for path, shows in section.actions.items()}
    posts = {each.path for section in SECTIONS for each in section.endpoints if each.method == "POST"}
    assert {path for path in posts - READ_ONLY_POSTS if not path.endswith("/plan")} == actions.keys()
    assert {path for path, shows in actions.items() if shows is None} == ACTIONS_WITHOUT_FACTS.keys()


def test_every_prompt_of_streamctl_carries_what_it_showed():
    commands = Path(streamctl.__file__).parent / "commands"

    def lacks_facts(node):
        is_prompt = isinstance(node, ast.Call) and getattr(node.func, "id", None) in PROMPTS
        return is_prompt and "shows" not in [each.arg for each in node.keywords]

    counts = {
        path.relative_to(commands).as_posix(): sum(map(lacks_facts, ast.walk(ast.parse(path.read_text()))))
        for path in commands.rglob("*.py")
    }
    assert {each for each in counts.items() if each[1]} == PROMPTS_WITHOUT_FACTS.keys()
