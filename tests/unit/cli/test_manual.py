"""Links to the manual are short and resolve to the right section."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from etcdops import paths, program_name
from etcdops.cli import manual
from etcdops.cli.program import Inv
from etcdops.errors import UsageError
from etcdops.program_name import with_typed_name

PIPX = ".local/pipx/venvs/etcdops/lib/python3.11/site-packages/etcdops/docs"
PAGE = """# Title
## If `pki/` is lost
```sh
# a comment
```
### Deeper
text
## Next
end
"""


def test_installed_program_links_through_the_help_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    installed = shutil.copytree(program_name.MANUAL_DIR, tmp_path / PIPX)
    monkeypatch.setattr(program_name, "MANUAL_DIR", installed)
    monkeypatch.setattr(program_name, "NAME", "etcdops")
    monkeypatch.setattr(program_name, "_options", ["-f", "other.yaml"])
    monkeypatch.chdir(tmp_path)
    shown = with_typed_name("docs/runbook.md#check-data-consistency")
    assert shown == "etcdops help docs/runbook.md#check-data-consistency"
    assert with_typed_name(shown) == shown  # upkeep's errors are rendered twice
    with pytest.raises(SystemExit) as end:
        Inv().run(shlex.split(shown))
    printed = capsys.readouterr().out
    assert end.value.code == 0
    assert printed.startswith("## Check data consistency\n")
    assert printed in (installed / "runbook.md").read_text()


def test_short_manual_path_is_shown_as_a_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(paths.ROOT / "tests")
    assert with_typed_name("see docs/runbook.md") == "see ../docs/runbook.md"


def test_each_link_in_the_code_can_be_read() -> None:
    code = "".join(path.read_text() for path in paths.PACKAGE.rglob("*.py"))
    links = set(re.findall(r"docs/[\w-]+\.md(?:#[\w-]+)?[.,;:)]?", code))
    assert {manual.read(link)[0] for link in links} == {"#"}


@pytest.mark.parametrize(
    ("anchor", "first", "last"),
    [("if-pki-is-lost", 1, 6), ("deeper", 5, 6), ("next", 7, 8), ("a-comment", 0, -1)],
)
def test_a_section_has_its_subsections(anchor: str, first: int, last: int) -> None:
    lines = manual.section(PAGE, anchor).splitlines()
    assert lines == PAGE.splitlines()[first : last + 1]


@pytest.mark.parametrize(
    ("link", "way"),
    [("nite.md", "runbook.md"), ("runbook.md#no", "inv help runbook.md")],
)
def test_invalid_link_gets_a_hint(link: str, way: str) -> None:
    with pytest.raises(UsageError) as caught:
        manual.read(link)
    assert way in caught.value.hint
