"""Other operators' project directories, made by copying config.yaml and pki/."""

import copy
import shutil

from etcdops.recovery.project_dir.directory import ORIGIN
from tests.support.hosts import Project


def copied(ours: Project, name: str) -> Project:
    """Copy the project to the sibling directory ``name``. Both share one store."""
    theirs = copy.copy(ours)
    theirs.directory = ours.directory.parent / name
    theirs.directory.mkdir(exist_ok=True)
    take_keys(ours, theirs)
    theirs.config = copy.deepcopy(ours.config)
    theirs.config["backup"]["dir"] = str(ours.directory / "backups")
    # If our directory is lost, the store must return ours rather than the copy.
    theirs.config["backup"]["include_folder"] = False
    (theirs.directory / "pki" / ORIGIN).unlink(missing_ok=True)
    theirs.write()
    return theirs


def take_keys(of: Project, into: Project) -> None:
    """Replace the pki/ of ``into`` with that of ``of``, but keep its origin file."""
    origin = into.directory / "pki" / ORIGIN
    note = origin.read_bytes() if origin.exists() else None
    shutil.rmtree(into.directory / "pki", ignore_errors=True)
    shutil.copytree(of.directory / "pki", into.directory / "pki")
    if note:
        origin.write_bytes(note)
