"""dev.pictures: render the terminal images in docs/images from real lab output."""

import itertools
import os
import re
import shlex
import subprocess
import tempfile
import termios
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops.errors import OpsError
from etcdops.paths import DATA_DIR, LAB, ROOT
from etcdops.tasks.lab import lab_tasks

if TYPE_CHECKING:
    from rich.text import Text

    from etcdops.remote.runs.run import Run

IMAGES_DIR = ROOT / "docs" / "images"
WIDTH = 100  # columns; the same in every image, to keep the font size uniform
TASK_TIMEOUT = 300  # seconds
SCENE_SECONDS = 4  # per command in an animation
RECORD_SECONDS = 65
WRITE_KEYS = r"""
export ETCDCTL_CACERT=/etc/etcd/ssl/ca.pem ETCDCTL_CERT=/etc/etcd/ssl/client.pem
export ETCDCTL_KEY=/etc/etcd/ssl/client-key.pem
for first in $(seq 1 100 10412); do
    last=$((first + 99))
    [ $last -le 10412 ] || last=10412
    { echo; seq $first $last | sed 's|.*|put /school/pupil/& &|'; echo; echo; } |
        etcdctl txn >/dev/null || exit
done
"""

# rich's own template references fonts by URL, which every reader would download.
TEMPLATE = """\
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}"
  width="{width}" height="{height}" role="img">
<style>
.{unique_id}-matrix {{
  font-family: ui-monospace, SFMono-Regular, Menlo, Consolas, "DejaVu Sans Mono",
    "Liberation Mono", monospace;
  font-size: {char_height}px;
  line-height: {line_height}px;
}}
{styles}
</style>
<defs>
{lines}
</defs>
{chrome}
<g transform="translate({terminal_x}, {terminal_y})">
{backgrounds}
<g class="{unique_id}-matrix">
{matrix}
</g>
</g>
</svg>
"""
BACKGROUND, FOREGROUND = (22, 27, 34), (214, 222, 232)
ANSI = [
    BACKGROUND,
    (255, 123, 114),
    (86, 211, 100),
    (227, 179, 65),
    (121, 192, 255),
    (210, 168, 255),
    (86, 212, 221),
    FOREGROUND,
]


def draw_all(run: Run) -> None:
    """Create a lab, deploy a cluster, render the tasks' output, and delete the lab.

    The hosts and certificates are new, so the images show a first run.
    """
    lab = lab_tasks.open_lab(run)
    lab.down()
    lab_tasks.up(run, 3, "", plain=True)
    try:
        with tempfile.TemporaryDirectory() as directory:
            # Messages show the program name as typed, which should be ./inv.
            Path(directory, "inv").symlink_to(ROOT / "inv")
            _draw_in(run, Path(directory) / "config.yaml")
    finally:
        lab.down()


def _draw_in(run: Run, config: Path) -> None:
    from etcdops.remote.runs.run import Run

    text = lab_tasks.CONFIG.read_text(encoding="utf-8")
    for name in ("id_ed25519", "known_hosts"):
        text = text.replace(f": {name}\n", f": {LAB / name}\n")
    config.write_text(text, encoding="utf-8")
    _draw(run, config, "deploy", ["deploy"])
    _draw(run, config, "status", ["status"])
    _draw_undo(run, config)
    config.write_text(
        text.replace(
            "\nmembers:", "\n  settings: {quota-backend-bytes: 4294967296}\nmembers:", 1
        )
    )
    _draw(run, config, "dry-run", ["deploy", "--dry-run"])
    config.write_text(text, encoding="utf-8")
    cluster = Run(config, run.ui)
    try:
        cluster.fleet.on(
            "etcd03",
            lambda host: host.run(f"systemctl stop etcd; mv {DATA_DIR} {DATA_DIR}.old"),
        )
    finally:
        cluster.close()
    _draw(run, config, "refused", ["deploy"])


def _draw_undo(run: Run, config: Path) -> None:
    """Render the README's animation of deleting, finding and restoring keys."""
    from etcdops.remote.runs.run import Run

    cluster = Run(config, run.ui)
    try:
        cluster.fleet.on(
            "etcd01", lambda host: host.run(WRITE_KEYS, timeout=TASK_TIMEOUT)
        )
    finally:
        cluster.close()
    # Compact, so that the history contains only the deletion below.
    _output(config, ["compact", "--keep=0"])
    # Wait for the hosts' once-a-minute timer to run. snapshot.changes needs its record
    # to name the client. RECORD_SECONDS covers one full interval.
    time.sleep(RECORD_SECONDS)
    scenes = ["del /school/ --prefix --yes", "snapshot.changes"]
    shown = [(command, _output(config, command.split())) for command in scenes]
    changes = shown[-1][1]
    match = re.search(r"(restore-keys [^\n\x1b]*)", changes)
    assert match, changes
    undo_command = f"{match[1].strip()} --yes"
    shown.append((undo_command, _output(config, shlex.split(undo_command))))
    svg = animation(
        [(f"./inv {command}", _without_steps(output)) for command, output in shown]
    )
    (IMAGES_DIR / "undo.svg").write_text(svg, encoding="utf-8")


def _without_steps(output: str) -> str:
    """Return ``output`` without the task's progress lines."""
    lines = output.splitlines()
    return "\n".join(line for line in lines if not re.search("==> |^    prod", line))


def _draw(run: Run, config: Path, name: str, argv: Sequence[str]) -> None:
    path = IMAGES_DIR / f"{name}.svg"
    run.ui.step(f"Draw {path.relative_to(ROOT)}")
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(
        picture(f"./inv {' '.join(argv)}", _output(config, argv)), encoding="utf-8"
    )


def _output(config: Path, argv: Sequence[str]) -> str:
    """Run a task in a pseudo-terminal and return its visible output, with colors."""
    reader, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, WIDTH))
    process = subprocess.Popen(
        ["timeout", str(TASK_TIMEOUT), "./inv", *argv],
        env={**os.environ, "TERM": "xterm-256color", "NO_COLOR": ""},
        stdin=subprocess.DEVNULL,
        stdout=terminal,
        stderr=terminal,
        cwd=config.parent,  # so that suggested commands need no -f
    )
    os.close(terminal)
    received = b""
    with suppress(OSError):  # EIO means that the task has exited
        while chunk := os.read(reader, 65536):
            received += chunk
    os.close(reader)
    # Drop the spinner, which erases itself with a carriage return.
    lines = [line.rpartition("\r")[2] for line in received.decode().split("\r\n")]
    output = "\n".join(lines).replace(f"{config.parent}/", "")
    if process.wait() not in {0, 3}:
        raise OpsError(
            f"'inv {' '.join(argv)}' exited with status {process.returncode}:"
            f" {output.strip()}"
        )
    return output


def picture(command: str, output: str) -> str:
    """Return an SVG of a terminal that shows ``command`` and its ANSI ``output``."""
    return _terminal([_scene(command, output)])


def animation(scenes: Sequence[tuple[str, str]]) -> str:
    """Return a looping SVG that reveals each command and its output in turn."""
    shown = [_scene(command, output) for command, output in scenes]
    svg = _terminal(shown)
    first = 0
    for number, scene in enumerate(shown):
        for line in range(first, first + len(scene)):
            # rich puts each <text> element's line number in its clip-path attribute.
            svg = re.sub(
                rf'<text (?=[^>]*-line-{line}\)")', f'<text data-scene="{number}" ', svg
            )
        first += len(scene)
    seconds = SCENE_SECONDS * (len(scenes) + 1)
    rules = [
        f'[data-scene="{number}"] {{ animation: scene{number} {seconds}s infinite }}\n'
        f"@keyframes scene{number} {{ 0%, {share:.1f}% {{ opacity: 0 }}"
        f" {share + 1:.1f}%, 100% {{ opacity: 1 }} }}"
        for number in range(1, len(scenes))
        for share in [100 * number / (len(scenes) + 1)]
    ]
    return svg.replace("</style>", "\n".join([*rules, "</style>"]), 1)


def _scene(command: str, output: str) -> list[Text]:
    """Return the lines of a prompt and its output, wrapped to the terminal width."""
    from rich.console import Console
    from rich.text import Text

    lines: list[Text] = []
    for line in Text.from_ansi(output).split("\n"):
        line.rstrip()
        lines.extend(line.wrap(Console(), WIDTH) or [line])
    while lines and not lines[-1]:
        lines.pop()
    # The trailing empty line leaves room for descenders in the last line.
    return [Text.assemble(("$ ", "green"), (command, "bold")), *lines, Text()]


def _terminal(scenes: Sequence[Sequence[Text]]) -> str:
    from rich.console import Console
    from rich.terminal_theme import TerminalTheme

    with Path(os.devnull).open("w") as devnull:
        console = Console(
            record=True, width=WIDTH, file=devnull, force_terminal=True, highlight=False
        )
        for line in itertools.chain(*scenes):
            console.print(line)
    theme = TerminalTheme(BACKGROUND, FOREGROUND, ANSI)
    return console.export_svg(
        title="", theme=theme, code_format=TEMPLATE, font_aspect_ratio=0.6
    )
