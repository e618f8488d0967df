"""What the Tab key offers: tasks, flags, members, backups, settings and applications.

Only files of this machine are read, so no host and no store is waited for.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

from invoke.parser import Argument, ParserContext

from etcdops.cli import help_text
from etcdops.cli.parser import UNSUPPORTED_FLAGS, TaskContext
from etcdops.errors import OpsError

CONFIG_FLAGS = ("-f", "--config")
# Each calls the program as it was typed, with the words up to the cursor. The last
# word is empty after a space. Any Invoke project answers --complete, so its `inv` is
# completed as before.
SCRIPTS = {
    "bash": r"""_complete_etcdops() {
    local offers offer
    offers=$("${1/#\~/$HOME}" --complete -- "${COMP_WORDS[@]:0:COMP_CWORD+1}")
    COMPREPLY=()
    while read -r offer; do
        if [[ $offer && $offer == "$2"* ]]; then COMPREPLY+=("$offer"); fi
    done <<<"$offers"
}
complete -F _complete_etcdops -o default etcdops inv ./inv""",
    "zsh": r"""_complete_etcdops() {
    local typed at
    read -cA typed
    read -cn at
    reply=($(${~typed[1]} --complete -- "${(@)typed[1,at]}"))
}
compctl -K _complete_etcdops + -f etcdops inv""",
    "fish": r"""function __complete_etcdops
    set -l typed (commandline --cut-at-cursor --current-process --tokenize)
    set -l word (commandline --cut-at-cursor --current-token)
    $typed[1] --complete -- $typed "$word"
end
complete -c etcdops -c inv --no-files --arguments '(__complete_etcdops)'""",
}


def candidates(
    typed: Sequence[str],
    core: ParserContext,
    tasks: Sequence[str],
    context_of: Callable[[str], TaskContext],
    config: Path,
) -> list[str]:
    """What may stand for the last of the ``typed`` words; the shell filters it.

    ``core`` has the flags of the program. With no offer, the shell offers files.
    """
    *before, word = _split_at_equals(typed) or [""]
    name = next((token for token in before if token in tasks), "")
    if not name and word in tasks:
        # The scripts of earlier releases leave out the empty word after a space.
        longer = [task for task in tasks if task.startswith(word)]
        task_candidates = candidates([*typed, ""], core, tasks, context_of, config)
        return longer + [
            candidate for candidate in task_candidates if candidate not in tasks
        ]
    context = context_of(name) if name else core
    if word.startswith("-"):
        flags = [*context.flags, *context.inverse_flags]
        return [
            flag
            for flag in flags
            if flag.startswith("--") and flag[2:] not in UNSUPPORTED_FLAGS
        ]
    if not isinstance(context, TaskContext):
        return [] if before and before[-1] in CONFIG_FLAGS else sorted(tasks)
    words = before[before.index(name) + 1 :]
    if name == "ssh":  # it reads its words by itself
        return [] if words else ["all", *_values_for_metavar("MEMBER", config)]
    argument = _argument_after(words, context)
    if not argument:
        return sorted(tasks)
    # zsh and fish take --snapshot=la for one word
    flag, equals, _ = typed[-1].rpartition("=")
    start = flag + equals if flag else ""
    metavar = help_text.metavar_for(context, argument)
    return [start + value for value in _values_for_metavar(metavar, config)]


def config_argument(typed: Sequence[str]) -> str | None:
    """The file that ``-f`` names among the ``typed`` words."""
    words = _split_at_equals(typed)
    for flag, value in pairwise(words[:-1]):
        if flag in CONFIG_FLAGS:
            return str(Path(value).expanduser())
    return None


def _split_at_equals(typed: Sequence[str]) -> list[str]:
    """``--at 9`` for ``--at=9``, and for ``--at = 9``, which bash makes of that."""
    words: list[str] = []
    for word in typed:
        if word != "=":
            words += word.split("=", 1) if word.startswith("--") else [word]
    return [*words, ""] if typed and typed[-1] == "=" else words


def _argument_after(words: Sequence[str], context: TaskContext) -> Argument | None:
    """The argument whose value follows these ``words`` of a task."""
    positionals = [
        argument
        for argument in context.positional_args
        if argument.name != context.optional
    ]
    if context.optional:
        positionals.append(context.args[context.optional])
    pending_flag = None
    for word in words:
        if pending_flag:
            pending_flag = None
        elif word in context.flags:
            flag = context.flags[word]
            pending_flag = flag if flag.takes_value else None
        elif len(positionals) > 1 or not context.variadic:
            positionals = positionals[1:]
    return pending_flag or next(iter(positionals), None)


def _values_for_metavar(metavar: str, path: Path) -> list[str]:
    """The values of a ``metavar``; none if the config.yaml at ``path`` has a mistake."""
    if metavar not in {"APPLICATION", "BACKUP", "MEMBER", "SETTING"}:
        return []
    # these take a third of a second
    from etcdops.config.keys import all_keys
    from etcdops.config.load import load_config

    with suppress(OpsError, OSError):
        config = load_config(path)
        if metavar == "MEMBER":
            return list(config.names)
        if metavar == "SETTING":
            return all_keys(config.cluster.version)
        if metavar == "APPLICATION":
            directories = config.resolve(config.pki.dir).glob("clients/[!.]*")
            return sorted(directory.name for directory in directories)
        manifests = config.resolve(config.backup.dir).glob("[!.]*-r*.json")
        return ["latest", *sorted(manifest.stem for manifest in manifests)]
    return []
