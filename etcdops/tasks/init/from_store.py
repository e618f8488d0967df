"""Find a cluster in a store, and a trustworthy copy of its project directory.

Anyone with write access to the store could plant a copy. A copy is therefore used only
if it is *authentic*, that is, sealed with a key that this machine trusts, or if the
operator reviews and accepts it.
"""

import json
import sys
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from etcdops import file_encoding, local_files
from etcdops.config import invisible
from etcdops.config.load import (
    ConfigError,
    check_backup_section,
    load_config,
    parse_config,
)
from etcdops.config.settings import AgeSection, Config, SshSection, resolve_path
from etcdops.errors import OpsError, Refused, UsageError
from etcdops.pki.extra_cas import fingerprints_in
from etcdops.recovery.project_dir import records
from etcdops.recovery.project_dir.directory import Origin, ProjectDir
from etcdops.recovery.project_dir.history import History
from etcdops.recovery.project_dir.records import (
    CONFIG,
    BrokenRecord,
    Files,
    StoredRecord,
)
from etcdops.recovery.store.address import ADDRESS_FORMATS, parse_address
from etcdops.recovery.store.age_keys import AgeKeys
from etcdops.recovery.store.factory import store_from_sections
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.store import Store
from etcdops.remote.runs.run import Run
from etcdops.tasks.init.from_manifests import config_text
from etcdops.tasks.init.new_config import is_sample_config
from etcdops.tolerated import report_tolerated

# The certificates at these paths are not CAs that the hosts will trust.
NON_CA_PATHS = ("pki/members/", "pki/clients/", "pki/revoked/", "pki/client.pem")


@dataclass(frozen=True)
class StoredProject:
    """A cluster's project directory, as found in a store.

    Attributes:
        store: The keys of the ``backup`` section that locate the store.
        identity: The age identity file, if one was given.
        files: config.yaml and the files in pki.dir.
        record: The record that ``files`` came from, or None if config.yaml was
            reconstructed from the manifests.
        skipped_numbers: The numbers of newer records that are damaged or were rejected.
        is_update: The copy was merged into a directory that already had a config.yaml.
    """

    store: Mapping[str, Any]
    identity: Path | None
    files: Files = field(default_factory=dict)
    record: StoredRecord | None = None
    skipped_numbers: Sequence[int] = ()
    history: History = field(default_factory=History)
    is_update: bool = False

    @property
    def keys(self) -> AgeKeys:
        return _keys(self.identity)

    @property
    def text(self) -> str:
        return file_encoding.decode(self.files[CONFIG])


def read_source(
    run: Run, address: str, identity: str, cluster: str = "", flag: str = "--name"
) -> StoredProject:
    """Read a cluster's project directory from the store at ``address``.

    Args:
        identity: The path of the age identity file, or ''.
        cluster: The cluster's name, needed only if the store has several.
        flag: The option that selects the cluster, for use in error messages.
    """
    key_file = Path(identity).expanduser().absolute() if identity else None
    keys = _keys(key_file)
    failure: OpsError = UsageError(
        f"{address} has no backup", hint=f"check the address: {ADDRESS_FORMATS}"
    )
    for settings in parse_address(address):
        with closing(_create_store(run.path, settings)) as store:
            try:
                backups = store.manifests()
            except OpsError as error:
                failure = error
                continue
            names = {backup.cluster for backup in backups}
            if names := names | records.clusters_in(store):
                name = _choose_cluster(
                    names, cluster or _existing_cluster_name(run.path), address, flag
                )
                own = [backup for backup in backups if backup.cluster == name]
                return _find_trusted_copy(
                    run, store, keys, name, own, StoredProject(settings, key_file)
                )
    raise failure


def _keys(identity: Path | None) -> AgeKeys:
    if identity is None:
        return AgeKeys(None, Path)
    section = AgeSection.model_construct(recipients=[], identity=str(identity))
    keys = AgeKeys(section, Path, identity_setting="--identity")
    keys.identities("")  # fail early if the file is unusable
    return keys


def _create_store(path: Path, settings: dict[str, Any]) -> Store:
    """Return the store, with the SSH settings of the config.yaml at ``path`` if any."""
    try:
        backup = check_backup_section(settings, path)
    except ConfigError as error:
        errors = "; ".join(problem.text for problem in error.problems)
        raise UsageError(f"--from: {errors}", hint=ADDRESS_FORMATS) from None
    existing = existing_config(path)
    ssh = existing.ssh if existing else SshSection()
    return store_from_sections(backup, ssh, partial(resolve_path, path))


def existing_config(path: Path) -> Config | None:
    """Return the configuration at ``path``; None if it is missing or the sample."""
    has_config = local_files.exists(path) and not is_sample_config(path.read_bytes())
    return load_config(path) if has_config else None


def _existing_cluster_name(path: Path) -> str:
    existing = existing_config(path)
    return existing.cluster.name if existing else ""


def _choose_cluster(names: set[str], wanted: str, address: str, flag: str) -> str:
    if wanted in names or (len(names) == 1 and not wanted):
        return wanted or min(names)
    what = f"no cluster {wanted}" if wanted else "several clusters"
    raise UsageError(
        f"{address} has {what}",
        hint=(
            f"in an empty directory, choose one with {flag}: {', '.join(sorted(names))}"
        ),
    )


def _find_trusted_copy(
    run: Run,
    store: Store,
    keys: AgeKeys,
    cluster: str,
    backups: Sequence[Manifest],
    source: StoredProject,
) -> StoredProject:
    """Find the newest copy that is authentic, or that the operator accepts."""
    history = History.of(records.read_records(store, cluster, keys))
    existing = existing_config(run.path)
    origin = ProjectDir(existing).origin if existing else Origin()
    authentic = _authentic_paths(history, existing, origin, keys)
    source = replace(source, history=history)
    skipped_numbers: list[int] = []
    is_rejected = False
    for stored in _candidates(history, origin):
        if isinstance(stored, BrokenRecord):
            run.ui.warn(f"{stored.path} is damaged or forged; skipping it")
        elif files := _decrypt_files(run, stored, source):
            if stored.path in authentic or _confirm_copy(run, stored, files):
                return replace(
                    source, files=files, record=stored, skipped_numbers=skipped_numbers
                )
            is_rejected = True
        skipped_numbers.append(stored.number)
    if is_rejected:
        raise Refused(
            "no copy of the directory was accepted, so nothing was written",
            hint=(
                "without a copy, all clients need new certificates; to continue anyway,"
                f" move the records of {cluster} in {records.RECORDS_DIR}/ out of the"
                " store, and keep them"
            ),
            kind="not-confirmed",
        )
    if not backups:
        raise UsageError(f"{store.where} has no backup of {cluster}")
    if backups[0].encrypted:
        _require_identity(source)
    if (needed := backups[0].recipients) and keys.identity_public_keys.isdisjoint(
        needed
    ):
        raise UsageError(
            f"{source.identity} cannot read {backups[0].name}",
            hint=f"pass the file with the secret key for {' or '.join(needed)}",
        )
    files = {CONFIG: config_text(backups, keys.identity_public_keys).encode()}
    return replace(source, files=files, skipped_numbers=skipped_numbers)


def _candidates(history: History, origin: Origin) -> list[StoredRecord | BrokenRecord]:
    """Return the copies and broken records not older than ``origin``, newest first."""
    records: list[StoredRecord | BrokenRecord] = [*history.broken, *history.copies]
    unseen = [
        record
        for record in records
        if record.number >= origin.number or record.path == origin.path
    ]
    if not unseen and origin.version:
        # The store was rolled back, but merging by version undoes nothing.
        unseen = [copy for copy in history.copies if copy.record.version]
    if not unseen and history.copies:
        raise Refused(
            f"the store has only {history.copies[0].path}, and this directory comes"
            f" from the newer {origin.path}, which was deleted",
            hint="to store this directory again: `inv backup`",
            kind="older-pki",
        )
    return sorted(unseen, key=lambda record: (record.number, record.path), reverse=True)


def _authentic_paths(
    history: History, existing: Config | None, origin: Origin, keys: AgeKeys
) -> set[str]:
    """Return the paths of the records that the operator does not need to review."""
    age = existing.backup.age if existing and origin.path else None
    if not age or keys.identity_public_keys.isdisjoint(age.recipients):
        return history.authentic_for_new_machine(keys.identity_public_keys)
    return history.authentic_since(origin, age.recipients)


def _require_identity(source: StoredProject) -> None:
    if source.identity is None:
        raise UsageError(
            "this store is encrypted",
            hint=(
                "add --identity=FILE, where FILE is the secret key file from age-keygen"
            ),
        )


def _decrypt_files(
    run: Run, stored: StoredRecord, source: StoredProject
) -> Files | None:
    """Return the files of a copy, or None if they are unusable."""
    _require_identity(source)
    try:
        files = records.decrypt(stored, source.keys)
        parse_config(file_encoding.decode(files[CONFIG]), run.path)
    except ConfigError as error:
        report_tolerated(error)
        run.ui.warn(f"{stored.path}: its {CONFIG} is invalid; skipping it")
    except OpsError as error:
        run.ui.warn(f"{error}; skipping it")
    else:
        original = records.decrypt_unchanged(stored, source.keys)[CONFIG]
        for line, character in invisible.find(file_encoding.decode(original)).items():
            run.ui.warn(
                f"{stored.path}: line {line} of its {CONFIG} had an invisible character"
                f" ({unicodedata.name(character, 'unnamed')}); the line now has the"
                " value that was in effect"
            )
        return files
    return None


def _confirm_copy(run: Run, stored: StoredRecord, files: Files) -> bool:
    """Ask the operator to review a copy that could not be authenticated."""
    run.ui.warn(
        f"{stored.path} is not sealed with a key that this machine trusts, so anyone"
        " who can write to the store may have created it"
    )
    run.ui.step("The hosts will trust these CAs (SHA-256)")
    for line in _ca_fingerprint_lines(files):
        run.ui.line(line)
    run.ui.step(
        "Review these settings, which can specify commands, downloads, hosts and keys"
    )
    config = parse_config(file_encoding.decode(files[CONFIG]), run.path)
    for line in _setting_lines(config.model_dump(exclude_unset=True)):
        run.ui.line(line)
    if not sys.stdin.isatty():
        raise Refused(
            "this copy must be reviewed interactively, even with --yes",
            hint="run the same command in a terminal",
            kind="no-terminal",
        )
    answer = run.ui.ask("Are these your CAs and your settings? [yes/no]")
    if answer is None:
        raise Refused("no answer; nothing was written", kind="not-confirmed")
    return answer.strip().lower() == "yes"


def _ca_fingerprint_lines(files: Files) -> Iterator[str]:
    for name, content in sorted(files.items()):
        if name != CONFIG and not name.startswith(NON_CA_PATHS):
            for ca in sorted(fingerprints_in(content)):
                yield f"{json.dumps(name)} {ca}"


def _setting_lines(values: Mapping[str, Any], section: str = "") -> Iterator[str]:
    """Yield a line for every setting, so that none escapes review.

    JSON encoding escapes any terminal control characters.
    """
    for key, value in values.items():
        name = section + json.dumps(key).strip('"')
        if isinstance(value, dict):
            yield from _setting_lines(value, f"{name}.")
        else:
            yield f"{name}: {json.dumps(value, default=str)}"
