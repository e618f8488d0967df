"""Advice to make a manual change is harmless, or a test on real hosts follows it."""

from pathlib import Path

import pytest

from etcdops.paths import ROOT
from tests.support.manual_advice import find_advice

LIST = "tests/unit/manual_advice.txt"
SEPARATOR = " => "
LINES = [
    line
    for line in (ROOT / LIST).read_text().splitlines()
    if line and not line.startswith("#")
]
MARKS = dict(line.rsplit(SEPARATOR, 1) for line in LINES)
WITHOUT_TEST = {"harmless", "not-advice"}
ON_REAL_HOSTS = ("lab", "chaos", "selinux")


def is_test_on_real_hosts(mark: str) -> bool:
    """Return whether ``mark``, such as lab/test_a.py::test_b, names such a test."""
    file, _, name = mark.partition("::")
    path = ROOT / "tests" / file
    if file.partition("/")[0] not in ON_REAL_HOSTS or not path.is_file():
        return False
    return name.startswith("test_") and f"\ndef {name}(" in path.read_text()


def test_all_advice_is_listed() -> None:
    found = find_advice(ROOT)
    changes = [f"add:    {key}{SEPARATOR}MARK" for key in sorted(found - {*MARKS})]
    changes += [
        f"remove: {key}{SEPARATOR}{MARKS[key]}" for key in sorted({*MARKS} - found)
    ]
    if changes:
        heading = f"update {LIST}; see CONTRIBUTING.md#give-safe-advice"
        pytest.fail("\n".join([heading, *changes]), pytrace=False)


def test_each_mark_is_known_or_names_a_test_on_real_hosts() -> None:
    marks = {*MARKS.values()} - WITHOUT_TEST
    unknown = sorted(mark for mark in marks if not is_test_on_real_hosts(mark))
    assert unknown == [], f"correct these marks in {LIST}"


def test_advice_is_listed_once_in_order() -> None:
    keys = [line.rpartition(SEPARATOR)[0] for line in LINES]
    assert keys == sorted({*keys}), f"keep {LIST} sorted, without duplicates"


@pytest.mark.parametrize(
    ("path", "text", "expected"),
    [
        (
            "etcdops/a.py",
            'f"mount a disk at {path}"',
            "etcdops/a.py: mount a disk at {}",
        ),
        ("etcdops/a.py", 'x = "first `mv /a /b`"', "etcdops/a.py: first mv /a /b"),
        ("etcdops/a.py", '["sed", "-i", script]', "etcdops/a.py: sed -i {}"),
        ("etcdops/a.py", 'x = "to restart it: `inv restart`"', None),
        ("etcdops/a.py", '"""Stop etcd."""', None),
        ("etcdops/a.py", 'host.run("systemctl stop etcd")', None),
        ("etcdops/pki/a.py", 'x = "move this CA"', "etcdops/pki/a.py: move this CA"),
        ("files/a.sh", 'echo "restart etcd"', "files/a.sh: restart etcd"),
        ("docs/a.md", "# A disk\nWait. Stop\netcd.\n# Other\n", "docs/a.md#a-disk"),
    ],
)
def test_advice_is_found_in_commands_and_in_words(
    tmp_path: Path, path: str, text: str, expected: str | None
) -> None:
    (tmp_path / path).parent.mkdir(parents=True)
    (tmp_path / path).write_text(text)
    assert find_advice(tmp_path) == ({expected} if expected else set())
