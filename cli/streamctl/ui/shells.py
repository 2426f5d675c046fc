"""Adapts click's completion to the input and output formats of bash, zsh and fish.

The shells differ in how much of a word they replace. Suppose that the user has typed `--set=durability=o`,
and click suggests `durability=os`. zsh and fish replace the whole word, so they need `--set=durability=os`.
bash splits words at `=` and `:`, and replaces only the last piece, so it needs `os`. No shell should add a
space after a setting's `=`.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Sequence
from typing import Any, NamedTuple

from click.shell_completion import (
    BashComplete,
    CompletionItem,
    FishComplete,
    ZshComplete,
    add_completion_class,
    split_arg_string,
)

CUTS = frozenset("=:")
"""The characters in streamctl's arguments at which bash splits words for completion (COMP_WORDBREAKS)."""

_SPECIAL = re.compile(r"[^\w@%+=:,./-]")
_SPECIAL_IN_QUOTES = re.compile(r"""['"\\$`!]""")

BASH_SCRIPT = """\
%(complete_func)s() {
    local type value
    COMPREPLY=()
    while IFS=, read -r type value; do
        case $type in
            plain) COMPREPLY+=("$value") ;;
            file) compopt -o default ;;
            dir) compopt -o dirnames ;;
        esac
    done < <(env COMP_WORDS="${COMP_WORDS[*]}" COMP_CWORD="$COMP_CWORD" %(complete_var)s=bash_complete "$1")
    if [[ ${COMPREPLY[0]} == *= ]]; then compopt -o nospace; fi
}

complete -o nosort -F %(complete_func)s %(prog_name)s
"""

ZSH_SCRIPT = """\
#compdef %(prog_name)s

%(complete_func)s() {
    local type key help
    local -a answer plain open described
    (( ! $+commands[%(prog_name)s] )) && return 1
    answer=("${(@f)$(env COMP_WORDS="${words[*]}" COMP_CWORD=$((CURRENT-1)) \\
        %(complete_var)s=zsh_complete %(prog_name)s)}")
    compset -P 1 '--*='
    for type key help in $answer; do
        case $type in
            plain) if [[ $help != _ ]]; then described+=("$key:$help")
                elif [[ $key == *= ]]; then open+=("$key")
                else plain+=("$key"); fi ;;
            dir) _path_files -/ ;;
            file) _path_files -f ;;
        esac
    done
    (( $#described )) && _describe -V unsorted described
    (( $#open )) && compadd -S '' -V unsorted -a open
    (( $#plain )) && compadd -V unsorted -a plain
}

compdef %(complete_func)s %(prog_name)s
if [[ $zsh_eval_context[-1] == loadautofunc ]]; then %(complete_func)s "$@"; fi
"""

FISH_SCRIPT = """\
function %(complete_func)s
    set -l before (string match -r -- '^--[^=]*=' (commandline -t); or echo)
    for answer in (env %(complete_var)s=fish_complete COMP_WORDS=(commandline -cp) \\
            COMP_CWORD=(commandline -t) %(prog_name)s)
        set -l parts (string split -m 1 -- , $answer)
        switch $parts[1]
            case plain
                echo -- $before$parts[2]
            case dir
                printf '%%s\\n' $before(__fish_complete_directories $parts[2])
            case file
                printf '%%s\\n' $before(__fish_complete_path $parts[2])
        end
    end
end

complete --no-files --command %(prog_name)s --arguments "(%(complete_func)s)"
"""


class TypedLine(NamedTuple):
    """A command line that is being completed. `incomplete` is the word that the user is typing.

    `kept` is the start of that word, up to the last `=` or `:`. bash replaces only what follows it.
    """

    complete: list[str]
    incomplete: str
    kept: str


def typed(words: Sequence[str], current: int) -> TypedLine:
    """Rejoin the words that bash has split at `=` and `:`, up to the word at index `current`.

    For example, `--set`, `=`, `durability` becomes `--set=durability`.
    """
    joined: list[str] = []
    kept, follows_a_cut = "", False
    for word in words[: current + 1]:
        is_cut = bool(word) and CUTS.issuperset(word)
        if joined and (is_cut or follows_a_cut):
            kept = joined[-1] + word if is_cut else joined[-1]
            joined[-1] += word
        else:
            kept = ""
            joined.append(word)
        follows_a_cut = is_cut
    if current >= len(words):
        return TypedLine(joined, "", "")
    return TypedLine(joined[:-1], joined[-1], kept)


class Bash(BashComplete):
    """Completion for bash, which splits words at `=` and `:` and expects only the text after the last split.

    Unlike zsh and fish, bash inserts a candidate without quoting it. This class escapes candidates, so that a
    malicious group name cannot add a command to the operator's command line.
    """

    source_template = BASH_SCRIPT
    _kept = ""
    _is_in_quotes = False

    def get_completion_args(self) -> tuple[list[str], str]:
        line = typed(split_arg_string(os.environ["COMP_WORDS"]), int(os.environ["COMP_CWORD"]))
        self._is_in_quotes = _has_open_quote(os.environ["COMP_WORDS"])
        is_option = line.kept.startswith("-")
        self._kept = line.kept.partition("=")[2] if is_option else line.kept
        return line.complete[1:], line.incomplete

    def get_completions(self, args: list[str], incomplete: str) -> list[CompletionItem[Any]]:
        items = super().get_completions(args, incomplete)
        if self._is_in_quotes:
            return [
                each for each in items if each.type != "plain" or not _SPECIAL_IN_QUOTES.search(each.value)
            ]
        return items

    def format_completion(self, item: CompletionItem[Any]) -> str:
        text = str(item.value).removeprefix(self._kept)
        if not self._is_in_quotes:
            text = _SPECIAL.sub(r"\\\g<0>", text)
        return f"{item.type},{text}"


def _has_open_quote(line: str) -> bool:
    try:
        shlex.split(f"{line} ")  # The space completes a trailing backslash.
    except ValueError:
        return True
    return False


class Zsh(ZshComplete):
    """Completion for zsh, using ZSH_SCRIPT."""

    source_template = ZSH_SCRIPT


class Fish(FishComplete):
    """Completion for fish, using FISH_SCRIPT."""

    source_template = FISH_SCRIPT


def register() -> None:
    """Replace click's completion classes for bash, zsh and fish with this module's."""
    for kind in (Bash, Zsh, Fish):
        add_completion_class(kind)
