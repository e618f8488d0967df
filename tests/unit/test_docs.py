"""The manual's tasks, settings, defaults, links and examples match the code."""

import re
import shlex
import sys
from collections.abc import Iterator
from contextlib import suppress
from datetime import timedelta
from itertools import pairwise
from pathlib import Path
from typing import Any, get_args, get_origin
from xml.etree import ElementTree

import pytest
from pydantic import BaseModel
from pydantic_core import PydanticUndefined
from ruamel.yaml import YAML

import tasks
from dev import pictures, task_reference
from etcdops import paths, program_name
from etcdops.config.load import parse_config
from etcdops.config.settings import Config
from etcdops.errors import OpsError
from etcdops.formats.etcd import releases
from etcdops.pki.keystore import Keystore
from etcdops.tasks.status.collect import PROBES
from etcdops.tasks.status.health import health
from etcdops.tasks.status.members import members
from etcdops.tasks.status.status import status
from tests.support import tutorial
from tests.support.builders.cluster_state import config, view
from tests.support.builders.probes import asked
from tests.support.builders.runs import build_run
from tests.support.fakes.fleet import PresetFleet
from tests.support.fakes.parse_only_cli import ParseOnlyInv
from tests.support.json_manual import ROOT, documented
from tests.support.phrases import python_text

PAGES = sorted([*ROOT.glob("*.md"), *(ROOT / "docs").glob("*.md")])
HANDWRITTEN = [page for page in PAGES if page != task_reference.PAGE]
MANUAL = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]
IMAGES = sorted((ROOT / "docs" / "images").glob("*.svg"))
TASKS = set(tasks.ns.task_names)
BASE = "cluster: {name: a, version: 3.6.14}\nmembers: [{name: a, address: 192.0.2.1}]\n"

LATEST_PATCHES = tuple(releases.LATEST_PATCHES.values())

# Placeholders and example values in a quoted message.
STANDS_FOR = r"\.\.\.|/\S+|plain http|\b(?!CA\b)[A-Z]+\b|\b\d[\d.]*|, and "
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
each_page = pytest.mark.parametrize("page", HANDWRITTEN, ids=lambda page: page.name)


def anchors(page: Path) -> set[str]:
    """Return the anchors that GitHub generates for the headings of a page."""
    headings = re.findall(r"^#+ (.*)$", FENCE.sub("", page.read_text()), re.MULTILINE)
    return {
        re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        for heading in headings
    }


@pytest.mark.parametrize("version", LATEST_PATCHES)
def test_limits_page_names_the_latest_etcd_releases(version: str) -> None:
    page = (ROOT / "docs/limits.md").read_text()
    assert version in page, "list it in docs/limits.md, as tested or as untested"


@pytest.mark.parametrize("name", ["README.md", "docs/limits.md"])
def test_page_states_the_supported_etcd_versions(name: str) -> None:
    supported = f"{releases.SUPPORTED_MINORS[0]} to {releases.SUPPORTED_MINORS[-1]}"
    assert supported in (ROOT / name).read_text(), f"write '{supported}' in {name}"


@pytest.mark.parametrize(
    ("pages", "budget"),
    [(HANDWRITTEN, 59_416), ([ROOT / "DESIGN.md"], 3_000)],
    ids=["all", "design"],
)
def test_documents_fit_their_word_budget(pages: list[Path], budget: int) -> None:
    words = sum(len(page.read_text().split()) for page in pages)
    assert words <= budget, "remove repetition, or move a reason next to its code"


@pytest.mark.parametrize("name", ["docs/lab.md", "Vagrantfile"])
def test_virtualbox_advice_keeps_the_default_ranges(name: str) -> None:
    """A networks.conf replaces the ranges that the user's other machines are in."""
    assert "* 192.168.40.0/24 192.168.56.0/21 fe80::/10\n" in (ROOT / name).read_text()


def test_every_release_in_the_changelog_has_a_date() -> None:
    headings = re.findall(r"(?m)^## (\d.*)", (ROOT / "CHANGELOG.md").read_text())
    assert headings
    for heading in headings:
        assert re.fullmatch(r"\S+ \(\d{4}-\d\d-\d\d\)", heading), "add (YYYY-MM-DD)"


def test_files_named_in_the_design_exist() -> None:
    text = (ROOT / "DESIGN.md").read_text()
    named = re.findall(r"`(\w[\w/-]*\.(?:py|sh))`", text)
    sources = [*paths.PACKAGE.rglob("*.py"), *paths.FILES.rglob("*.sh")]
    missing = [
        name
        for name in named
        if not (ROOT / name).exists() and not any(path.match(name) for path in sources)
    ]
    assert missing == [], "update the file name in DESIGN.md"


def test_readme_links_to_every_page() -> None:
    readme, *pages = MANUAL
    index = readme.read_text().partition("## Documentation")[2]
    assert [page.name for page in pages if f"(docs/{page.name})" not in index] == [], (
        "add the page to the table in README.md"
    )


@pytest.mark.parametrize(
    "page",
    [page for page in MANUAL if page.name != "invoke.md"],
    ids=lambda page: page.name,
)
def test_manual_spells_the_program_consistently(page: Path) -> None:
    """It is ``./inv``, except where no project directory exists yet."""
    commands = re.findall(
        r"(?:`|\$ |^ {4,})((?:\S*/)?(?:inv|etcdops))\s([\w.-]+)",
        re.sub(r"etcdops .*(--snapshot=snapshot\.db|etcd-copy)", "", page.read_text()),
        re.MULTILINE,
    )
    others = [
        f"{program} {task}"
        for program, task in commands
        if program != "./inv" and task in TASKS - {"init", "adopt"}
    ]
    assert others == [], "write ./inv in the manual"


def test_readme_commands_are_part_of_the_tutorial() -> None:
    readme = (ROOT / "README.md").read_text()
    # tests/lab/packaging/test_install.py runs this command.
    (installation,) = re.findall(r"pipx install .*", readme)
    assert installation in (ROOT / "docs/install.md").read_text(), (
        "make README.md, docs/tutorial.md and docs/install.md agree"
    )
    assert installation in tutorial.PAGE, (
        "make README.md, docs/tutorial.md and docs/install.md agree"
    )

    blocks = [text for language, text in FENCE.findall(readme) if language == "sh"]
    lines = re.findall(r"(?m)^[^#\n].*", "".join(blocks))
    commands = tutorial.commands(tutorial.PAGE)
    # An iterator, so that each line has to come after the one before it.
    typed = (command.typed.removesuffix(" --yes") for command in commands)
    assert [line for line in lines if line not in typed] == [], (
        "make README.md, docs/tutorial.md and docs/install.md agree"
    )
    assert lines[-2].startswith("etcdops init --from="), (
        "make README.md, docs/tutorial.md and docs/install.md agree"
    )
    assert lines[-1] == "./inv restore latest", (
        "make README.md, docs/tutorial.md and docs/install.md agree"
    )


@pytest.mark.parametrize(
    ("printed", "is_shown"),
    [
        ("==> Look\ndone in 2 min: etcd02 is healthy\ngreen", True),
        ("done in 3 s: etcd01 is healthy\nblue\n", False),
        ("done in 3 s: etcd01 is not healthy\ngreen\n", False),
        ("done in 3 s: etcd01 is healthy\ngreen\nwarning: late\n", False),
    ],
)
def test_tutorial_output_may_differ_only_in_numbers(
    printed: str, is_shown: bool
) -> None:
    shown = ["...", "done in 4.1 s: etcd01 is healthy", "green"]
    assert tutorial.Command("./inv", shown).shows(printed) == is_shown


def test_documented_data_loss_follows_from_the_defaults() -> None:
    defaults = config()
    random_delay = defaults.upkeep.every / 10
    lost = defaults.backup.schedule.every + defaults.upkeep.every + random_delay
    hours = lost / timedelta(hours=1)
    assert f"**{hours:g} hours**" in (ROOT / "docs/recovery.md").read_text(), (
        "update the hours in docs/recovery.md"
    )


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_links_resolve(page: Path) -> None:
    broken = []
    for link in re.findall(r"\]\(([^)\s]+)\)", FENCE.sub("", page.read_text())):
        target, _, anchor = link.partition("#")
        file = (page.parent / target) if target else page
        if "://" not in link and not (
            file.exists() and (not anchor or anchor in anchors(file))
        ):
            broken.append(link)
    assert not broken, "correct these links, or restore their headings"


@each_page
def test_tasks_named_in_the_manual_exist(page: Path) -> None:
    text = page.read_text()
    named = re.findall(r"\binv(?: -f [^\s`]+)? ([a-z][\w.-]*)", text) + re.findall(
        r"`((?:lab|dev)\.[a-z]+)[` ]", text
    )
    # the nested collection and the custom task of docs/invoke.md
    known = {*TASKS, "help", "disk-usage"}
    assert {name.removeprefix("etcd.") for name in named} <= known, (
        "correct the task name on this page"
    )


def source_text() -> str:
    """Return the text of the code, the scripts and the templates."""
    sources = [*paths.PACKAGE.rglob("*.py"), *paths.FILES.rglob("*.*")]
    sources += paths.TEMPLATES.rglob("*.j2")
    return "\n".join(source.read_text() for source in sources)


def test_sections_named_in_messages_exist() -> None:
    named = set(re.findall(r"\b(docs/[\w-]+\.md)(?:#([\w-]+))?", source_text()))
    assert named
    for page, anchor in named:
        assert anchor in {"", *anchors(ROOT / page)}, page


def test_tasks_named_in_messages_and_help_exist() -> None:
    help_texts = [tasks.ns[name].__doc__ for name in TASKS]
    text = "\n".join([python_text(), *help_texts])
    named = set(re.findall(r"\binv (?!script\b)([a-z][a-z.-]*[a-z])", text))
    assert named - TASKS == {"help"}, "correct the task name in the message"


def typed_commands(page: Path) -> Iterator[list[str]]:
    """Yield the arguments of each ``./inv`` command on a page.

    Skip a task without arguments, which may be only a mention of the task.
    """
    block = re.compile(r"^(?: {4,}|\$ )(.*)$", re.MULTILINE)
    text = page.read_text()
    inline = re.findall(r"`([^`]+)`", block.sub("", FENCE.sub("", text)))
    for line in [*block.findall(text), *inline]:
        if "/inv " not in line:
            continue
        shell = shlex.shlex(line, posix=True, punctuation_chars=True)
        shell.whitespace_split = True
        words = [word.strip("[]") for word in shell]
        # a command ends at a semicolon, a pipe or a redirection
        ends = [n for n, word in enumerate(words) if not word.strip("();<>|&")]
        for begin, end in pairwise([-1, *ends, len(words)]):
            program, *typed = [*words[begin + 1 : end], ""]
            if program.endswith("/inv") and len(typed) > 2:
                yield typed[:-1]


@each_page
def test_parser_accepts_every_documented_command(
    page: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(program_name, "_options", [])
    for words in typed_commands(page):
        monkeypatch.setattr(sys, "argv", ["inv", *words])
        with suppress(SystemExit):
            ParseOnlyInv(name="inv", binary="inv").run(["inv", *words])
    assert capsys.readouterr().err == "", "correct the command in the manual"


def test_task_reference_is_current() -> None:
    assert task_reference.PAGE.read_text() == task_reference.page(), (
        "run `./inv dev.format`"
    )


def test_task_reference_has_the_help_of_every_task(
    capsys: pytest.CaptureFixture[str],
) -> None:
    sections = dict(re.findall(r"(?s)### `(.+?)`(.+?)```\n", task_reference.page()))
    assert sections.keys() == {name for name in TASKS if tasks.ns[name].spec.group}
    for name, section in sections.items():
        with suppress(SystemExit):
            ParseOnlyInv(name="inv", binary="inv").run(["inv", name, "--help"])
        printed = capsys.readouterr().out
        assert printed.startswith(f"Usage: inv {name}")
        assert {*re.findall(r"--[\w-]+", printed)} <= {
            *re.findall(r"--[\w-]+", section)
        }


def test_every_task_is_described() -> None:
    text = "".join(
        page.read_text() for page in HANDWRITTEN if page.name != "CHANGELOG.md"
    )
    described = set(re.findall(r"`(?:\./inv )?([\w.-]+)[` ]", text))
    assert TASKS - described == set(), (
        "describe the task on its subject's page in docs/"
    )


def keys(model: type[BaseModel], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield every setting under ``model``, with its default."""
    for name, field in model.model_fields.items():
        listed = (
            get_args(field.annotation)[:1]
            if get_origin(field.annotation) is list
            else ()
        )
        kind = next(iter(listed or get_args(field.annotation)), field.annotation)
        if isinstance(kind, type) and issubclass(kind, BaseModel):
            yield from keys(kind, f"{prefix}{name}{'[]' if listed else ''}.")
        else:
            yield (
                f"{prefix}{name}",
                field.default_factory() if field.default_factory else field.default,
            )


def shown(default: Any) -> str:
    """Format a default as docs/config.md shows it."""
    if default is PydanticUndefined:
        return "required"
    if default is None:
        return "none"
    if default == {}:
        return "empty"
    if default == "":
        return '`""`'
    if isinstance(default, bool):
        return f"`{str(default).lower()}`"
    if isinstance(default, timedelta):
        hours = default // timedelta(hours=1)
        return f"`{hours}h`" if hours else f"`{default.seconds}s`"
    return f"`{default}`"


def test_every_key_is_documented_with_its_default() -> None:
    rows = re.findall(
        r"^\| `([\w.\[\]]+)` \| [^|]* \| ([^|]*) \|",
        (ROOT / "docs/config.md").read_text(),
        re.MULTILINE,
    )
    expected = {
        key: shown(default)
        for key, default in keys(Config)
        if not key.startswith(("copy_of.s3.", "copy_of.sftp."))  # the same as backup's
    }
    assert dict(rows) == expected, "update the tables in docs/config.md"


def yaml_blocks() -> Iterator[Any]:
    for page in (ROOT / "README.md", ROOT / "docs" / "config.md"):
        blocks = [
            text
            for language, text in FENCE.findall(page.read_text())
            if language == "yaml"
        ]
        for number, text in enumerate(blocks, 1):
            yield pytest.param(text, id=f"{page.name}-{number}")


@pytest.mark.parametrize("text", [*yaml_blocks()])
def test_config_examples_load(text: str) -> None:
    yaml = YAML(typ="safe")
    part = yaml.load(text)
    if not {"cluster", "members"} <= part.keys():  # an excerpt
        whole = yaml.load(BASE)
        for key, value in part.items():
            whole[key] = {**whole[key], **value} if key == "cluster" else value
        text = repr(whole)  # flow style, which YAML reads
        text = text.replace("True", "true").replace("False", "false")
    assert parse_config(text, ROOT / "config.yaml").members


def test_error_reference_quotes_the_code() -> None:
    """Apart from placeholders, each message in docs/errors.md occurs in the source."""
    sources = [*ROOT.glob("etcdops/**/*.py"), *ROOT.glob("files/*/*.sh")]
    code = re.sub(r'"\s*\n\s*f?"', "", "".join(path.read_text() for path in sources))
    rows = re.findall(
        r"^\| (`[^|]*`)[^|]*\|", (ROOT / "docs/errors.md").read_text(), re.MULTILINE
    )
    missing = []
    for message in re.findall(r"`([^`]+)`", " ".join(rows)):
        for piece in re.split(STANDS_FOR, message):
            if piece.strip(" ,;") and piece.strip() not in code:
                missing.append(f"{message}: {piece.strip()}")
    assert rows, "quote the current message in the manual"
    assert missing == [], "quote the current message in the manual"


@pytest.mark.parametrize(
    "step",
    [status, health, members],
    ids=["status", "health", "members"],
)
@pytest.mark.usefixtures("open_ports")
def test_every_json_field_is_documented(step: Any) -> None:
    seen: list[Any] = []
    views = {
        "etcd01": asked(view("etcd01"), *PROBES),
        "etcd02": asked(view("etcd02"), *PROBES),
        "etcd03": OpsError("away"),
    }
    run = build_run(
        fleet=PresetFleet(views),
        keystore=Keystore(Path("/nonexistent"), config().pki),
        emit=lambda value, show: seen.append(value),
    )
    with pytest.raises(OpsError):
        step(run)
    (document,) = seen
    rows = document["members"] if isinstance(document, dict) else document
    names = {key for row in rows for key in row} | (
        set(document) if isinstance(document, dict) else set()
    )
    text = documented(step.__name__)
    assert names, "document the field in the manual, in backticks"
    assert [name for name in sorted(names) if f"`{name}`" not in text] == [], (
        "document the field in the manual, in backticks"
    )


@pytest.mark.parametrize("image", IMAGES, ids=lambda image: image.name)
def test_image_is_self_contained_and_used(image: Path) -> None:
    text = image.read_text()
    assert ElementTree.fromstring(text).tag == "{http://www.w3.org/2000/svg}svg", (
        "redraw the image with `./inv dev.pictures`, or delete it"
    )
    # Only the XML namespace, and no external font.
    assert re.findall(r"https?://[^\"\s]+", text) == ["http://www.w3.org/2000/svg"], (
        "redraw the image with `./inv dev.pictures`, or delete it"
    )
    assert any(f"images/{image.name}" in page.read_text() for page in PAGES), (
        "redraw the image with `./inv dev.pictures`, or delete it"
    )


def test_image_shows_the_command_and_its_styled_output() -> None:
    svg = pictures.picture(
        "./inv status", "\x1b[1mmember\x1b[0m  role   \netcd01  <leader>\n\n"
    )
    texts = [
        text.replace("\xa0", " ").strip()
        for text in ElementTree.fromstring(svg).itertext()
        if text.strip()
    ]
    assert texts[1:] == ["$", "./inv status", "member", "role", "etcd01  <leader>"]
    assert svg.count("font-weight: bold") == 1
    assert "://" not in svg.replace("http://www.w3.org/2000/svg", "")


def test_image_wraps_long_lines() -> None:
    svg = pictures.picture("./inv deploy", f"refused: {'word ' * 40}inv status\n")
    text = "".join(ElementTree.fromstring(svg).itertext()).replace("\xa0", " ")
    assert "inv status" in text


@each_page
def test_page_has_no_machine_specific_path(page: Path) -> None:
    assert not re.search(
        r"/(?:root|home|work|tmp)/(?!resources)\w", page.read_text()
    ), "use an example path"
