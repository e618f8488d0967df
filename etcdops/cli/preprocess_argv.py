"""Prepares the words of a command line that Invoke would misread: a time without
quotes, and keys and values that begin with a dash."""

from __future__ import annotations

import re
from collections.abc import Sequence

# Stands before a word that is no flag, whatever it looks like. Nobody can type it.
LITERAL_MARKER = "\0"
KEY_TASKS = {"keys", "get", "put", "del", "watch", "who", "restore-keys", "config"}
DASH_HINT = "a key or a value that begins with a dash stands after --, flags before it"
# -5, -dash/a, -----BEGIN, '- item'; but -f/etc/a.yaml is a flag with its value
DASHED_LITERAL = re.compile(r"-[\d.\s]|---|-(?!f)[^=]*[/\s]")
TIME_FLAGS = ("--at", "--since", "--time", "--date")
# What belongs to the time before it, also if they do not make one together
TIME_CONTINUATION = re.compile(
    r"\d\d?[:.h]\d\d(?!\.\d+\.)[\d:.,+-]*"
    r"|[ap]m|ago|morning|(after)?noon|evening|(mid)?night",
    re.IGNORECASE,
)


def prepare(words: Sequence[str], argv: list[str]) -> list[str]:
    """The ``words`` from the name of a task to ``--``, for Invoke's parser.

    A task that takes keys also gets those after ``--``. That is removed from ``argv``
    then, because other tasks refuse it.
    """
    if _forwards_arguments(words, argv):
        end = argv.index("--") if "--" in argv else len(argv)
        argv.insert(end - len(words) + 1, "--")
        return [words[0]]
    joined = _join_times(words)
    if not words or words[0] not in KEY_TASKS:
        return joined
    prepared = [part for word in joined for part in _mark_literal(word)]
    if "--" in argv:
        prepared += [LITERAL_MARKER + word for word in argv[argv.index("--") + 1 :]]
        argv[:] = [word for word in argv if word != "--"]
    return prepared


def _forwards_arguments(words: Sequence[str], argv: Sequence[str]) -> bool:
    """Return whether all words after the task belong to etcdctl or ssh.

    For these tasks the two dashes are optional: `inv etcdctl member list`.
    """
    if len(words) < 2 or words[0] not in ("etcdctl", "ssh"):
        return False
    # as in `inv etcdctl -f FILE -- member list`
    has_own_flag = "--" in argv and words[1].startswith("-")
    return not has_own_flag and words[1] not in ("-h", "--help")


def _mark_literal(word: str) -> list[str]:
    if DASHED_LITERAL.match(word):
        return [LITERAL_MARKER + word]
    # Invoke takes the --hex in --value=--hex for the next flag
    if with_value := re.fullmatch(r"(--[a-z]+)=(-.*)", word, re.DOTALL):
        return [with_value[1], LITERAL_MARKER + with_value[2]]
    return [word]


def _join_times(words: Sequence[str]) -> list[str]:
    """Make one word of ``--since 2026-12-26 04:49``, or 04:49 would be a prefix."""
    joined: list[str] = []
    rest = list(words)
    while rest:
        word = rest.pop(0)
        flag, _, value = word.partition("=")
        time = value if flag in TIME_FLAGS else ""
        is_restore_argument = "restore" in joined and not word.startswith("-")
        if is_restore_argument or (joined and joined[-1] in TIME_FLAGS):
            time = word
        extra_count = _count_time_words(time, rest) if time else 0
        joined.append(" ".join([word, *rest[:extra_count]]))
        del rest[:extra_count]
    return joined


def _count_time_words(first_word: str, following: Sequence[str]) -> int:
    """How many of the ``following`` words belong to the time that starts with
    ``first_word``."""
    # --list and completion must not wait for this module
    from etcdops.remote.runs.time_formats import is_time, matches_time_format

    count = 0
    text = first_word
    for number, word in enumerate(following, 1):
        if word.startswith("--"):  # to compile all spellings takes 50 ms
            break
        is_continuation = TIME_CONTINUATION.fullmatch(word) and number == count + 1
        if matches_time_format(f"{text} {word}") or (is_continuation and is_time(text)):
            count = number
        text += f" {word}"
    return count
