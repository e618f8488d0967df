"""No task leaks the sudo or etcd password, the S3 secret or the age identity."""

from pathlib import Path
from typing import Any

import pyrage

from etcdops.tasks.lab.image import SUDO_PASSWORD
from tests.support.cluster.authentication import (
    SECRET,
    WORD,
    every_task,
    joins_and_leaves,
)
from tests.support.cluster.leaks import SLIP, unseen
from tests.support.hosts import NAMES, Done, Hosts
from tests.support.ports import free_port
from tests.support.projects import NewProject
from tests.support.services.s3 import BUCKET, KEY, S3Server
from tests.support.services.s3 import SECRET as OF_STORE
from tests.support.watch import Watch

# Secrets may be only in the environment of ./inv, where the operator puts them, and in
# that of etcdctl, which needs the password.
GIVEN = (b"ETCDOPS_", b"ETCDCTL_PASSWORD=")


def test_no_task_shows_a_secret(
    project: NewProject, hosts: Hosts, tmp_path: Path
) -> None:
    age = pyrage.x25519.Identity.generate()
    (tmp_path / "identity").write_text(f"{age}\n")
    server = S3Server(tmp_path / "s3", free_port())
    server.bucket.mkdir(parents=True)
    server.start()
    store = {
        "s3": {"bucket": BUCKET, "endpoint": f"http://127.0.0.1:{server.port}"},
        "age": {"recipients": [str(age.to_public())], "identity": "identity"},
    }
    new = project(tls=False, ssh={"user": "opspw"}, auth={"user": "root"}, backup=store)
    new.env = {
        WORD: SECRET,
        "ETCDOPS_SUDO_PASSWORD": SUDO_PASSWORD,
        "AWS_ACCESS_KEY_ID": KEY,
        "AWS_SECRET_ACCESS_KEY": OF_STORE,
    }
    said: list[Done] = []
    run = new.inv

    def noted(*words: str, **how: Any) -> Done:
        said.append(run(*words, **how))
        return said[-1]

    new.inv = noted  # type: ignore[method-assign]
    try:
        with Watch([hosts.pid(name) for name in NAMES], [new.directory]) as watch:
            hosts.sh("etcd02", SLIP)
            new.inv("deploy").ok()
            new.inv("auth-enable", "--yes").ok()
            every_task(new)
            new.inv("restore", "latest", "--yes").ok()
            joins_and_leaves(new, hosts)
            new.inv("auth-disable", "--yes").ok()
    finally:
        server.kill()
    # The test itself passes the secret to the S3 server's command line.
    watch.commands = {words for words in watch.commands if b"rclone" not in words}
    passwords = {
        "sudo": SUDO_PASSWORD,
        "etcd": SECRET,
        "store": OF_STORE,
        "age": str(age),
    }
    secrets = {name: password.encode() for name, password in passwords.items()}
    unseen(watch, new, said, secrets)
    told = [
        variables
        for variables in watch.environments
        if any(secret in variables for secret in secrets.values())
    ]
    assert told
    for variables in told:
        assert any(word in variables for word in GIVEN), variables
        assert secrets["age"] not in variables
