"""What only some operating systems have is used in a few modules, each of which has a fallback for it."""

import ast
import re

from tests.support.source import imported_names, modules, nodes

MODULES = {"ctypes", "fcntl", "grp", "msvcrt", "psutil", "pwd", "resource", "termios"}
NAMES = re.compile(r"epoll|eventfd|fdatasync|fsync|pidfd_\w+|posix_f\w+|RWF_\w+|sched_\w+|syncfs")
TEXTS = re.compile(r"/proc(/\S*)?|/sys/\S*|unix-abstract:")

PLATFORM_MODULES = {
    "common/streamkeep_common/forks.py",
    "common/streamkeep_common/platforms.py",
    "common/streamkeep_common/seams/real/disk.py",
    "common/streamkeep_common/seams/real/tls_relay.py",
    "common/streamkeep_common/server/memory_limit.py",
    "common/streamkeep_common/server/process.py",
    "common/streamkeep_local/system.py",
    # These read the boot id.
    "common/streamkeep_common/seams/memory/disk.py",
    "broker/streamkeep_broker/log/directories/identity.py",
    # It sets its own limits, and only where the system has them.
    "services/streamkeep_services/registry/checker_child.py",
}


def platform_uses(tree):
    yield from (name for _, name in imported_names(tree) if name.partition(".")[0] in MODULES)
    for node in nodes(tree):
        if isinstance(node, ast.Attribute) and NAMES.fullmatch(node.attr):
            yield node.attr
        elif isinstance(node, ast.Constant) and isinstance(node.value, str) and TEXTS.fullmatch(node.value):
            yield node.value


def test_only_the_platform_modules_use_what_some_systems_lack():
    found = {module.name: uses for module in modules() if (uses := sorted(set(platform_uses(module.tree))))}
    elsewhere = {name: uses for name, uses in found.items() if name not in PLATFORM_MODULES}
    assert elsewhere == {}, "use streamkeep_common.platforms"
    assert found.keys() == PLATFORM_MODULES
