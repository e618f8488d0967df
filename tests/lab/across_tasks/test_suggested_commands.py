"""The commands that messages and --help suggest work as printed."""

import json
import re
import shlex
import subprocess
import tarfile
from pathlib import Path

import pytest
from ruamel.yaml import YAML

from etcdops.paths import ROOT
from tests.support.builders.age_keys import age
from tests.support.chat import chat
from tests.support.examples import example_with
from tests.support.hosts import VERSION, Hosts, Project, install, members
from tests.support.machines.operators_host import (
    HOME,
    INV,
    OPERATOR,
    install_on_operators_host,
)
from tests.support.phrases import phrase
from tests.support.projects import NewProject
from tests.support.recordings import kubernetes_registry
from tests.support.releases import NEWEST

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def in_block_style(config: dict[str, object]) -> str:
    """Format a config with one section per line, so that `inv config` can edit it."""
    return "".join(f"{key}: {json.dumps(value)}\n" for key, value in config.items())


def type_in_shell(project: Project, lines: str) -> str:
    """Run ``lines`` in the project directory, with the etcd binaries in the PATH."""
    path = f"{ROOT}:{project.directory}/bin:{project.environment['PATH']}"
    done = subprocess.run(
        ["sh", "-ec", lines],
        cwd=project.directory,
        env={**project.environment, "PATH": path},
        capture_output=True,
        text=True,
        timeout=120,
    )
    assert done.returncode == 0, done
    return done.stdout


def test_printed_commands_work_in_a_shell(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    install(["curl", "jq"])
    keys = age(tmp_path).model_dump()
    cluster = project(members=members("etcd01"), backup={"age": keys, "compress": True})
    (tmp_path / "config.yaml").write_text(in_block_style(cluster.config))
    address = cluster.config["members"][0]["address"]
    with tarfile.open(hosts.archive(VERSION)) as archive:
        archive.extractall(tmp_path / "release")
    (tmp_path / "bin").symlink_to(*(tmp_path / "release").iterdir())
    cluster.inv("deploy").ok()

    def example(task: str, words: str) -> str:
        return example_with(words, cluster.inv(task, "--help").ok().stdout)

    # Decode a Kubernetes object.
    key = b"/registry/configmaps/shop/kube-root-ca.crt"
    value = kubernetes_registry.keys_at(522)[key].value
    cluster.inv("put", key.decode(), "-", stdin=value).ok()
    said = cluster.terminal("get", key.decode(), answers={}).ok().stdout
    commands = re.findall(r"inv (?:backup|get)[^;\n\x1b]*", said)
    printed = type_in_shell(cluster, " >&2\n".join(commands))
    assert YAML().load(printed)["metadata"]["name"] == "kube-root-ca.crt"

    # Export a stored backup as a plain file.
    assert list(tmp_path.glob("backups/*.db.gz.age"))
    type_in_shell(cluster, example("backup", "--to"))
    type_in_shell(cluster, "etcdutl snapshot restore snapshot.db --data-dir=restored")
    assert value in (tmp_path / "restored/member/snap/db").read_bytes()
    type_in_shell(cluster, "inv snapshot.verify --drill --to=drilled.db")
    type_in_shell(cluster, "cmp snapshot.db drilled.db")

    # Use a separate etcdctl, locally and as on another machine.
    own = example("etcdctl", "--cacert").replace("10.0.0.11", address)
    assert "started, etcd01" in type_in_shell(cluster, own)
    cluster.inv("del", key.decode(), "--yes").ok()  # or Kubernetes would be locked out
    type_in_shell(cluster, example("etcdctl", "--for=env"))
    variables = "sed 's,/etc/laptop,pki/clients/laptop,' pki/clients/laptop/etcd.env"
    put = f'set -a; eval "$({variables})"; etcdctl put /school/a b'
    assert type_in_shell(cluster, put) == "OK\n"

    # List the possible upgrades.
    cluster.inv("config", "release.archive", "etcd-{version}.tar.gz").ok()
    said = cluster.inv("upgrade", "--plan").ok().stderr
    (command,) = re.findall(r"inv upgrade [\d.]+", said)
    assert NEWEST in type_in_shell(cluster, f"{command} --plan")

    # Send failures to a chat.
    with chat() as (url, messages):
        command = example("upkeep.schedule", "notify.command")
        type_in_shell(cluster, command.replace("URL", url))
        hosts.sh("etcd01", "systemctl stop etcd")
        assert cluster.inv("upkeep").code
    (message,) = messages
    assert message.startswith("upkeep" + phrase(" of the etcd cluster ") + "test")
    assert "\n" in message


def test_unschedule_prints_commands_that_stop_archiver_and_upkeep(
    project: NewProject, hosts: Hosts
) -> None:
    cluster = project(members=members("etcd01"), backup={"continuous": {"keep": "7d"}})
    cluster.inv("deploy").ok()

    def inv(words: str) -> str:
        return hosts.sh(OPERATOR, f"HOME=/root {INV} {words} 2>&1")

    def active() -> list[str]:
        units = "systemctl list-units --state=active 'etcdops-*.timer' 'etcdops-log-*'"
        return re.findall(r"etcdops-(log|upkeep)-", hosts.sh(OPERATOR, units))

    with hosts.more(4):
        install_on_operators_host(cluster)
        file = shlex.quote(f"{HOME}/operator.yaml")
        config = in_block_style(json.loads(hosts.sh(OPERATOR, f"cat {file}")))
        hosts.sh(OPERATOR, f"printf %s {shlex.quote(config)} >{file}")
        inv("upkeep.schedule")
        said = inv("snapshot.unschedule")
        assert "--unset backup.continuous" in said
        assert active() == ["log", "upkeep"]
        both, *only_archiver = re.findall(r"inv -f '[^']*' ([^;\n]*)", said)
        for words in only_archiver:
            inv(words)
        assert active() == ["upkeep"]
        assert both in inv("snapshot.unschedule")
        inv(both)
        assert active() == []
        assert "upkeep.unschedule" not in inv("snapshot.unschedule")
