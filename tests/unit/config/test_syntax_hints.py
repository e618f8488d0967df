"""A typo in config.yaml produces a single message with its line and a remedy."""

# ruff: noqa: RUF001 - pasted text has characters that look like others

from pathlib import Path

import pytest

from etcdops.config.load import ConfigError, parse_config
from etcdops.config.syntax_hints import UNKNOWN

FILE = """\
cluster:
  name: lab
  version: 3.6.14
  settings:
    max-wals: 5
members:
  - name: m1
    address: 192.0.2.1
  - {name: m2, address: 192.0.2.2}
pki:
  names: [etcd.example, 192.0.2.9]
  dir: keys
"""

# Each case holds the correct text in FILE, the mistyped text, and the expected message.
MISTAKES = [
    ("name: lab", "name:lab", "2: write 'name: ', with a colon and a space"),
    (
        "{name: m2, address: 192",
        "{name:m2, address:192",
        "9: write 'name: ', with a colon and a space",
    ),
    ("max-wals: 5", "max-wals:5", "5: write 'max-wals: ', with a colon and a space"),
    ("pki:", "ssh:\n  user:ops\npki:", "11: write 'user: ', with a colon and a space"),
    (
        "pki:",
        "ssh:  # ours\n  # not root\n  user:ops  # with sudo\npki:",
        "12: write 'user: ', with a colon and a space",
    ),
    (
        "pki:",
        "ssh:\n  user:ops\n  port: 22\npki:",
        "11: write 'user: ', with a colon and a space",
    ),
    (
        "pki:",
        "ssh:\n  port: 22\n  user:ops\npki:",
        "12: write 'user: ', with a colon and a space",
    ),
    ("pki:", "backup:\n  dir:/a\npki:", "11: write 'dir: ', with a colon and a space"),
    ("- name: m1", "-name: m1", "7: write a space after '-'"),
    ("name: lab", "name:: lab", "2: write 'name: ', with a colon and a space"),
    ("name: lab", "name = lab", "2: write 'name: ', with a colon and a space"),
    ("name: lab", "name lab", "2: write ':' after 'name'"),
    ("members:", "members", "6: write ':' after 'members'"),
    ("name: lab", "name：lab", "2: write a plain '-', ':' or '\"' instead of '：'"),
    (
        "name: lab",
        'name: "lab',
        "2: put one pair of single quotes (') around the whole text",
    ),
    ("keys", "''keys''", "12: put one pair of single quotes (') around the whole text"),
    (
        "keys",
        "'Ada's keys'",
        "12: put one pair of single quotes (') around the whole text",
    ),
    (
        "keys",
        '"D:\\keys"',
        "12: put one pair of single quotes (') around the whole text",
    ),
    (
        "keys",
        "{version}.d",
        "12: put one pair of single quotes (') around the whole text",
    ),
    (
        "keys",
        "$HOME/keys",
        "12: variables are not expanded here: replace $HOME with its value",
    ),
    ("lab", "“lab”", "2: write a plain '-', ':' or '\"' instead of '“'"),
    ("keys", "„keys“", "12: write a plain '-', ':' or '\"' instead of '„'"),
    ("192.0.2.2}", "192.0.2.2", "9: close the bracket '{' at the end"),
    ("192.0.2.9]", "192.0.2.9", "11: close the bracket '[' at the end"),
    ("192.0.2.2}", "192.0.2.2},", "9: write '- {name: NAME, address: ADDRESS}'"),
    (
        "{name: m2, address: 192.0.2.2}",
        "name: m2, address: 192.0.2.2",
        "9: write '- {name: NAME, address: ADDRESS}'",
    ),
    (
        "{name: m2, address: 192.0.2.2}",
        "(name: m2, address: 192.0.2.2)",
        "9: write '- {name: NAME, address: ADDRESS}'",
    ),
    (
        "{name: m2, address: 192.0.2.2}",
        "m2: 192.0.2.2",
        "9: write '- {name: NAME, address: ADDRESS}'",
    ),
    ("192.0.2.2", "192,0,2,2", "9: write '- {name: NAME, address: ADDRESS}'"),
    ("  version", "\tversion", "3: write spaces instead of the tab"),
    ("- name: m1", "-\tname: m1", "7: write spaces instead of the tab"),
    (
        "  - name: m1",
        "  – name: m1",
        "7: write a plain '-', ':' or '\"' instead of '–'",
    ),
    (
        "  - name: m1",
        "  * name: m1",
        "7: write a plain '-', ':' or '\"' instead of '*'",
    ),
    ("max-wals", "max–wals", "5: write a plain '-', ':' or '\"' instead of '–'"),
    (
        "cluster:",
        "```yaml\ncluster:",
        "1: remove '```' and anything that goes with it: it was probably pasted by"
        " accident",
    ),
    (
        "cluster:",
        "<!DOCTYPE html>\ncluster:",
        "1: this is a web page: download the file itself ('Raw')",
    ),
    (
        "cluster:",
        "$ cat config.yaml\ncluster:",
        "1: remove '$' and anything that goes with it: it was probably pasted by"
        " accident",
    ),
    (
        "cluster:",
        "1  cluster:",
        "1: remove '1' and anything that goes with it: it was probably pasted by"
        " accident",
    ),
    (
        "  version",
        "=======\n  version",
        "3: remove '=======' and anything that goes with it: it was probably pasted"
        " by accident",
    ),
    (
        "lab",
        "{{ name }}",
        "2: replace the template placeholder {{ name }} with a value",
    ),
    (
        "lab",
        "a\x01b",
        "2: contains a control character or invalid UTF-8: save the file as UTF-8",
    ),
    ("cluster:", "// ours\ncluster:", "1: start a comment with '#', not with '//'"),
    ("cluster:", "; ours\ncluster:", "1: start a comment with '#', not with ';'"),
    (
        "lab",
        "#lab",
        "2: '#' starts a comment: put quotes around a value that starts with it",
    ),
]
# Each case holds the correct text in FILE, the mistyped text, and the line at which the
# parser stops.
OTHERS = [
    ("etcd.example", "*.example", 11),
    ("192.0.2.1\n", "192.0.2.1 port: 22\n", 8),
    ("keys", "a: b", 12),
    ("name: lab", 'name: "lab",', 2),
    ("keys\n", "keys\n:wq\n", 13),
    ("192.0.2.9]", "192.0.2.9,", 12),
    ("m2, address", "m2 address", 9),
    ("m2, address", "m2,, address", 9),
    ("keys\n", "keys\n]\n", 13),
    ("  version", " version", 3),
    ("  version", "   version", 3),
    ("  name: lab", "   name: lab", 3),
    ("    address: 192.0.2.1", "  address: 192.0.2.1", 8),
    ("  - {name", "- {name", 9),
    ("  - {name", "   - {name", 9),
    ("pki:", " pki:", 10),
    ("cluster:", "ada@host:~# cat x\ncluster:", 2),
    ("keys\n", "keys\nEOF\n", 13),
    ("  version", "+  version", 4),
]


@pytest.mark.parametrize(
    ("right", "wrong", "message"), MISTAKES, ids=[message for *_, message in MISTAKES]
)
def test_known_typo_gets_one_message_with_its_line(
    right: str, wrong: str, message: str
) -> None:
    assert right in FILE
    with pytest.raises(ConfigError) as caught:
        parse_config(FILE.replace(right, wrong, 1), Path("c"))
    assert str(caught.value) == f"c:{message}"


def test_typo_is_reported_together_with_other_errors() -> None:
    text = FILE.replace("{name: m2", "{name:m2").replace("dir: keys", "dri: keys")
    with pytest.raises(ConfigError) as caught:
        parse_config(text, Path("c"))
    assert [problem.line for problem in caught.value.problems] == [9, 12]


@pytest.mark.parametrize(("right", "wrong", "line"), OTHERS)
def test_unknown_typo_gets_the_parser_line_and_a_hint(
    right: str, wrong: str, line: int
) -> None:
    assert right in FILE
    with pytest.raises(ConfigError) as caught:
        parse_config(FILE.replace(right, wrong, 1), Path("c"))
    assert str(caught.value) == f"c:{line}: {UNKNOWN}"


def test_unindented_section_is_reported_as_empty() -> None:
    with pytest.raises(ConfigError) as caught:
        parse_config(
            FILE.replace("  names", "names").replace("  dir", "dir"), Path("c")
        )
    assert "c:10: pki: is empty: indent the lines below it" in str(caught.value)


@pytest.mark.parametrize(
    "good",
    [
        "  names: [\n    etcd-lb,\n    etcd-vip]",
        "notify:\n  command: >-\n    mail ops@example.net",
        "cluster:\n  unit:\n    Environment:\n      - http_proxy=http://192.0.2.8",
    ],
)
def test_valid_text_before_a_typo_is_not_blamed(good: str) -> None:
    text = f"pki:\n{good}\n" if good.startswith(" ") else f"{good}\n"
    with pytest.raises(ConfigError) as caught:
        parse_config(
            f"{text}members:\n  - {{name: m1, address: 192.0.2.1\n  - {{name: m2,"
            " address: 192.0.2.2}\n",
            Path("c"),
        )
    assert caught.value.problems[0].line == text.count("\n") + 2
