"""Search for leaked secrets."""

from tests.support.hosts import Done, Project
from tests.support.watch import Watch

# Deliberate leaks that prove that the watcher works: a key that is briefly
# world-readable, and a secret in a command line.
SLIP = f"""umask 022; (echo '-----BEGIN PRIVATE KEY-----'; echo {"A" * 64}) >/root/slip; chmod 600 /root/slip
env true a-slip; rm /root/slip"""


def unseen(
    watch: Watch, project: Project, said: list[Done], secrets: dict[str, bytes]
) -> None:
    """Assert that no secret is in any command line, output, run record or journal."""
    for words in (b"env\0true\0a-slip\0", b"sudo\0", b"etcdctl\0", b"tar\0-xf\0"):
        assert any(words in command for command in watch.commands), words
    journal = "\n".join(
        project.hosts.each(
            "journalctl --no-pager --all --output=export --boot"
        ).values()
    )
    records = "\n".join(
        path.read_text() for path in (project.directory / ".etcdops").rglob("*.jsonl")
    )
    assert "deploy" in records
    shown = "\n".join(f"{done.stdout}{done.stderr}" for done in said)
    for name, secret in secrets.items():
        assert not any(secret in command for command in watch.commands), name
        assert secret.decode() not in shown, name
        assert secret.decode() not in journal, name
        assert secret.decode() not in records, name
