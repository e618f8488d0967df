"""The control machine's memory use does not grow with the snapshot size."""

import hashlib
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from etcdops.config.settings import AgeSection, S3Section, SftpSection, SshSection
from tests.support.builders.age_keys import age
from tests.support.recordings.snapshots import manifest
from tests.support.services.sshd import SFTP_ONLY

if TYPE_CHECKING:
    from tests.support.services.sshd import SshSandbox

pytestmark = pytest.mark.linux

SIZE = 200_000_000
LIMIT = 200  # MiB; the file is 191 MiB, and Python with its libraries uses about 80

PROGRAM = """
import sys
from pathlib import Path
from etcdops.config.settings import AgeSection, BackupSection, S3Section, SftpSection, SshSection
from etcdops.recovery.store.compressed import CompressedStore
from etcdops.recovery.store.manifest import Manifest
from etcdops.recovery.store.s3 import S3Store
from etcdops.recovery.store.sftp import SftpStore

source, target = Path(sys.argv[1]), Path(sys.argv[2])
manifest = Manifest.load(sys.argv[3].encode(), "argv")
store = CompressedStore({store}, BackupSection(**{backup}), Path)
store.add(source, manifest, lambda name, done, total: None)
store.fetch(store.manifests()[0], target, lambda name, done, total: None)
store.close()
print(next(line for line in Path("/proc/self/status").read_text().splitlines() if line.startswith("VmHWM")).split()[1])
"""


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    "kind",
    [
        "age-s3",
        "gzip-age-s3",
        pytest.param("s3", marks=pytest.mark.slow),
        pytest.param("sftp", marks=[pytest.mark.slow, pytest.mark.sshd]),
    ],
)
def test_a_large_snapshot_needs_little_memory(
    kind: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    source, target = tmp_path / "source", tmp_path / "target"
    block = bytes(range(256)) * 4096
    digest = hashlib.sha256()
    with source.open("wb") as stream:
        for _ in range(SIZE // len(block)):
            stream.write(block)
            digest.update(block)
    size, sha256 = source.stat().st_size, digest.hexdigest()
    described = manifest(
        size=size, sha256=sha256, stored_size=size, stored_sha256=sha256
    )
    if "s3" in kind:
        section: S3Section | SftpSection = request.getfixturevalue("s3").section()
        store = f"S3Store({section!r})"
    else:
        sandbox: SshSandbox = request.getfixturevalue("sandbox")
        section = SftpSection(
            host="127.0.0.1",
            port=sandbox.sshd(*SFTP_ONLY).port,
            path=str(sandbox.directory / "backups"),
        )
        ssh: SshSection = sandbox.ssh()
        store = f"SftpStore({section!r}, {ssh!r}, Path)"
    keys: dict[str, AgeSection] = {"age": age(tmp_path)} if "age" in kind else {}
    backup = {"compress": "gzip" in kind, **keys}
    program = PROGRAM.format(store=store, backup=repr(backup))
    argv = [
        sys.executable,
        "-c",
        program,
        str(source),
        str(target),
        described.dump().decode(),
    ]
    done = subprocess.run(argv, capture_output=True, text=True, timeout=100)
    assert done.returncode == 0, done.stderr
    assert target.stat().st_size == size
    assert int(done.stdout) / 1024 < LIMIT
    print(f"{kind}: {int(done.stdout) // 1024} MiB")
