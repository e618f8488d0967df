"""Run etcdops as the single file: ``python start.py FILE ARGUMENT...``."""

import shutil
import sys
from pathlib import Path


def command_name(file: str) -> str:
    """Return how the user calls ``file``: by its name alone if that is on the PATH."""
    name = Path(file).name
    if shutil.which(name) == file:
        return name
    return file if "/" in file else f"./{file}"  # after `sh FILE`


def start() -> None:
    del sys.argv[0]
    from etcdops import program_name

    if not program_name.FOLDER_SCRIPT:
        program_name.NAME = command_name(sys.argv[0])
    from etcdops.cli import main

    main()


if __name__ == "__main__":
    try:
        start()
    except KeyboardInterrupt:
        sys.exit(130)
