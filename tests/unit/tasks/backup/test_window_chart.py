"""The chart of the recovery window, drawn from synthetic stores."""

import os
import re
import subprocess
import sys
from io import BytesIO, TextIOWrapper
from pathlib import Path

import pytest

from etcdops.output.terminal import TerminalInfo, width_of
from etcdops.paths import ROOT
from etcdops.recovery.plan.catalog import Catalog
from etcdops.recovery.plan.coverage import NO_DAMAGE, Damage
from etcdops.recovery.plan.recovery_window import stored_window
from etcdops.recovery.store.local import LocalStore
from etcdops.remote.runs.run import Run
from etcdops.tasks.backup.list_backups import list_, timeline_bars
from etcdops.tasks.backup.window_chart import draw
from tests.support.builders.wal_archives import (
    HERE,
    HOUR,
    THERE,
    at,
    base,
    catalog,
    file,
    record,
)
from tests.support.fakes.fleet import PresetFleet
from tests.support.recordings.snapshots import NOW, manifest, no_progress, put

GOLDEN = Path(__file__).with_name("window_charts.txt")
CONFIG = f"""
cluster: {{name: prod, version: 3.6.16}}
members: [{{name: etcd01, address: {HERE}}}]
backup: {{dir: store}}
"""
# Ages are in hours.
SECOND = 1 / 3600
DAY = 24
IDS = [f"{number}e9e05c52164694d" for number in range(1, 7)]


pytestmark = pytest.mark.usefixtures("in_berlin")


def restored(number: int, hours_ago: float):
    return record(
        IDS[number],
        "restore",
        NOW - hours_ago * HOUR,
        parent=IDS[number - 1],
        fork_revision=1798261075501609,
    )


def store(*timelines: list[tuple[float, ...]], records=()) -> Catalog:
    """Return a store with these ranges of WAL on each timeline.

    A range consists of the ages of its backups in hours, and then the age of its end.
    """
    files, backups, entry = [], [], 10
    for id_, ranges in zip(IDS, timelines, strict=False):
        for *ages, end in ranges:
            for age, until in zip(ages, [*ages[1:], end], strict=True):
                backups.append(base(entry, age, cluster_id=id_))
                files.append(file(entry + 1, entry + 10, until, cluster_id=id_))
                entry += 10
            entry += 10
    return catalog(files, backups, records)


def chart(stored: Catalog, terminal: TerminalInfo, damage: Damage = NO_DAMAGE):
    bars = list(timeline_bars(stored, damage))
    return draw(bars, stored_window(stored, damage), terminal)


STORES = {
    "one backup": catalog(backups=[base(10, 5)]),
    "no WAL archive": catalog(backups=[base(100 - age, age) for age in (72, 24, 1)]),
    "seconds": store([(4 * SECOND, 0)]),
    "a year with a gap of one second": store(
        [(365 * DAY, 200 * DAY, 100 * DAY + SECOND), (100 * DAY, 0)]
    ),
    "a gap in the first and in the last cell": store([(1000, 999), (998, 2), (1, 0)]),
    "backups before the window": catalog(
        [file(21, 30, 0)], [base(10, 300 * DAY), base(20, 7 * DAY)]
    ),
    "a gap and a restore": store(
        [(168, 144, 130), (120, 96, 72, 60)],
        [(47.9, 24, 0)],
        records=[restored(1, 48)],
    ),
    "many timelines": store(
        *([(age - 0.1, age - 9)] for age in range(60, 0, -10)),
        records=[
            *(restored(number, 60 - 10 * number) for number in range(1, 5)),
            record(IDS[5], "deploy", NOW - 10 * HOUR),
        ],
    ),
}
TERMINALS = {
    "ASCII": TerminalInfo(80, has_unicode=False),
    "60 columns": TerminalInfo(60),
    "40 columns": TerminalInfo(40),
}


def test_charts_match_the_golden_file() -> None:
    charts = {name: chart(stored, TerminalInfo(80)) for name, stored in STORES.items()}
    for name, terminal in TERMINALS.items():
        charts[name] = chart(STORES["a gap and a restore"], terminal)
    text = "\n".join("\n".join([f"# {name}", *charts[name], ""]) for name in charts)
    assert text == GOLDEN.read_text(encoding="utf-8")


@pytest.mark.parametrize("stored", STORES.values(), ids=STORES.keys())
def test_chart_fits_and_shows_gaps_at_any_width(stored: Catalog) -> None:
    has_gap = len(stored_window(stored)) > 1
    for width in range(1, 130):
        lines = chart(stored, TerminalInfo(width, has_unicode=False))
        assert max(map(width_of, lines)) <= max(width, 34)
        assert "".join(lines).isascii()
        bars, _ = "\n".join(lines).split("+", 1)
        assert ("x" in bars) is has_gap


def test_a_pipe_gets_the_chart_for_80_columns() -> None:
    stored = STORES["a gap and a restore"]
    assert chart(stored, TerminalInfo()) == chart(stored, TerminalInfo(80))


def test_damaged_and_future_backups_are_not_drawn() -> None:
    intact, damaged, future = base(10, 5), base(20, 3), base(30, -900)
    damage = Damage({damaged.name: "is truncated"})
    stored = catalog(backups=[intact, damaged, future])
    (bar,) = timeline_bars(stored, damage)
    assert bar.backups == [intact.taken]


def test_narrow_listing_marks_the_backups_of_another_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(TerminalInfo, "of", lambda stream: TerminalInfo(60))
    path = put(tmp_path / "config.yaml", CONFIG.encode())
    source = put(tmp_path / "source", b"data")
    for id_, address, hours in (("a", HERE, 2), ("b", THERE, 1)):
        backup = manifest(
            b"data", age=hours * HOUR, cluster_id=id_, members=at(address)
        )
        LocalStore(tmp_path / "store").add(source, backup, no_progress)
    list_(Run(path, _fleet=PresetFleet({})))
    lines = capsys.readouterr().out.splitlines()
    assert "member" not in lines[1]
    assert [lines[number].split()[-1] for number in (1, 3, 4)] == ["own", "no", "yes"]
    assert "backups, by timeline:" not in lines
    assert any(re.match(r"(\S.*)?restore --at", line) for line in lines)
    assert not any("--timeline" in line for line in lines)


@pytest.mark.parametrize(
    ("locale", "has_unicode"),
    [
        ({"LANG": "C.UTF-8"}, True),
        ({"LANG": "C", "LC_CTYPE": "C.utf8"}, True),
        ({"LANG": "C", "LC_CTYPE": "C.UTF-8", "PYTHONUTF8": "0"}, True),
        ({"LC_ALL": "not_INSTALLED.UTF-8"}, True),
        ({"LANG": "C"}, False),
        ({"LANG": "C.UTF-8", "LC_ALL": "POSIX"}, False),
    ],
)
def test_the_c_locale_gets_ascii(locale: dict[str, str], has_unicode: bool) -> None:
    code = (
        "import sys; from etcdops.output.terminal import TerminalInfo;"
        " print(TerminalInfo.of(sys.stdout).has_unicode)"
    )
    output = subprocess.check_output(
        [sys.executable, "-c", code],
        env={"PATH": os.defpath, **locale},
        cwd=ROOT,
        text=True,
        timeout=60,
    )
    assert output == f"{has_unicode}\n"


def test_latin_1_locale_gets_ascii_although_python_writes_utf_8(monkeypatch):
    monkeypatch.setenv("LC_ALL", "de_DE")
    monkeypatch.setattr("locale.getencoding", lambda: "ISO-8859-1")
    assert not TerminalInfo.of(TextIOWrapper(BytesIO(), "utf-8")).has_unicode
