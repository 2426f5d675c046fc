"""The trial's table, and the comparison of a part's runs with the targets."""

MAX_COMMAND_MIB = 512
MAX_SLOWDOWN = 1.2
"""Ten times the data may take twelve times as long."""

_ROW = "{:26}{:>17}{:>8}{:>8}{:>10}{:>9}{:>8}{:>7}  {}"
HEADING = (
    "CPU is that of all servers and commands. Silent is a command's longest time without output.\n"
    "Then comes the peak RSS in MiB of the largest command, broker, and child process of a broker.\n\n"
) + _ROW.format("operation", "size", "wall s", "CPU s", "silent s", "command", "broker", "child", "")


def row(usage):
    figures = usage.silence_s, *(usage.peak_mib[role] for role in ("command", "broker", "child"))
    cells = f"{usage.wall_s:.1f}", f"{usage.cpu_s:.1f}", *(f"{x:.0f}" if x else "-" for x in figures)
    return _ROW.format(usage.operation, usage.size, *cells, usage.remark).rstrip()


def check_memory(usages):
    peaks = {each.operation: round(each.peak_mib["command"]) for each in usages if each.is_administrative}
    assert max(peaks.values(), default=0) <= MAX_COMMAND_MIB, f"over {MAX_COMMAND_MIB} MiB: {peaks}"


def print_growth(smaller, larger):
    factor = larger.scale / smaller.scale
    print(f"\n{factor:g} times the data took")
    for small, large in zip(smaller.usages, larger.usages, strict=True):
        wall, cpu = large.wall_s / small.wall_s, large.cpu_s / max(small.cpu_s, 0.01)
        missed = "  MISSED" if wall > MAX_SLOWDOWN * factor else ""
        print(f"  {small.operation:26}{wall:5.1f} times as long, and {cpu:4.1f} times the CPU{missed}")
