"""Extract the payload into the working directory: ``python -m unpack ARCHIVE``.

launcher.sh runs this from within the archive, with only the extension modules that
``archive.BOOTSTRAP`` lists.
"""

import stat
import sys
from pathlib import Path
from zipfile import ZipFile

# systemd-tmpfiles deletes unused files from /tmp and /var/tmp one by one, which would
# leave a broken tree. It skips files that have the sticky bit.
MODE = stat.S_IRWXU | stat.S_ISVTX


def unpack(archive: ZipFile) -> None:
    for member in archive.infolist():
        path = Path(member.filename)
        if not path.exists():  # the launcher has copied the running interpreter
            archive.extract(member)
        path.chmod(MODE)


if __name__ == "__main__":
    try:
        with ZipFile(sys.argv[1]) as payload:
            unpack(payload)
    except OSError as error:
        sys.exit(error.strerror)
