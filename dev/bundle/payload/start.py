"""Run etcdops as the single file: ``python start.py FILE ARGUMENT...``."""

import sys


def start() -> None:
    del sys.argv[0]
    from etcdops import program_name

    program_name.use_single_file(sys.argv[0])
    from etcdops.cli import main

    main()


if __name__ == "__main__":
    try:
        start()
    except KeyboardInterrupt:
        sys.exit(130)
