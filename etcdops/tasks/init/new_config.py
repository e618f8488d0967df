"""Write an initial config.yaml, and the files that go with it."""

import hashlib
import os
import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

from jinja2 import Template

from etcdops import atomic_file, gitignore, local_files, paths
from etcdops.config.load import ConfigError, parse_config
from etcdops.config.settings import NEW_LIFETIME_HOURS
from etcdops.config.yaml_edit import format_yaml
from etcdops.errors import Refused, UsageError
from etcdops.formats.etcd.releases import DEFAULT_MINOR, LATEST_PATCHES
from etcdops.output import Reporter
from etcdops.tasks.init.aliases import find_aliases, host_of
from etcdops.tasks.init.wrapper_script import wrapper_if_missing
from etcdops.tolerated import tolerate

DEFAULT_NAME = "etcd-cluster"
EXAMPLE_ADDRESSES = ("10.0.0.11", "10.0.0.12", "10.0.0.13")
# The SHA-256 of the sample config.yaml for virtual machines, as shipped in this release
# and in earlier ones.
SAMPLE_CONFIG_HASHES = {
    "0ffb8b5f02db3eb10472ae81ef4027c3cab31d0a7c87934ad8420cd490571900",
    "d490e9c5e3a593939f3ce447b1a343436ac843e0fa9a7f6a85fa254b891fda9c",
    "ad56a2496bd3f1a9d8307399048e21f58ef1436f6776dc019bd4ec7773f232db",
    "55705a12348df52eef0c7713ee0fd89ab5e625357dd396849247664185abb0b1",
    "0be9ca692859662ec889e67e6d5ab625797491aa0826f49297921e8f21733194",
    "c4d8183d20b3054d341c222fc5184dd5ee648fe50a2f1bfe05b760cb60b7ab26",
    "10fb2a93bf2a439953158eb00a84404ff0828af993389ad6a28ca76d3d4480fd",
    "0eea6461350d5d979c7823c1a81e804cd9d4193c3899ab536f3046b2d4567ad2",
    "58114d31e7f2d2f87bf0c2690f73c840928dc6fbf4410b0d1492822e0993f431",
}


def is_sample_config(content: bytes) -> bool:
    """Return whether ``content`` is the unmodified sample, which is safe to replace."""
    return hashlib.sha256(content).hexdigest() in SAMPLE_CONFIG_HASHES


def write_new(path: Path, hosts: str, name: str = "", *, ask: bool = False) -> str:
    """Write ``path`` and ./inv, and return a message with the next step.

    Args:
        hosts: The members as HOST or USER@HOST, separated by commas.
        ask: Prompt for what is missing: the cluster's name, or an alias's address.
    """
    refuse_existing(path)
    logins = parse_logins(hosts)
    aliases = find_aliases(logins, ask=ask)
    render = partial(render_initial_config, path, logins or EXAMPLE_ADDRESSES)
    text = render(name or DEFAULT_NAME, aliases)
    if ask and not name:  # prompt only after the hosts have been validated
        text = render(_prompt_for_name(path), aliases, "the name")
    refuse_existing(path)  # a prompt may have been open for a long time
    first = "" if logins else " enter the addresses of your hosts in it, then"
    return f"{write_project_dir(path, text)}; next:{first} `inv check`"


def parse_logins(hosts: str) -> list[str]:
    return [host.strip() for host in hosts.split(",") if host.strip()]


def warn_of_files(ui: Reporter, hosts: str) -> None:
    """Warn about each address that is also a file, which may be a list of hosts."""
    for login in parse_logins(hosts):
        with tolerate(OSError):
            if local_files.is_file(Path(login)):
                ui.warn(
                    f"{login} is a file, but init takes it as a host name and does not"
                    " read it; if it lists your hosts, use their addresses instead"
                )


def missing_companions(config: Path) -> list[atomic_file.NewFile]:
    """Return ./inv and .gitignore for ``config``, omitting those that exist."""
    return [*wrapper_if_missing(config), *gitignore.new_if_missing(config.parent)]


def write_project_dir(path: Path, text: str) -> str:
    """Write ``text`` to ``path``, add its companions, and return a message."""
    files = missing_companions(path)
    # Write config.yaml last, because init cannot be retried once it exists.
    atomic_file.write([*files, atomic_file.NewFile(path, text.encode(), 0o644)])
    names = " and ".join(f"'{file.path.name}'" for file in files)
    beside = f", with {names} next to it" if files else ""
    return f"wrote {path}{beside}"


def suggested_name(path: Path) -> str:
    """Suggest a cluster name: prod for both prod/config.yaml and prod.yaml."""
    word = path.parent.name if path.name == "config.yaml" else path.stem
    return re.sub(r"[^A-Za-z0-9._]+", "-", word)[:63].strip("._-") or DEFAULT_NAME


def _prompt_for_name(path: Path) -> str:
    suggested = suggested_name(path)
    question = f"Name of the cluster, which cannot change after deploy [{suggested}]:"
    answer = Reporter().ask(question)
    if answer is None:
        raise Refused("no name; nothing was written", kind="not-confirmed")
    return answer.strip() or suggested


def refuse_existing(path: Path) -> None:
    if path.is_symlink() or (
        local_files.exists(path) and not is_sample_config(path.read_bytes())
    ):
        variable = "ETCDOPS_CONFIG"
        named = f", and {variable} points to it" if os.environ.get(variable) else ""
        raise Refused(
            f"{path} already exists{named}",
            hint="to write another file: `inv -f FILE init`",
            kind="config-exists",
        )


def render_initial_config(
    path: Path,
    logins: Sequence[str],
    name: str,
    aliases: Mapping[str, str] = {},
    given_as: str = "--name",
) -> str:
    """Return the new file's text; raise ``UsageError`` for an invalid login or name."""
    users = {login.rpartition("@")[0] for login in logins}
    common_user = users.pop() if len(users) == 1 else ""
    members = []
    for login in logins:
        host = host_of(login)
        destination = host if common_user else login
        address = aliases.get(host, host)
        members.append((address, "" if destination == address else destination))
    template = Template(
        (paths.TEMPLATES / "config.yaml.j2").read_text(encoding="utf-8"),
        keep_trailing_newline=True,
    )
    text: str = template.render(
        name=format_yaml(name),
        version=LATEST_PATCHES[DEFAULT_MINOR],
        members=members,
        lifetime=NEW_LIFETIME_HOURS,
        user=common_user and format_yaml(common_user),
        # Clusters that share a directory need separate keys and backups.
        suffix="" if path.name == "config.yaml" else f"-{path.stem}",
    )
    try:
        parse_config(text, path)
    except ConfigError as error:  # only the user's input can be invalid
        errors = "; ".join(problem.message for problem in error.problems)
        flag = given_as if error.problems[0].key == "cluster.name" else "--hosts"
        raise UsageError(f"{flag}: {errors}") from None
    return text
