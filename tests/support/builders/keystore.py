"""Helpers that populate a ``Keystore``, read its files, and simulate crashes."""

import os
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial

from etcdops.config.settings import Member
from etcdops.pki.keystore import FileAction, Keystore

NOW = datetime.now(UTC).replace(microsecond=0)
DAY = timedelta(days=1)
YEAR = 365 * DAY
ONE = [Member(name="etcd01", address="198.18.40.11")]


def make_ca(store, now, ca_name_suffix="", *, is_new=False, dry_run=False):
    cas = store.ca_stems(is_new=is_new)
    return replace(store, ca_name_suffix=ca_name_suffix).update(
        now, cas=cas, dry_run=dry_run
    )


def make_leaves(store, members, now, *, dry_run=False):
    return store.update(now, store.requests(members), dry_run=dry_run)


plan_ca = partial(make_ca, dry_run=True)
plan_leaves = partial(make_leaves, dry_run=True)


def files(store: Keystore) -> dict[str, bytes]:
    paths = sorted(path for path in store.directory.rglob("[!.]*") if path.is_file())
    return {str(path.relative_to(store.directory)): path.read_bytes() for path in paths}


def actions(items: list[FileAction]) -> dict[str, str]:
    return {item.path: item.action for item in items}


def killed(at: int, act: Callable[[], object], *names: str) -> bool:
    """Run ``act`` in a child process that exits abruptly before disk operation ``at``.

    Calls to the ``os`` functions in ``names`` are counted, by default ``replace``,
    ``fsync`` and ``mkdir``. Return whether the process was killed before it finished.
    """
    child = os.fork()
    if child == 0:
        steps = 0

        def dying(function: Callable[..., object]) -> Callable[..., object]:
            def step(*args: object, **options: object) -> object:
                nonlocal steps
                steps += 1
                if steps == at:
                    os._exit(9)
                return function(*args, **options)

            return step

        status = 1
        try:
            for name in names or ("replace", "fsync", "mkdir"):
                setattr(os, name, dying(getattr(os, name)))
            act()
            status = 0
        finally:
            os._exit(status)
    status = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert status in (0, 9)
    return status == 9
