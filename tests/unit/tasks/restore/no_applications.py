"""A stand-in for ``ApplicationCutover.plan`` in tests without a real snapshot."""

from contextlib import nullcontext
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any


@dataclass
class NoApplications:
    run: Any
    old: Any
    snapshot: Any
    as_it_is: bool = False
    is_copy: bool = False
    old_passwords: Any = ()
    backups: Any = None
    access = SimpleNamespace(warnings=tuple)
    lines = leases = postgres = known_passwords = failed_users = ()

    def reasons_against(self):
        return ()

    def refreshed(self, old):
        return self

    def warn_on_failure(self):
        return nullcontext()

    def data(self, work):
        return self.snapshot

    def finish(self):
        return []

    def allows_user(self, name):
        return True
