"""Rehearse a total loss on a spare host while the cluster keeps serving."""

import copy
from pathlib import Path
from tempfile import mkdtemp

from tests.chaos.walk import LONGEST, Walk
from tests.support.cluster import kept
from tests.support.cluster.members import address
from tests.support.hosts import BARE, Project


def as_copy(walk: Walk) -> tuple[str, str]:
    """Follow docs/rehearse.md, and assert that the copy has all archived writes."""
    spare = walk.choose(walk.spare)
    theirs = _folder_from_store(walk, spare, "--of-cluster=test", "--name=staging")
    stored = kept.keys(walk.project, walk.names[0]).keys()
    walk.archiver.catches_up()
    theirs.start("restore", "latest", "--of-cluster=test", "--yes").end(LONGEST).ok()
    clients = {key for key in stored if key.startswith("/clients/")}
    assert clients <= kept.keys(theirs, spare).keys()
    theirs.start("destroy", "--delete-data", "--yes").end(LONGEST).ok()
    walk.archiver.catches_up()
    return "a rehearsal on a copy", "done"


def under_own_name(walk: Walk) -> tuple[str, str]:
    """Restore under the real name; this is refused while the cluster still writes."""
    theirs = _folder_from_store(walk, walk.choose(walk.spare))
    walk.archiver.catches_up()
    theirs.start("restore", "latest", "--yes").end(LONGEST).failed(3)
    assert "cluster-still-writes" in theirs.refusal_kinds()
    return "a rehearsal under our name", "refused"


def _folder_from_store(walk: Walk, spare: str, *flags: str) -> Project:
    ours = walk.project
    walk.hosts.sh(spare, BARE)
    walk.archiver.end()
    walk.archiver.start()
    walk.inv("backup").ok()  # the walk also edits config.yaml by hand
    theirs = copy.copy(ours)
    theirs.directory = Path(mkdtemp(prefix="rehearsal-", dir=ours.directory.parent))
    store = f"--from={ours.directory / 'backups'}"
    identity = f"--identity={ours.config['backup']['age']['identity']}"
    theirs.inv("init", store, identity, *flags, address(spare)).ok()
    return theirs
