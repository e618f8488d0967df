"""Suggestions for unknown tasks, flags and arguments."""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest

import tasks
from etcdops.cli import did_you_mean
from etcdops.cli.task import is_destructive
from etcdops.config.edit_config import Draft
from etcdops.config.load import load_config
from etcdops.output.markup import plain

TASKS = set(tasks.ns.task_names)
HARMFUL = {name for name in TASKS if is_destructive(tasks.ns[name])}


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("journal", "inv logs"),
        ("audit", "inv history"),
        ("rollback", "inv snapshot.changes"),
        ("backup.list", "inv snapshot.list"),
        ("list-backups", "inv snapshot.list"),
        ("Backup_Verify", "inv snapshot.verify"),
        ("backup.schedule", "inv snapshot.schedule"),
        ("snapshot.restore", "inv restore latest"),
        ("keys.restore", "inv restore-keys PREFIX"),
        ("renew", "inv rotate-certs"),
        ("expiry", "inv certs"),
        ("disk", "inv space"),
        ("unlock", "--break-lock"),
        ("backup nightly", "inv snapshot.schedule"),
        ("backup mine", ""),
        ("nodes", "inv members"),
        ("xyzzy", ""),
    ],
)
def test_task_synonym_suggests_the_command(typed: str, command: str) -> None:
    answer = did_you_mean.hint_for_task(typed)
    assert command in answer
    assert bool(command) == bool(answer)


def test_synonyms_are_unique_and_refer_to_real_tasks() -> None:
    commands = " ".join(did_you_mean.TASK_SYNONYMS)
    named = set(re.findall(r"\binv ([a-z][\w.-]*)", commands))
    assert named <= TASKS
    words = [
        word
        for line in did_you_mean.TASK_SYNONYMS.values()
        for word in line.split(", ")
    ]
    assert [word for word in words if words.count(word) > 1] == []
    assert [word for word in words if word in TASKS] == []


@pytest.mark.parametrize(
    ("typed", "similar"),
    [
        ("stauts", ["status"]),
        ("member-add", ["add-member"]),
        ("ca.rotate", ["rotate-ca"]),
        ("restor", ["restore"]),
        ("sotp", ["stop"]),
        ("recovery-of-keys", []),
        ("remove-all-members", []),
    ],
)
def test_destructive_task_is_suggested_only_for_a_typo(
    typed: str, similar: list[str]
) -> None:
    assert did_you_mean.similar(typed, sorted(TASKS), HARMFUL) == similar


@pytest.mark.parametrize(
    ("typed", "is_typo"),
    [
        ("restore", False),
        ("restor", True),
        ("restoree", True),
        ("restoru", True),
        ("restroe", True),
        ("restart", False),
        ("rsetroe", False),
        ("", False),
    ],
)
def test_typo_is_a_single_edit(typed: str, is_typo: bool) -> None:
    assert did_you_mean.is_typo(typed, "restore") == is_typo


@pytest.mark.parametrize(
    ("typed", "answer"),
    [
        (["alarm", "disarm"], "inv space"),
        (["alarm", "list"], "inv etcdctl alarm list"),
        (["role", "delete", "shop"], "inv client.revoke NAME"),
        (["user", "passwd", "root"], "inv etcdctl user passwd"),
        (["user", "add", "shop"], "inv client.add NAME"),
        (["unlock", "/locks/it's"], "inv etcdctl get '/locks/it'"),
        (["export", "/app/"], "inv get /app/ --prefix --json"),
    ],
)
def test_etcdctl_command_suggests_a_task_or_the_passthrough(
    typed: list[str], answer: str
) -> None:
    assert answer in did_you_mean.hint_for_task(*typed)


@pytest.mark.parametrize(
    "typed",
    ["alarm disarm", "auth disable", "member remove etcd03", "compaction 5"],
)
def test_suggestion_never_bypasses_the_safety_checks(typed: str) -> None:
    assert "inv etcdctl" not in did_you_mean.hint_for_task(*typed.split())


@pytest.mark.parametrize(
    ("task", "flag", "value", "answer"),
    [
        ("defrag", "--cluster", "", "etcdops knows all members"),
        ("deploy", "--what-if", "", "--dry-run"),
        ("backup", "--target", "/root/a.db", "inv backup /root/a.db"),
        (
            "configure",
            "--quota-backend-bytes",
            "8GiB",
            "quota-backend-bytes 8GiB; then inv deploy",
        ),
        (
            "upkeep.schedule",
            "--every",
            "1h",
            "inv config upkeep.every 1h; then inv upkeep.schedule",
        ),
        ("space", "--quota", "8GiB", "quota-backend-bytes 8GiB; then inv deploy"),
        ("restore", "--until", "03:17", "inv restore --at='03:17'"),
        ("status", "--cluster-name", "b", "inv -f FOLDER/config.yaml status"),
        ("init", "--cluster-name", "b", "inv init ADDRESS ... --name=b"),
        ("restore-keys", "--key", "/a", "inv restore-keys /a"),
        ("restore", "--from", "a.db", "inv restore a.db"),
        ("watch", "--key", "/a", ""),  # not the SSH key
        ("deploy", "--limit", "etcd02", ""),  # Ansible's flag
        ("get", "--user", "root:secret", "inv config auth.user root; you will then be"),
        ("deploy", "--bogus", "", ""),
        (
            "snapshot.prune",
            "--older-than",
            "90d",
            "daily N; then inv snapshot.prune --d",
        ),
        ("backup", "--keep", "90d", "keep.last N; then inv snapshot.prune --dry-run"),
        ("backup", "--sftp", "nas", "'{host: nas, path: PATH}'"),
        ("backup", "--to", "s3://mine/a", "'{bucket: mine, prefix: a}'"),
        ("restore", "--source", "s3://mine/a", ""),
        ("put", "--expire", "30s", "use --ttl=30s"),
        ("restore", "--from", "a b;c.db", "inv restore 'a b;c.db'"),
        ("logs", "--grep", "it's", "grep 'it'\\''s'"),
    ],
)
def test_familiar_flag_gets_a_suggestion(
    task: str, flag: str, value: str, answer: str
) -> None:
    given = plain(did_you_mean.hint_for_flag(task, flag, value))
    assert answer in given
    assert bool(answer) == bool(given)


@pytest.mark.parametrize(
    ("task", "word", "answer"),
    [
        ("upkeep.schedule", "daily", "upkeep.every 1d"),
        ("upkeep.schedule", "12h", "upkeep.every 12h"),
        ("backup", "s3://mine", "backup.s3 '{bucket: mine}'"),
        ("check", "perf", "inv doctor"),
        ("status", "etcd02", "all members"),
        ("members", "xyzzy", ""),
    ],
)
def test_unexpected_argument_gets_a_suggestion(
    task: str, word: str, answer: str
) -> None:
    given = did_you_mean.hint_for_argument(task, word)
    assert answer in given
    assert bool(answer) == bool(given)


@pytest.mark.parametrize(
    ("task", "flag", "value", "setting"),
    [
        ("upkeep.schedule", "--every", "1h", "upkeep.every 1h"),
        (
            "upkeep.schedule",
            "--mail",
            "it's@a",
            """notify.command 'mail -s etcd it'"'"'s@a'""",
        ),
        (
            "upkeep.schedule",
            "--url",
            "https://a.example",
            "notify.url https://a.example",
        ),
        ("deploy", "--user", "", "ssh.user ..."),
        ("deploy", "--bogus", "1", ""),
    ],
)
def test_flag_for_a_config_key_suggests_the_setting(
    task: str, flag: str, value: str, setting: str
) -> None:
    assert did_you_mean.setting_for(task, flag, value) == setting


SETTINGS = [line for lines in did_you_mean.SETTINGS_BY_FLAG.values() for line in lines]
KEY = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"
VALUES = {
    "every": "6h",
    "version": "3.6.16",
    "recipients": KEY,
    "dir": "/srv/etcd",
    "data_dir": "/srv/etcd",
    "quota-backend-bytes": "8GiB",
    "url": "https://a.example",
}
NUMBERS = {"keep", "last", "daily", "port", "command_timeout"}


@pytest.mark.parametrize("setting", SETTINGS)
def test_inv_config_accepts_every_suggested_setting(
    tmp_path: Path, setting: str
) -> None:
    path = tmp_path / "config.yaml"
    members = "members: [{name: a, address: 192.0.2.1}]\n"
    path.write_text(f"cluster: {{name: a, version: 3.6.14}}\n{members}")
    key, _, typed = setting.partition(" ")
    name = key.rpartition(".")[2]
    value = VALUES.get(name, "7" if name in NUMBERS else "192.0.2.9")
    Draft.read(path).with_typed(key, typed.replace("VALUE", value)).write("set it")
    assert value in path.read_text()
    load_config(path)


@pytest.mark.parametrize("value", ["90d", "5m", "a b", "-1"])
def test_suggestion_never_has_a_value_that_config_rejects(
    tmp_path: Path, value: str
) -> None:
    path = tmp_path / "config.yaml"
    members = "members: [{name: a, address: 192.0.2.1}]\n"
    path.write_text(f"cluster: {{name: a, version: 3.6.14}}\n{members}")
    answers = [
        plain(did_you_mean.hint_for_flag(task, f"--{flags.split()[-1]}", value))
        for task, settings in did_you_mean.SETTINGS_BY_FLAG.items()
        for flags in settings.values()
    ]
    commands = [one.partition("; then")[0] for one in answers if "; then" in one]
    assert len(commands) > 15
    for command in commands:
        _, _, key, *_, typed = shlex.split(command)
        if not re.search("[A-Z]", typed):  # uppercase marks a placeholder
            assert value in typed
            assert Draft.read(path).with_typed(key, typed).config


def test_tasks_are_found_by_a_rare_word_in_their_help() -> None:
    texts = {"a": "Copies it to Patroni.", "b": "Patronis.", "c": "", "d": "a word"}
    assert did_you_mean.tasks_mentioning("patroni", texts) == ["a", "b"]
    assert (
        did_you_mean.tasks_mentioning("word", {**texts, "e": "words", "f": "word"})
        == []
    )
    assert did_you_mean.tasks_mentioning("a", {"a": "a"}) == []
