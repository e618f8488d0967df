"""init --from: writes the folder of a cluster from its store, or brings one up to date.
Nothing is lost: what it replaces is set aside first."""

from __future__ import annotations

import glob
import os
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from etcdops import atomic_file, file_encoding
from etcdops.atomic_file import NewFile
from etcdops.config.settings import Config
from etcdops.errors import NeedsCare, Refused
from etcdops.output import count
from etcdops.pki import revocation
from etcdops.pki.folder import CLIENTS, REVOKED, PkiFolder
from etcdops.pki.public_facts import PublicFacts
from etcdops.recovery.repository.folder_files import Origin, fetched_config, read_files
from etcdops.recovery.store.folder_record import CONFIG, PKI, Files, Seal, digests
from etcdops.remote.runs.run import Run
from etcdops.tasks.init.adapt_config import ConfigText
from etcdops.tasks.init.folder_script import missing_script
from etcdops.tasks.init.from_store import FoundFolder, present_config, read_source
from etcdops.tasks.init.new_config import logins_in


def fetch_folder(
    run: Run, address: str, identity: str, hosts: str, name: str
) -> FoundFolder:
    """``hosts``: as for ``write_new``. ``name``: of the cluster, if it is known."""
    present = present_config(run.path)
    if present and name not in ("", present.cluster.name):
        raise _exists(run, f"describes the cluster {present.cluster.name}")
    source = read_source(run, address, identity, name)
    if present and not source.record:
        raise _exists(run, "exists already, and the store has no copy of the folder")
    logins = logins_in(hosts)

    def adapted(text: str) -> ConfigText:
        new = ConfigText(text, run.path).on_machine_of(present)
        return new.with_store(source.store).with_identity(source.identity)

    stored = adapted(source.text)
    config = present or stored.config
    pki = config.resolve(config.pki.dir)
    origin = Origin.read(pki)
    _refuse_older_copy(source, origin)
    own = read_files(config) if present else _only_pki(read_files(config))
    fetched = {**source.files, CONFIG: stored.text.encode()}
    files = merge(own, fetched, origin.files)
    files |= _with_newer_passwords(own, pki, source)
    keeps_config = files[CONFIG] != fetched[CONFIG]
    chosen = adapted(file_encoding.decode(files[CONFIG])).with_hosts(logins)
    files[CONFIG] = file_encoding.encode(chosen.text, files[CONFIG])

    if replaced := [name for name in own if files.get(name) != own[name]]:
        _set_aside(run, own, replaced)
    if keeps_config:
        _show_stored_config(run, fetched[CONFIG])
    _write(run.path, pki, own, files)
    if source.record:
        # what was passed over must not count as a newer copy later
        later = [stored.number + 1 for stored in source.passed_over]
        number = max([source.record.number, *later])
        is_edited = origin.files and digests(own).get(CONFIG) != origin.kept_config
        kept = digests(files)[CONFIG] if keeps_config and not is_edited else ""
        path = source.record.path
        Origin(
            path=path, number=number, files=digests(fetched), kept_config=kept
        ).write(pki)
    return source


def _with_newer_passwords(own: Files, pki: Path, source: FoundFolder) -> Files:
    """The files of the applications that have got their last password here."""
    copied = source.record and source.record.record
    if not copied:
        return {}
    names = copied.facts.lacks_passwords_of(PublicFacts.of(PkiFolder(pki)))
    folders = tuple(f"{PKI}{CLIENTS}/{name}/" for name in names)
    return {name: own[name] for name in own if name.startswith(folders)}


def _exists(run: Run, why: str) -> Refused:
    hint = "run the same command in an empty folder"
    return Refused(f"{run.path} {why}", hint=hint, kind="config-exists")


def _refuse_older_copy(source: FoundFolder, origin: Origin) -> None:
    record = source.record
    if record and record.path != origin.path and record.number < origin.number:
        raise Refused(
            f"the store has only {record.path}, and this folder comes from the newer"
            f" {origin.path}: somebody has deleted or damaged that",
            hint="to store this folder again: `inv backup`",
            kind="older-pki",
        )


def _only_pki(files: Files) -> Files:
    return {name: content for name, content in files.items() if name != CONFIG}


def merge(own: Files, stored: Files, origin: Mapping[str, str]) -> dict[str, bytes]:
    """The ``stored`` files, with the changes that only this folder has.

    ``origin``: the digests of the files that both come from. If that is not known, or
    both have changed a file, the stored one counts. config.yaml is the exception: git
    may have a newer one than the store.
    """
    files = dict(stored)
    here = digests(own)
    there = digests(stored)
    for name in {*own, *origin}:
        is_changed_here = here.get(name) != origin.get(name)
        is_as_before_there = bool(origin) and there.get(name) == origin.get(name)
        if name in own and is_changed_here and (is_as_before_there or name == CONFIG):
            files[name] = own[name]
    listed = f"{PKI}{REVOKED}"
    if listed in own:
        files[listed] = revocation.union(files.get(listed), own[listed])
    return files


def _set_aside(run: Run, own: Files, replaced: list[str]) -> None:
    """Copy the whole folder: a certificate is of no use without its key and its CA."""
    aside = run.path.with_name(f"replaced-{datetime.now(UTC):%Y%m%dT%H%M%S%fZ}")
    atomic_file.secret_folder(aside)
    atomic_file.write([NewFile(aside / name, own[name], 0o600) for name in own])
    run.ui.step(f"Keep the folder as it was in {aside}, and replace or remove")
    for name in sorted({"/".join(name.split("/")[:3]) for name in replaced}):
        run.ui.line(name)


def _show_stored_config(run: Run, content: bytes) -> None:
    path = fetched_config(run.path)
    atomic_file.secret_folder(path.parent)
    atomic_file.write([NewFile(path, content, 0o600)])
    compare = shlex.join(["diff", str(run.path), str(path)])
    run.ui.warn(
        f"{run.path.name} stays, but the store has another one: {compare}; if yours is"
        " right, apply and store it: `inv deploy`"
    )


def _write(config: Path, pki: Path, own: Files, files: Files) -> None:
    """config.yaml comes last, so that no task runs with half of pki.dir."""

    def path_of(name: str) -> Path:
        return pki / name.removeprefix(PKI)

    if keys := _only_pki(files):
        atomic_file.secret_folder(pki)
        with atomic_file.locked(pki):
            new = [NewFile(path_of(name), keys[name], _mode(name)) for name in keys]
            atomic_file.write(atomic_file.outdated(new))
            for path in map(path_of, own.keys() - files.keys()):
                atomic_file.remove(path)
                with suppress(OSError):  # it has other files
                    os.removedirs(path.parent)
    text = NewFile(config.resolve(), files[CONFIG], 0o644)
    atomic_file.write([*missing_script(config), *atomic_file.outdated([text])])


def _mode(name: str) -> int:
    is_public = name.endswith((".pem", ".crl")) and not name.endswith("-key.pem")
    return 0o644 if is_public and name.count("/") == 1 else 0o600


def report(run: Run, source: FoundFolder) -> None:
    """Say what was written, what is missing, and what to do next."""
    config = run.config
    warn_of_missing_files(run)
    hosts = ", ".join(f"{one.name} at {one.address}" for one in config.members)
    run.ui.line(
        f"cluster {config.cluster.name}, etcd {config.cluster.version}: {hosts}"
    )
    if source.record:
        files = count(len(source.files) - 1, "file")
        what = f"{run.path} and {files} of {config.pki.dir} from {source.record.path}"
    else:
        what = str(run.path)
        run.ui.warn(
            "the store has no copy of the folder, so this is only what its manifests"
            " say: check the hosts and the retention, and add your other settings;"
            f" without your {config.pki.dir}, all clients need new certificates"
        )
    if any(stored.seal is Seal.BROKEN for stored in source.passed_over):
        raise NeedsCare(
            f"wrote {what}, but a newer copy may be among those that were not used",
            hint="if the cluster is lost: `inv restore latest`",
        )
    own = PublicFacts.of(run.keystore)
    lacks = " and ".join(own.outdated_parts(source.newest_facts))
    if lacks and own.is_related_to(source.newest_facts):
        raise NeedsCare(
            f"wrote {what}, but that copy {lacks}",
            hint=(
                "where that was changed, run the same command and then `inv backup`;"
                " if that folder and the cluster are lost: `inv restore latest`"
            ),
        )
    run.ui.result(f"wrote {what}; if the cluster is lost: `inv restore latest`")


def warn_of_missing_files(run: Run) -> None:
    for key, path in missing_files(run.config):
        run.ui.warn(
            f"{key} names {path}, which is not here; copy it, or change the key"
        )


def missing_files(config: Config) -> Iterator[tuple[str, Path]]:
    """The files of the old machine that config.yaml names, each with its key."""
    named = {"ssh.key": config.ssh.key, "release.archive": config.release.archive}
    if config.ssh.host_keys == "strict":
        named["ssh.known_hosts"] = config.ssh.known_hosts
    if config.notify.url.startswith("file:"):
        named["notify.url"] = config.notify.url.removeprefix("file:")
    with suppress(ValueError):  # a quote is not closed
        words = shlex.split(config.notify.command)
        named["notify.command"] = words[0] if words and "/" in words[0] else ""
    for key, name in named.items():
        path = config.resolve(name.replace("{version}", config.cluster.version))
        pattern = glob.escape(str(path)).replace("{arch}", "*")
        if name and not glob.glob(pattern):  # noqa: PTH207 - the pattern is absolute
            yield key, path
