"""The product does not use the checks of pathlib that hide errors."""

import re
from pathlib import Path

PRODUCT = Path(__file__).parents[2] / "etcdops"
# A store and an os.DirEntry have methods of the same names, which do raise.
CHECK = re.compile(r"(?<!store)(?<!entry)\.(exists|is_file|is_dir)\(\)")
# These look only at the installation itself, or are tests.
EXEMPT = ("extras.py", "paths.py", "program_name.py", "verify/")


def test_unreadable_paths_cannot_pass_for_missing_ones() -> None:
    places = [
        f"etcdops/{name}:{number}"
        for source in sorted(PRODUCT.rglob("*.py"))
        if not (name := str(source.relative_to(PRODUCT))).startswith(EXEMPT)
        for number, line in enumerate(source.read_text().splitlines(), 1)
        if CHECK.search(line)
    ]
    assert not places, "use the function of that name in etcdops.local_files"
