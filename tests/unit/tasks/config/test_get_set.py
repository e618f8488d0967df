"""`config`: what it reports about the settings, and how it edits the file."""

import inspect
import json
import re
import shlex
from dataclasses import dataclass
from pathlib import Path

import pyrage
import pytest
from invoke.exceptions import Exit

from etcdops.cli.task import error_boundary
from etcdops.cli.tasks import ns
from etcdops.config import keys, security
from etcdops.config.load import load_config
from etcdops.config.settings import EXAMPLE_RECIPIENT
from etcdops.config.values import as_text
from etcdops.formats.etcd.known_bugs import LOSES_DATA
from etcdops.formats.etcd.releases import LATEST_PATCHES
from etcdops.remote.runs.run import Run
from tests.support.fakes.control_machines import terminal

BASE = """\
cluster: {name: prod, version: 3.6.14, settings: {snapshot-count: 5000}}
members: [{name: a, address: 192.0.2.1}]
"""
TEXT = f"""{BASE}\
backup: {{schedule: {{every: 1d, at: '02:30'}}}}
pki: {{names: [etcd.example.net]}}
notify: {{url: 'https://a.example/token'}}
"""
SFTP = "backup:\n  sftp: {host: old.example, user: u, path: prod}\n"
S3 = "backup:\n  s3: {bucket: old}\n"
AGE = f"backup: {{include_folder: true, age: {{recipients: [{EXAMPLE_RECIPIENT}]}}}}\n"
SECRETS = """\
cluster:
  name: prod
  version: 3.6.14
  settings: {cors: 'https://ada:SECRET@a.example'}
  unit: {Service: {MemoryMax: 8G, Environment: [TOKEN=SECRET]}}
members: [{name: a, address: 192.0.2.1}]
release: {url: 'https://mirror.example/etcd.tgz?token=SECRET'}
notify: {url: 'https://a.example/SECRET', command: post SECRET}
"""
KEYS = [key for key in keys.FIELDS if not key.startswith("members")]
SECTIONS = sorted({key.rsplit(".", up)[0] for key in KEYS for up in (1, 2)})


@dataclass
class Said:
    code: int
    out: str
    err: str

    @property
    def settings(self) -> list[str]:
        """The settings that the error describes."""
        return re.findall(r"(?m)^    (\S+): ", self.err)


@dataclass
class User:
    """A user who runs `inv config`."""

    path: Path
    output: pytest.CaptureFixture[str]

    def types(self, *words: str, into: str = "") -> Said:
        """Run the task with ``words``, after writing ``into`` to the file if given."""
        if into:
            self.path.write_text(into)
        flags = {"--unset", "--dry-run", "--json", "--yes", "--"}
        key, value, *_ = [*(word for word in words if word not in flags), None, None]
        run = Run(
            self.path,
            dry_run="--dry-run" in words,
            yes="--yes" in words,
            json="--json" in words,
        )
        task = inspect.unwrap(ns["config"].body)
        code = 0
        try:
            with error_boundary(run):
                task(run, key, value, unset="--unset" in words)
        except Exit as end:
            code = end.code
        return Said(code, *self.output.readouterr())

    @property
    def text(self) -> str:
        return self.path.read_text()


@pytest.fixture
def user(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> User:
    (tmp_path / "config.yaml").write_text(TEXT)
    return User(tmp_path / "config.yaml", capsys)


def listed(user: User, text: str = "") -> dict[str, str]:
    lines = user.types(into=text).out.splitlines()
    return dict(line.split(maxsplit=1) for line in lines)


def test_the_list_has_every_setting_and_marks_the_defaults(user: User) -> None:
    values = listed(user)
    assert {keys.field_name(key) for key in values} == set(keys.FIELDS)
    expected = {
        "cluster.tls": "true (default)",
        "cluster.settings.snapshot-count": "5000",
        "cluster.settings.auto-compaction-retention": "10h (default)",
        "members[0].address": "192.0.2.1",
        "backup.schedule.at": "02:30",
        "backup.keep.last": "0 (default)",
        "backup.s3.bucket": "not set (default)",
        "upkeep.every": "6h (default)",
    }
    assert {key: values[key] for key in expected} == expected


def test_each_listed_key_shows_the_same_value_alone(user: User) -> None:
    for row in json.loads(user.types("--json").out)["settings"]:
        (alone,) = json.loads(user.types(row["key"], "--json").out)["settings"]
        assert alone == row or row["key"] == "notify.url"
        if alone["value"] is not None:
            assert user.types(row["key"]).out == as_text(alone["value"]) + "\n"


@pytest.mark.parametrize(
    "typed",
    [
        "",
        "--json",
        "notify",
        "cluster --json",
        "cluster.unit",
        "notify.url https://b.example/SECRET",
        "notify '{command: SECRET}' --json",
        "notify true",
        "release.url nowhere",
        "cluster.unit.Service.Environment A=b",
        "--unset notify",
        "--unset release.url",
        "--unset cluster.unit.Service.Environment A=b",
        "--unset cors --dry-run",
    ],
)
def test_secrets_stay_hidden(user: User, typed: str) -> None:
    said = user.types(*shlex.split(typed), into=SECRETS)
    assert said.out or said.err
    assert "SECRET" not in said.out + said.err


def test_only_what_may_be_a_secret_is_hidden(user: User) -> None:
    values = listed(user, SECRETS.replace("'https://a.example/SECRET'", "env:PING"))
    assert [key for key, value in values.items() if "(hidden)" in value] == [
        "cluster.settings.cors",
        "cluster.unit.Service.Environment",
        "release.url",
        "notify.command",
    ]
    assert user.types("notify.command").out == "post SECRET\n"


@pytest.mark.parametrize(
    ("key", "old", "new"),
    [
        ("backup.dir", "backups", "/mnt"),
        ("snapshot-count", "5000", "7"),
        ("cluster.tls", "true", "false"),
        ("upkeep.every", "6h", "1d"),
        ("backup.schedule.at", "02:30", "03:00"),
        ("backup.schedule", '{"every": "1d", "at": "02:30"}', "{keep: 3}"),
        ("pki.names", '["etcd.example.net"]', "[]"),
    ],
)
def test_the_old_value_is_shown_and_can_be_typed_again(
    user: User, key: str, old: str, new: str
) -> None:
    before = load_config(user.path).model_dump()
    assert user.types(key).out == f"{old}\n"
    said = user.types(key, new)
    assert said.out.startswith(f"{key} is now {new} (before: {old})")
    assert not said.err
    assert load_config(user.path).model_dump() != before
    user.types(key, old)
    assert load_config(user.path).model_dump() == before


@pytest.mark.parametrize(
    ("typed", "end"),
    [
        ("auth.user root", "(before: not set)"),
        ("election-timeout 3000", "(before: not set); next: inv deploy"),
        ("cluster.name shop", "(before: prod)"),
        ("pki {}", "; next: inv deploy"),
        ("--unset notify", "; next: inv upkeep.schedule; and inv snapshot.schedule"),
    ],
)
def test_output_names_the_tasks_that_apply_a_change(
    user: User, typed: str, end: str
) -> None:
    assert user.types(*typed.split()).out.endswith(f"{end}\n")


@pytest.mark.parametrize("typed", ["backup.dir /mnt", "--unset pki.names"])
def test_dry_run_reports_the_same_and_changes_nothing(user: User, typed: str) -> None:
    planned = user.types(*typed.split(), "--dry-run").out
    assert user.text == TEXT
    assert planned == user.types(*typed.split()).out.replace("is now", "would be")


@pytest.mark.parametrize(
    ("more", "typed", "warning"),
    [
        ("", "cluster.name shop", "to revert: inv config cluster.name prod"),
        ("", "cluster.client_port 12379", "inv config cluster.client_port 2379"),
        ("", "backup.schedule.dir /backup", "in /var/backups/etcd stay on the hosts"),
        (S3, "backup.dir /mnt", "directory instead: inv config --unset backup.s3"),
        ("", "backup.keep.monthly 12", "will now be deleted"),
        (AGE, "--unset backup", "new backups are not encrypted"),
        ("", f"backup.age.recipients [{EXAMPLE_RECIPIENT}]", "is only an example"),
    ],
)
def test_risky_change_gets_a_warning(
    user: User, more: str, typed: str, warning: str
) -> None:
    said = user.types(*typed.split(), into=BASE + more)
    assert said.code == 0
    assert warning in said.err


@pytest.mark.parametrize(
    ("before", "key", "after"),
    [
        ("ssh: {user: a, port: 2}  # ours\n", "ssh.user", "ssh: {port: 2}  # ours\n"),
        ("ssh:\n  user: a  # sudo\n  port: 2\n", "ssh.user", "ssh:\n  port: 2\n"),
        ("# a\nssh:\n  # b\n  user: a\n  # c\n", "ssh.user", "# a\n  # b\n  # c\n"),
        ("backup:\n  continuous:\n    keep: 7d", "backup.continuous.keep", ""),
        ("firewall:\n  clients:\n  - 10.0.0.0/8\n# end\n", "firewall", "# end\n"),
        (
            "backup:\n  dir: b\n  keep: {last: 1}\n",
            "backup.keep",
            "backup:\n  dir: b\n",
        ),
        # Invalid files:
        ("ssh:\n# end\n", "ssh", "# end\n"),
        ("ssh:\n  usr: a\n  port: 2\n", "ssh.usr", "ssh:\n  port: 2\n"),
        ("backup.dir: b\n", "backup.dir", ""),
        ("snapshot-count: 7\n", "snapshot-count", ""),
        (f"{S3}  sftp: {{host: a, path: b}}\n", "backup.sftp", S3),
    ],
)
def test_unset_removes_the_lines_of_a_setting(
    user: User, before: str, key: str, after: str
) -> None:
    said = user.types("--unset", key, into=BASE + before)
    assert (said.code, user.text) == (0, BASE + after)
    assert said.out.startswith(f"{key} is now unset")
    load_config(user.path)


def test_unset_names_the_default_and_can_be_repeated(user: User) -> None:
    words = ("--unset", "backup.schedule.every")
    assert "its default applies: 6h (before: 1d)" in user.types(*words).out
    said = user.types(*words)
    assert (said.code, said.out.endswith("nothing to do\n")) == (0, True)


NAMES = "pki: {names: [a.example, b.example]}\n"


@pytest.mark.parametrize(
    ("more", "typed", "answer"),
    [
        ("", "--unset cluster.name", "cannot be removed: it is required\n"),
        (SFTP, "--unset backup.sftp.host", "inv config --unset backup.sftp\n"),
        (AGE, "--unset backup.age", "backup.include_folder: needs backup.age"),
        (NAMES, "--unset pki.names a.example", "set the list without it"),
        (NAMES, "--unset pki.names[1]", "set the list without it"),
        ("", "--unset members[0]", "remove-member"),
        ("", "--unset gateway", "ssh.gateway"),
        ("", "--unset bastion", "ssh.gateway"),
        ("", "backup.keep.yearly 1", "backup.keep has last, daily, weekly, monthly;"),
        ("", "notify.webhook.x a", "notify has url, command"),
        ("", "--unset", "the setting is missing"),
        ("", "unset ssh.user", "inv config --unset ssh.user\n"),
        ("", "members.0.address 192.0.2.2", "move-member"),
        ("", "cluster.name.x 1", "there is no such setting"),
        ("", "xyzzy", "there is no such setting; to list all settings: inv config\n"),
        ("", "backup.dir=/mnt", "write a space"),
        ("", "backup.keep.last=90d", "write a space"),
        ("", "backup.compress no", "true or false"),
        ("", "cluster.unit 1", "must be a mapping"),
        ("", "backup.keep 90d", "backup.keep.weekly"),
        ("", "firewall true", "firewall.clients"),
        ("firewall: {clients: []}\n", "firewall off", "--unset"),
        ("", "pki.names a.example,b.example", "'[a, b]'"),
        ("", "backup.sftp.host nas", "backup.sftp.path: is missing"),
        ("", "backup.store s3://mine/a", "backup has dir, keep, s3"),
    ],
)
def test_rejected_command_changes_nothing_and_gives_a_hint(
    user: User, more: str, typed: str, answer: str
) -> None:
    said = user.types(*typed.split(), into=BASE + more)
    assert (said.code, said.out, user.text) == (2, "", BASE + more)
    assert answer in said.err


@pytest.mark.parametrize(
    ("before", "typed", "after"),
    [
        ("ssh: {port: many}\n", "ssh.port 22", "ssh: {port: 22}\n"),
        ("ssh:\n  user:ops\n", "ssh.user ops", "ssh:\n  {user: ops}\n"),
        ("ssh:  # ours\n", "ssh.user ops", "ssh: {user: ops}  # ours\n"),
        ("ssh:\n  user:\n  port: 2\n", "ssh.user a", "ssh:\n  user: a\n  port: 2\n"),
        ("firewall: true\n", "firewall.clients []", "firewall: {clients: []}\n"),
        ("ssh: {}\n", "ssh.port 22", "ssh: {port: 22}\n"),
        (
            "ssh:\n  # a\n  port: 2  # b\n",
            "ssh {port: 3}",
            "ssh:\n  # a\n  port: 3  # b\n",
        ),
    ],
)
def test_change_repairs_an_error_and_keeps_the_comments(
    user: User, before: str, typed: str, after: str
) -> None:
    said = user.types(*typed.split(maxsplit=1), into=BASE + before)
    assert (said.code, user.text) == (0, BASE + after)
    load_config(user.path)


def test_errors_can_be_repaired_one_at_a_time(user: User) -> None:
    user.path.write_text(f"{BASE}ssh: {{port: 0}}\nnotify: {{webhook: SECRET}}\n")
    assert user.types().code == user.types("backup.dir").code == 2
    assert user.types("ssh.port", "0").code == 2
    assert "still has an error: notify.webhook" in user.types("ssh.port", "22").err
    said = user.types("--unset", "notify.webhook")
    assert (said.err, "SECRET" in said.out) == ("", False)
    assert user.types().code == 0


def test_a_value_that_another_key_shares_is_not_changed(user: User) -> None:
    text = (
        f"{BASE}backup: {{s3: &s3 {{bucket: old}}}}\ncopy_of: {{cluster: b, s3: *s3}}\n"
    )
    said = user.types("backup.s3.bucket", "new", into=text)
    assert (said.code, user.text) == (2, text)
    assert "another setting would change as well" in said.err


@pytest.mark.parametrize(
    ("before", "typed", "store", "old"),
    [
        (SFTP, "backup.s3.bucket new", "s3", "sftp://u@old.example/prod"),
        (S3, "backup.sftp {host: new, path: a}", "sftp", "s3://old"),
        (S3, "backup.s3.prefix a", "s3", "s3://old"),
        (S3, "--unset backup.s3", "", "s3://old"),
    ],
)
def test_replacing_the_store_asks_a_person_and_warns_a_script(
    user: User, before: str, typed: str, store: str, old: str
) -> None:
    words = typed.split(maxsplit=1)
    with terminal("no"):
        refused = user.types(*words, into=BASE + before)
    assert (refused.code, user.text) == (3, BASE + before)
    assert f"replaces the store {old} with" in refused.err
    assert user.types(*words, "--dry-run").code == 0
    said = user.types(*words)
    backup = load_config(user.path).backup
    assert "s3" * bool(backup.s3) + "sftp" * bool(backup.sftp) == store
    assert f"existing backups remain in {old}," in said.err


@pytest.mark.parametrize(("directory", "code"), [("backups", 0), ("nas", 3)])
def test_only_the_default_directory_is_replaced_without_a_confirmation(
    user: User, directory: str, code: int
) -> None:
    (user.path.parent / directory).mkdir()
    (user.path.parent / directory / "prod-1.json").touch()
    text = f"{BASE}backup: {{dir: {directory}}}\n"
    with terminal("no"):
        assert user.types("backup.s3.bucket", "new", into=text).code == code


@pytest.fixture
def public_keys(user: User) -> dict[str, str]:
    """Three age keys. The identity file has MINE, the only recipient, and SPARE."""
    names = ("MINE", "SPARE", "THEIRS")
    secrets = {name: pyrage.x25519.Identity.generate() for name in names}
    public = {name: str(secret.to_public()) for name, secret in secrets.items()}
    user.path.with_name("age.txt").write_text(f"{secrets['MINE']}\n{secrets['SPARE']}")
    user.path.with_name("theirs.txt").write_text(str(secrets["THEIRS"]))
    age = f"{{recipients: [{public['MINE']}], identity: age.txt}}"
    user.path.write_text(f"{BASE}backup: {{include_folder: true, age: {age}}}\n")
    return public


def with_keys(typed: str, public_keys: dict[str, str]) -> list[str]:
    typed = re.sub("|".join(public_keys), lambda name: public_keys[name[0]], typed)
    return typed.split(maxsplit=1)


@pytest.mark.parametrize(
    ("typed", "question"),
    [
        ("backup.age.recipients [THEIRS]", "This revokes"),
        ("backup.age {recipients: [THEIRS], identity: age.txt}", "This revokes"),
        ("backup.age {recipients: [THEIRS]}", "This revokes"),
        ("backup {age: {recipients: [THEIRS]}}", "This revokes"),
        ("backup.age.identity theirs.txt", "without a key for new backups"),
    ],
)
@pytest.mark.parametrize("approval", ["answer", "--yes", "script"])
def test_dropping_the_own_age_key_asks_a_person_and_warns_a_script(
    user: User, public_keys: dict[str, str], typed: str, question: str, approval: str
) -> None:
    before = user.text
    words = with_keys(typed, public_keys)
    with terminal("no"):
        refused = user.types(*words)
        planned = user.types(*words, "--dry-run")
    assert (refused.code, planned.code, user.text) == (3, 0, before)
    assert question in refused.err
    if approval == "script":
        said = user.types(*words)
    else:
        with terminal("yes" if approval == "answer" else "no"):
            said = user.types(*words, *{approval} & {"--yes"})
    assert (said.code, user.text != before) == (0, True)
    for output in (refused, planned, said):
        assert output.err.count("cannot decrypt new backups") == 1


@pytest.mark.parametrize(
    "typed",
    [
        "backup.age.recipients [MINE, THEIRS]",
        "backup.age.recipients [SPARE]",
        "backup.age {recipients: [THEIRS], identity: theirs.txt}",
        "backup.age {recipients: [MINE]}",
        "backup.age.identity not-copied-yet.txt",
        "--unset backup.age.identity",
    ],
)
def test_age_change_that_keeps_an_own_key_needs_no_confirmation(
    user: User, public_keys: dict[str, str], typed: str
) -> None:
    with terminal("no"):
        assert user.types(*with_keys(typed, public_keys)).code == 0


def test_key_mismatch_hint_keeps_the_other_recipients_except_the_example(
    user: User, public_keys: dict[str, str]
) -> None:
    typed = f"backup.age.recipients [THEIRS, {EXAMPLE_RECIPIENT}]"
    warning = user.types(*with_keys(typed, public_keys)).err
    with terminal("no"):  # the mismatch is not new
        assert user.types("backup.compress", "true").code == 0
    command = re.findall(r"inv config ([^;\n]*)", warning)[0]
    assert user.types(*shlex.split(command)).err == ""
    age = load_config(user.path).backup.age
    assert age
    assert age.recipients == [public_keys["MINE"], public_keys["THEIRS"]]


def test_a_value_with_quotes_can_be_replaced(user: User) -> None:
    for command in ('echo "a"', "echo b"):
        assert user.types("notify.command", command).code == 0
        assert load_config(user.path).notify.command == command


def test_invalid_member_does_not_skip_the_store_confirmation(user: User) -> None:
    text = "cluster: {name: a, version: 3.6.16}\nmembers: [{name: a}]\n" + SFTP
    with terminal("no"):
        said = user.types("backup.s3.bucket", "bbb", into=text)
    assert (said.code, user.text) == (3, text)
    assert "existing backups remain" in user.types("backup.s3.bucket", "bbb").err


def test_unrelated_error_does_not_hide_the_store_warning(user: User) -> None:
    text = BASE + SFTP + "upkeep: {evry: 6h}\n"
    said = user.types("backup.s3.bucket", "bbb", "--yes", into=text)
    assert "existing backups remain in sftp://" in said.err


def test_no_warning_if_the_old_store_is_empty_or_the_same(
    user: User,
) -> None:
    assert user.types("backup.s3.bucket", "new").err == ""
    absolute = BASE + SFTP.replace("prod", "/srv/prod")
    assert user.types("backup.sftp.user", "ada", into=absolute).err == ""
    # A relative path starts in the user's home directory.
    said = user.types("backup.sftp.user", "ada", "--yes", into=BASE + SFTP)
    assert "existing backups remain" in said.err


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("keep", "backup.keep.last"),
        ("etcd.port", "cluster.client_port"),
        ("quota", "cluster.settings.quota-backend-bytes"),
        ("tls.min-version", "cluster.settings.tls-min-version"),
        ("ssh_user", "ssh.user"),
        ("etcd.snapshot-count", "cluster.settings.snapshot-count"),
    ],
)
def test_intended_key_is_among_the_first_two_suggestions(
    user: User, typed: str, meant: str
) -> None:
    assert meant in user.types(typed).settings[:2]
    assert meant in user.types(typed, "a b").settings[:2]


@pytest.mark.parametrize("key", KEYS)
def test_rejected_value_describes_the_setting(user: User, key: str) -> None:
    assert user.types(key, "a\tb", into=BASE).settings == [key]


@pytest.mark.parametrize(
    ("typed", "unsafe"),
    [
        ("pki.sans a.example", "skip"),
        ("peer-client-san-verification true", "skip"),
        ("tls.verify false", "cluster.tls false"),
        ("certificates off", "cluster.tls false"),
        ("profile true", "pprof"),
        ("--unset encryption", "--unset backup.age"),
        ("backup off", "--unset backup "),
    ],
)
def test_guess_never_weakens_security(user: User, typed: str, unsafe: str) -> None:
    said = user.types(*typed.split(), into=BASE + AGE)
    assert said.code == 2
    assert unsafe not in said.err


@pytest.mark.parametrize(
    "typed", ["etcd.port 9090", "data_dir /mnt/NEW", "backup NEW", "ssh.usr NEW"]
)
def test_no_suggestion_contains_the_value(user: User, typed: str) -> None:
    said = user.types(*typed.split(), into=BASE + SFTP)
    assert said.code == 2
    assert not re.search(r"inv config \S+ .*(NEW|90)", said.err)


@pytest.mark.parametrize(
    ("typed", "step"),
    [
        ("cluster.version 3.7.4", "inv upgrade 3.7.4"),
        ("cluster.version 3.5.30", "inv downgrade 3.5.30"),
        ("cluster.version 3.4.23", "loses all later writes: inv restore BACKUP"),
        ("cluster.tls false", "inv disable-tls"),
        ("cluster.peer_port 2480", "inv move-member a"),
        ("cluster.data_dir /mnt/etcd", "config.md#move-the-data"),
        ("cluster.wal_dir /mnt/wal", "config.md#move-the-data"),
    ],
)
def test_next_step_for_a_change_that_deploy_refuses(
    user: User, typed: str, step: str
) -> None:
    said = user.types(*typed.split())
    assert said.out.endswith(f"{step}; for a new cluster: inv deploy\n")


def test_next_step_for_an_older_patch_of_3_4_is_a_downgrade(user: User) -> None:
    user.types("cluster.version", "3.4.30")
    assert "inv downgrade 3.4.23;" in user.types("cluster.version", "3.4.23").out


def test_next_step_replaces_a_release_that_loses_data(user: User) -> None:
    said = user.types("cluster.version", "3.5.2", into=BASE.replace("3.6.14", "3.4.30"))
    assert LOSES_DATA in said.out
    command = said.out.partition("next: inv config ")[2].split()
    assert f"inv upgrade {LATEST_PATCHES['3.5']};" in user.types(*command).out


@pytest.mark.parametrize(
    ("word", "key"),
    [
        ("retention", "backup.keep.last"),
        ("backup.retention", "backup.keep.last"),
        ("bastion", "ssh.gateway"),
        ("ssh.bastion", "ssh.gateway"),
        ("ssh.jump_host", "ssh.gateway"),
        ("backup.recipients", "backup.age.recipients"),
        ("backup_recipient", "backup.age.recipients"),
        ("backup.bucket", "backup.s3.bucket"),
        ("memory", "cluster.unit"),
        ("cluster.memory-limit", "cluster.unit"),
    ],
)
def test_last_word_finds_the_setting_with_or_without_a_value(
    user: User, word: str, key: str
) -> None:
    assert key in user.types(word).settings
    assert key in user.types(word, "7").settings


@pytest.mark.parametrize("typed", ["plain false", "ssh.impostor no", "tls.verify no"])
def test_last_word_finds_no_unsafe_setting(user: User, typed: str) -> None:
    assert not any(map(security.can_weaken, user.types(*typed.split()).settings))


@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        ("ssh.port abc", ""),
        ("ssh.port [22]", ""),
        ("backup.compress no", ""),
        ("ssh {port: abc}", ""),
        ("firewall.clients [10.0.8.0/99]", ""),
        ("pki.names a.example", "list"),
        ("firewall {clients: 10.0.8.0/24}", "list"),
        ("backup.keep 90d", "section"),
        ("cluster.unit 1", "section"),
        ("backup.sftp.host nas", "section"),
    ],
)
def test_syntax_is_explained_only_if_it_is_the_problem(
    user: User, typed: str, shown: str
) -> None:
    said = user.types(*typed.split(maxsplit=1))
    assert said.code == 2
    assert ("'[a, b]'" in said.err) is (shown == "list")
    assert ("a whole section" in said.err) is (shown == "section")


def test_unsafe_setting_is_suggested_if_it_was_named(user: User) -> None:
    assert "cluster.tls" in user.types("tls", "off").settings
    flag = "cluster.settings.peer-skip-client-san-verification"
    assert flag in user.types("peer-skip-client-san-verificaton").settings


@pytest.mark.parametrize("section", SECTIONS)
def test_a_section_lists_all_its_keys_for_a_plain_value(
    user: User, section: str
) -> None:
    said = user.types(section, "90d", into=BASE)
    own = [key for key in KEYS if key.startswith(f"{section}.")]
    assert [key for key in own if key not in said.err] == []


@pytest.mark.parametrize(
    "typed",
    [
        "firewall.clients 10.0.8.0/24",
        "firewall.clients 10.0.8.0/24,10.0.9.0/24",
        "firewall.clients [10.0.8.0/99]",
        "firewall.clients[1] 10.0.8.0/24",
        "firewall.clients.add 10.0.8.0/24",
        "firewall 10.0.8.0/24",
        "--unset firewall.clients 10.0.8.0/24",
        "--unset firewall.clients.0",
    ],
)
def test_error_about_a_list_shows_what_a_new_list_replaces(
    user: User, typed: str
) -> None:
    text = BASE + NAMES + "firewall: {clients: [10.0.0.0/24]}\n"
    said = user.types(*typed.split(), into=text)
    assert (said.code, user.text) == (2, text)
    assert (
        "a new list replaces the current value of firewall.clients, which is"
        ' ["10.0.0.0/24"]'
    ) in said.err
    assert "a.example" not in said.err
    assert "inv config firewall" not in said.err


def test_list_in_brackets_replaces_the_value(user: User) -> None:
    assert user.types("pki.names", "[c.example]", into=BASE + NAMES).code == 0
    assert list(load_config(user.path).pki.names) == ["c.example"]


def test_error_about_a_list_hides_its_secrets(user: User) -> None:
    said = user.types("--unset", "cluster.unit.Service.Environment.0", into=SECRETS)
    assert "a new list replaces" in said.err
    assert "SECRET" not in said.err
