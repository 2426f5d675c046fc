"""Counts the instructions of each role, and of each Python function, with Valgrind's Callgrind.

Callgrind reports what each C function costs with all that it calls. Each role therefore runs inside a C
function of its own, a *node*. For a profile, so does each Python function, once for each path to it.
"""

import ctypes
import re
import subprocess
from collections import Counter, defaultdict

ROLES = ("leader", "follower", "producer", "consumer")
BLOCKS = 3
"""A workload is counted in so many blocks of rounds. The cheapest is reported, since it has the least of the
heartbeats and other periodic work."""
ROOTS = BLOCKS * len(ROLES)
"""The first nodes stand for the roles in each block."""
PROFILE_NODES = 8192
COMMAND = (
    *("valgrind", "-q", "--tool=callgrind", "--vgdb=no", "--instr-atstart=no", "--collect-systime=yes"),
    *("--compress-strings=no", "--compress-pos=no"),
)
LIBRARY = r"""
#include <valgrind/callgrind.h>
typedef void *(*Work)(void *, void *, int);
extern void *PyObject_CallNoArgs(), *_PyEval_EvalFrameDefault(), *PyInterpreterState_Get();
extern void _PyInterpreterState_SetEvalFrameFunc(), Py_IncRef();
extern void *PyUnstable_InterpreterFrame_GetCode() __attribute__((weak));
#define NODE(n) static void *node_##n(Work work, void *a, void *b, int c) { return work(a, b, c); }
DEFINITIONS
static void *(*nodes[])(Work, void *, void *, int) = {NAMES};
void *codes[NODES];
int parents[NODES];
static int current = -1;
static void *enter(int node, Work work, void *a, void *b, int c) {
    int outer = current;
    current = node;
    void *result = nodes[node](work, a, b, c);
    current = outer;
    return result;
}
static void *evaluate(void *thread, void **frame, int throws) {
    if (current < 0) return _PyEval_EvalFrameDefault(thread, frame, throws);
    CALLGRIND_TOGGLE_COLLECT;
    /* Python 3.11 has no function for this. */
    void *code = PyUnstable_InterpreterFrame_GetCode ? PyUnstable_InterpreterFrame_GetCode(frame) : frame[4];
    int node = ((unsigned long) code / 16 + 97 * current) % NODES, tries = 0;
    while (node < ROOTS || (codes[node] && (codes[node] != code || parents[node] != current))) {
        if (++tries > NODES) __builtin_abort();
        node = (node + 1) % NODES;
    }
    if (!codes[node]) Py_IncRef(codes[node] = code), parents[node] = current;
    CALLGRIND_TOGGLE_COLLECT;
    return enter(node, (Work) _PyEval_EvalFrameDefault, thread, frame, throws);
}
void *call(int root, void *function) { return enter(root, (Work) PyObject_CallNoArgs, function, 0, 0); }
void see_functions(void) { _PyInterpreterState_SetEvalFrameFunc(PyInterpreterState_Get(), evaluate); }
void begin(void) { CALLGRIND_START_INSTRUMENTATION; CALLGRIND_ZERO_STATS; }
void end(void) { CALLGRIND_DUMP_STATS; }
void rest(void) { CALLGRIND_STOP_INSTRUMENTATION; }
"""


def build_library(path, *, profiles):
    nodes = range(PROFILE_NODES if profiles else ROOTS)
    source = LIBRARY.replace("DEFINITIONS", " ".join(f"NODE({each})" for each in nodes))
    source = source.replace("NAMES", ",".join(f"node_{each}" for each in nodes))
    command = [
        "cc",
        "-std=gnu17",
        "-O0",
        "-shared",
        "-fPIC",
        f"-DNODES={len(nodes)}",
        f"-DROOTS={ROOTS}",
    ]
    subprocess.run([*command, "-x", "c", "-", "-o", path], input=source.encode(), check=True)


class Meter:
    """Counts in a process that runs under Callgrind.

    `call(root, function)` charges a call to one of the first nodes. `end()` writes the counts since
    `begin()` to Callgrind's next file. After `rest()`, the process runs faster until the next `begin()`.
    """

    def __init__(self, path, *, profiles):
        self._library = library = ctypes.PyDLL(str(path))
        self._nodes = PROFILE_NODES if profiles else ROOTS
        library.call.argtypes, library.call.restype = (ctypes.c_int, ctypes.py_object), ctypes.py_object
        self.call, self.begin, self.end, self.rest = library.call, library.begin, library.end, library.rest
        if profiles:
            library.see_functions()

    def functions(self):
        """Return the number, the parent and the name of each node that stands for a Python function."""
        codes = (ctypes.c_void_p * self._nodes).in_dll(self._library, "codes")[:]
        parents = (ctypes.c_int * self._nodes).in_dll(self._library, "parents")
        found = {node: ctypes.cast(code, ctypes.py_object).value for node, code in enumerate(codes) if code}
        return [
            (node, parents[node], f"{code.co_filename.rpartition('/')[2]}:{code.co_qualname}")
            for node, code in found.items()
        ]


def root_of(block, role):
    return block * len(ROLES) + ROLES.index(role)


def read_counts(path, functions):
    """Return the counts of each role's cheapest block, keyed by role, unit and function (or "" for all)."""
    roots, counts = _read_roots(path, functions), Counter()
    for role in ROLES:
        blocks = [roots[root_of(block, role)] for block in range(BLOCKS)]
        cheapest = min(blocks, key=lambda each: each["instructions", ""])
        counts.update({(role, *key): count for key, count in cheapest.items()})
    return counts


def _read_roots(path, functions):
    parents = {node: parent for node, parent, _ in functions}
    names = {node: name for node, _, name in functions}
    roots = defaultdict(Counter)
    for node, (instructions, system_calls, calls) in _read_nodes(path).items():
        root = node
        while root >= ROOTS:
            root = parents[root]
        counts = roots[root]
        if node == root:
            counts.update({("instructions", ""): instructions, ("system calls", ""): system_calls})
            continue
        for unit, count in (("own", instructions), ("all", instructions), ("calls", calls)):
            counts[unit, names[node]] += count
        if parents[node] != root:
            counts["own", names[parents[node]]] -= instructions
    return roots


def _read_nodes(path):
    """Return the instructions, system calls and calls of each node."""
    nodes = defaultdict(lambda: [0, 0, 0])
    for node, lines in re.findall(r"^fn=node_(\d+).*\n((?:(?!fn=).+\n)+)", path.read_text(), re.MULTILINE):
        for line in lines.splitlines():
            if line.startswith("calls="):
                nodes[int(node)][2] += int(line[6:].split()[0])
            elif line[0].isdigit():
                for at, count in enumerate(line.split()[1:3]):
                    nodes[int(node)][at] += int(count)
    return nodes
