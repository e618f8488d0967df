"""Output for the operator: results on stdout, progress and errors on stderr.

Tasks print through a ``Reporter``. A pipe or file gets one plain line per message or
table row. A terminal gets the same text wrapped to its width, with colors, and a
spinner while a task is waiting.
"""

from etcdops.output.reporter import MANY_CHANGES, Progress, Reporter
from etcdops.output.spinner import spinner
from etcdops.output.streams import discard, ignore_write_errors
from etcdops.output.terminal import Style
from etcdops.output.text import (
    KIB,
    MIB,
    count,
    error_lines,
    format_duration,
    format_size,
    group_by_line,
    one_line,
    printable,
)

__all__ = [
    "KIB",
    "MANY_CHANGES",
    "MIB",
    "Progress",
    "Reporter",
    "Style",
    "count",
    "discard",
    "error_lines",
    "format_duration",
    "format_size",
    "group_by_line",
    "ignore_write_errors",
    "one_line",
    "printable",
    "spinner",
]
