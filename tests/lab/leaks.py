"""Look for secrets where none may be."""

from __future__ import annotations

from tests.hosts import Done, Project
from tests.watch import Watch

# What must never be: a key that others may open for a moment, and an argument that is a
# secret.
SLIP = f"""umask 022; (echo '-----BEGIN PRIVATE KEY-----'; echo {"A" * 64}) >/root/slip; chmod 600 /root/slip
env true a-slip; rm /root/slip"""


def unseen(
    watch: Watch, project: Project, said: list[Done], secrets: dict[str, bytes]
) -> None:
    """None of ``secrets`` in the arguments of a command, in what the tasks said, in
    their records, and in a journal."""
    for words in (b"env\0true\0a-slip\0", b"sudo\0", b"etcdctl\0", b"tar\0-xf\0"):
        assert any(words in command for command in watch.commands), words
    journal = "\n".join(
        project.hosts.each(
            "journalctl --no-pager --all --output=export --boot"
        ).values()
    )
    records = "\n".join(
        path.read_text() for path in (project.folder / ".etcdops").rglob("*.jsonl")
    )
    assert "deploy" in records
    shown = "\n".join(f"{done.stdout}{done.stderr}" for done in said)
    for name, secret in secrets.items():
        assert not any(secret in command for command in watch.commands), name
        assert secret.decode() not in shown, name
        assert secret.decode() not in journal, name
        assert secret.decode() not in records, name
