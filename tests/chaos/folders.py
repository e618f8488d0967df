"""Folders of other operators: what somebody has who once copied ``config.yaml`` and
``pki/``."""

from __future__ import annotations

import copy
import shutil

from etcdops.recovery.project_dir.directory import ORIGIN
from tests.hosts import Project


def copied(ours: Project, name: str) -> Project:
    """A copy of the folder as it is now, in a folder ``name`` beside it; both have the
    same backups."""
    theirs = copy.copy(ours)
    theirs.folder = ours.folder.parent / name
    theirs.folder.mkdir(exist_ok=True)
    take_keys(ours, theirs)
    theirs.config = copy.deepcopy(ours.config)
    theirs.config["backup"]["dir"] = str(ours.folder / "backups")
    # After the loss of our folder, the store must give back ours, and not theirs.
    theirs.config["backup"]["include_folder"] = False
    (theirs.folder / "pki" / ORIGIN).unlink(missing_ok=True)
    theirs.write()
    return theirs


def take_keys(of: Project, into: Project) -> None:
    """Replace the folder ``pki/`` by that of another operator. Its note of what this
    folder has stored last stays."""
    origin = into.folder / "pki" / ORIGIN
    note = origin.read_bytes() if origin.exists() else None
    shutil.rmtree(into.folder / "pki", ignore_errors=True)
    shutil.copytree(of.folder / "pki", into.folder / "pki")
    if note:
        origin.write_bytes(note)
