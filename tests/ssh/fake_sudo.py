"""A fake sudo script, and a fake user who types the password."""

import threading

from etcdops.remote.ssh import Fleet
from tests.support.services.sshd import Sshd, SshSandbox

PASSWORD = "s3cret pass'word"
SUDO = r"""#!/bin/sh
[ "$LC_ALL" = C ] || echo "eine Meldung, die niemand versteht"
echo "$*" >> "${0%/*}/calls"
case $(cat "${0%/*}/mode") in
free) ;;
tty) echo 'sudo: sorry, you must have a tty to run sudo' >&2; exit 1 ;;
never) echo 'operator is not in the sudoers file.' >&2; exit 1 ;;
sudo-rs | sudo-rs-never) # 0.2.5
    echo "/etc/sudoers:1:10: unknown setting: 'logfile'" >&2
    case $1 in -n) echo 'sudo: interactive authentication is required' >&2; exit 1 ;; esac
    sleep 0.1 # until the rest is there, too
    word=$(dd bs=4096 count=1 2>/dev/null | head -n 1) # what follows the line is lost
    if [ "$word" != "s3cret pass'word" ]; then
        echo 'sudo: Authentication failed, try again.' >&2
        echo 'sudo: Authentication required but not attempted' >&2
        exit 1
    fi
    if [ "$(cat "${0%/*}/mode")" = sudo-rs-never ]; then
        echo "sudo: I'm sorry operator. I'm afraid I can't do that" >&2
        exit 1
    fi ;;
asks | asks-in-vain)
    echo 'sudo: unable to resolve host betty' >&2
    case $1 in -n) echo 'sudo: a password is required' >&2; exit 1 ;; esac
    echo 'We trust you have received the usual lecture.' >&2
    IFS= read -r word
    if [ "$word" != "s3cret pass'word" ]; then
        echo 'Sorry, try again.' >&2
        echo 'sudo: 1 incorrect password attempt' >&2
        exit 1
    fi
    if [ "$(cat "${0%/*}/mode")" = asks-in-vain ]; then
        echo 'operator is not in the sudoers file.' >&2
        exit 1
    fi ;;
esac
while [ "$1" != -- ]; do shift; done
shift
exec "$@"
"""


class Sudo:
    """An sshd with the fake sudo on its PATH. ``mode`` selects how sudo behaves."""

    def __init__(self, sandbox: SshSandbox, **login: str) -> None:
        self.sandbox = sandbox
        self.bin = sandbox.directory / "bin"
        self.bin.mkdir()
        self.bin.chmod(0o777)
        (self.bin / "sudo").write_text(SUDO)
        (self.bin / "sudo").chmod(0o755)
        self.sshd: Sshd = sandbox.sshd(
            f"SetEnv PATH={self.bin}:/usr/bin:/bin LC_ALL=de_DE.UTF-8", **login
        )  # type: ignore[arg-type]

    def mode(self, mode: str) -> Fleet:
        (self.bin / "mode").write_text(mode)
        return self.fleet()

    def fleet(self, ask: object = None, user: str = "operator") -> Fleet:
        return self.sandbox.fleet(*[self.sshd.port] * 3, ask=ask, user=user)  # type: ignore[arg-type]

    @property
    def calls(self) -> str:
        path = self.bin / "calls"
        return path.read_text() if path.exists() else ""


class Ask:
    """A fake password prompt that records its calls."""

    def __init__(self, answer: str) -> None:
        self.answer = answer
        self.prompts: list[str] = []
        self.threads: list[threading.Thread] = []

    def __call__(self, prompt: str) -> str:
        self.prompts.append(prompt)
        self.threads.append(threading.current_thread())
        # Respond slowly, so that the other hosts also need the password meanwhile.
        threading.Event().wait(0.3)
        return self.answer
