"""Output for the operator: results on stdout, progress and errors on stderr.

A pipe gets one plain line for each message and each row. A terminal gets the same
text in its width, with colours, and a sign of life while a task waits.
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
