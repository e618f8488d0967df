"""A hand-built cluster whose application uses the members' own certificate."""

import json
from contextlib import closing
from http.client import HTTPSConnection
from pathlib import Path

from tests.support.clients.writer import b64, context, post
from tests.support.cluster.adoption import reread
from tests.support.hosts import Project, install
from tests.support.scenarios import guide

# Unlike the guide's paths, these are covered by ``Hosts.bare`` and by saved states.
MOVE_UNIT = """
sed s,/usr/bin/,/usr/local/bin/, /usr/lib/systemd/system/etcd.service >/etc/systemd/system/etcd.service
rm /usr/lib/systemd/system/etcd.service
"""


def build_and_adopt(project: Project, directory: Path) -> Path:
    """Build the project's cluster as in the guide, and adopt it with its CA key.

    Return the directory with the application's files, which is below ``directory``.
    """
    hosts = project.hosts
    cluster = project.config["cluster"]
    install(["golang-cfssl"])
    sections = project.config.keys() - {"cluster", "members"}
    (project.directory / "config.yaml").write_text(
        "".join(
            f"{key}: {json.dumps(project.config[key])}\n" for key in sorted(sections)
        )
    )
    try:
        guide.programs(hosts, cluster["version"], "usr/local/bin")
        guide.certificates(hosts)
        guide.configuration(hosts)
        hosts.each(MOVE_UNIT)
        guide.start(hosts)
        project.inv("adopt", guide.ALL[0], f"--name={cluster['name']}").ok()
    finally:
        hosts.each("rm -rf /root/kubernetes")
    reread(project)
    project.write()  # as JSON, which other helpers expect
    guide.client(hosts, directory)
    return directory / "pki"


def write_to_each_member(project: Project, files: Path) -> None:
    """Write a key over a new connection to each member, with the given TLS files."""
    for member in project.config["members"]:
        link = HTTPSConnection(
            member["address"], 2379, timeout=20, context=context(files)
        )
        with closing(link):
            post(link, "/v3/kv/put", {"key": b64(b"/application"), "value": b64(b"x")})
