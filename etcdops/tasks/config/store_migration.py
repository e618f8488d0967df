"""Explain how to copy existing backups when config.yaml switches to a different store.

The suggested commands use the same credentials as etcdops: scp reads ~/.ssh/config, and
rclone finds the AWS credentials.
"""

import shlex
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from etcdops import local_files
from etcdops.config.settings import BackupSection, Config, S3Section, SftpSection
from etcdops.recovery.store.address import store_address, with_login

STAGING_DIR = ".etcdops/old-backups"  # for copying between two remote stores


def leaves_backups_behind(old: Config, new: Config) -> bool:
    """Return whether the store has changed and the old one may contain backups."""
    if _store_location(old) == _store_location(new):
        return False
    if directory := _local_store_dir(old):
        with suppress(OSError):
            return bool(local_files.glob(directory, "*.json"))
    return True


def replaces_chosen_store(old: Config, new: Config) -> bool:
    """Return whether backups are left behind anywhere but in the default directory."""
    is_default = _local_store_dir(old) == old.resolve(BackupSection().dir)
    return not is_default and leaves_backups_behind(old, new)


def warning(old: Config, new: Config) -> str:
    # Older versions of scp need a login shell, which a store's account should not have.
    how = " with OpenSSH 9 or newer," if old.backup.sftp or new.backup.sftp else ""
    return (
        f"existing backups remain in {store_address(old)}, but tasks will use only"
        f" {store_address(new)};{how} to copy them there:"
    )


def copy_commands(old: Config, new: Config) -> list[str]:
    source = _local_store_dir(old)
    target = _local_store_dir(new)
    directory = str(source or target or old.resolve(STAGING_DIR))
    files = f"{shlex.quote(directory)}/*"
    commands = []
    if target or not source:
        commands.append(
            shlex.join(["mkdir", "-p", "-m", "700", str(target or directory)])
        )
    if source and target:
        commands.append(f"cp -pR {files} {shlex.quote(str(target))}")
    if s3 := old.backup.s3:
        commands.append(shlex.join([*_rclone(s3), _bucket(s3), directory]))
    if sftp := old.backup.sftp:
        scp, remote = _scp(old, sftp)
        commands.append(shlex.join([*scp, f"{remote}/*", directory]))
    if s3 := new.backup.s3:
        commands.append(shlex.join([*_rclone(s3), directory, _bucket(s3)]))
    if sftp := new.backup.sftp:
        scp, remote = _scp(new, sftp)
        commands.append(f"{shlex.join(scp)} {files} {shlex.quote(remote)}")
    if not source and not target:
        commands.append(shlex.join(["rm", "-r", directory]))
    return commands


def _store_location(config: Config) -> object:
    """Return a value that identifies where the store's files are.

    A relative SFTP path starts in the user's home directory, so it depends on the user.
    """
    if s3 := config.backup.s3:
        return s3.endpoint, s3.bucket, s3.prefix
    if sftp := config.backup.sftp:
        user = "" if sftp.path.startswith("/") else with_login(sftp, config.ssh).user
        return sftp.host, user, sftp.path.rstrip("/")
    return config.resolve(config.backup.dir).resolve()


def _local_store_dir(config: Config) -> Path | None:
    """Return the store's directory, or None if the store is remote."""
    backup = config.backup
    return None if backup.s3 or backup.sftp else config.resolve(backup.dir)


def _rclone(s3: S3Section) -> Sequence[str]:
    argv = ["rclone", "copy", "--s3-env-auth", "--s3-no-check-bucket"]
    if s3.endpoint:
        argv += ["--s3-provider=Other", f"--s3-endpoint={s3.endpoint}"]
    else:
        argv += ["--s3-provider=AWS"]
    return [*argv, f"--s3-region={s3.region}"] if s3.region else argv


def _bucket(s3: S3Section) -> str:
    return f":s3:{s3.bucket}/{s3.prefix}"


def _scp(config: Config, section: SftpSection) -> tuple[Sequence[str], str]:
    """Return the scp command with its options, and the store's path in scp syntax."""
    sftp = with_login(section, config.ssh)
    argv = ["scp", "-pr"]
    if sftp.port:
        argv += ["-P", str(sftp.port)]
    if config.ssh.key:
        argv += ["-i", str(config.resolve(config.ssh.key))]
    if "known_hosts" in config.ssh.model_fields_set:
        known_hosts = config.resolve(config.ssh.known_hosts)
        argv += ["-o", f'UserKnownHostsFile="{known_hosts}"']
    user = f"{sftp.user}@" if sftp.user else ""
    host = f"[{sftp.host}]" if ":" in sftp.host else sftp.host
    return argv, f"{user}{host}:{sftp.path}"
