"""The logic of dev.bundle. The tests in tests/lab/packaging run the built file."""

import json
import re
from pathlib import Path

import pytest

from dev.bundle import interpreter, licenses, python_lock
from dev.bundle.elf import Linkage
from dev.bundle.licenses import Component
from etcdops.errors import OpsError

MODULE = "lib/python3.15/lib-dynload/_ssl.so"
FILES = {MODULE, "lib/libssl.so.3"}


@pytest.mark.parametrize(
    ("linkage", "problem"),
    [
        (Linkage(["libssl.so.3", "libc.so.6"], ["$ORIGIN/../.."], (2, 28)), ""),
        (Linkage([], [], (2, 3, 4)), ""),
        (Linkage([], [], (2, 34)), "needs glibc 2.34"),
        (Linkage(["libssl.so.3"], [], ()), "needs libssl.so.3, which is not bundled"),
        (Linkage([], ["/home/build/lib"], ()), "outside the tree"),
        (Linkage([], ["$ORIGIN/../../../.."], ()), "outside the tree"),
        (Linkage([], [""], ()), "outside the tree"),  # the working directory
    ],
)
def test_native_code_must_be_portable(linkage: Linkage, problem: str) -> None:
    found = linkage.problems(MODULE, FILES)
    assert [problem in line for line in found] == ([True] if problem else [])


def test_relocation_keeps_the_offsets_in_a_binary() -> None:
    data = b"a\0/build/x:/build/y\0z"
    relocated = interpreter.replace_in_c_strings(data, b"/build", b"/no")
    assert relocated == b"a\0/no/x:/no/y\0\0\0\0\0\0\0z"


def test_package_without_license_text_stops_the_build(tmp_path: Path) -> None:
    (tmp_path / "LICENSE").write_text("Permission is granted\n")
    known = [
        Component("zlib", "1.3", "Zlib", [tmp_path / "LICENSE"]),
        Component("libsqlite", "3.54", licenses.PUBLIC_DOMAIN, []),
    ]
    assert "    Permission is granted\n" in licenses.render(known)
    with pytest.raises(OpsError, match=r"cannot bundle other 1\.0"):
        licenses.render([*known, Component("other", "1.0", "MIT", [])])


def test_libraries_linked_into_a_wheel_are_listed(tmp_path: Path) -> None:
    (tmp_path / "METADATA").write_text("Name: wheel\nVersion: 1.0\n")
    (tmp_path / "LICENSE").write_text("Permission is granted\n")
    libraries = [
        {"name": "a", "version": "4.1", "licenses": [{"expression": "BSD-3-Clause"}]},
        {"name": "b", "version": "2", "licenses": [{"license": {"id": "MIT"}}]},
        {"name": "c", "version": "3"},
        {"name": "build-tool", "version": "1", "scope": "excluded"},
    ]
    (tmp_path / "sboms").mkdir()
    (tmp_path / "sboms/rust.json").write_text(json.dumps({"components": libraries}))
    page = licenses.render([Component.from_wheel(tmp_path)])
    assert page.endswith(
        "- a 4.1: BSD-3-Clause\n- b 2: MIT\n- c 3: license not stated\n"
    )


@pytest.mark.parametrize(("machine", "platform"), python_lock.PLATFORMS.items())
def test_python_is_pinned_by_hash(machine: str, platform: str) -> None:
    pin = rf"(?m)^{python_lock.CHANNEL}/{platform}/(\w+)-[^/#]+#[0-9a-f]{{64}}$"
    lock = python_lock.lock_path(machine).read_text()
    unused = set() if machine in python_lock.WITH_ICU else {"icu"}
    assert re.findall(pin, lock) == sorted({*python_lock.PACKAGES} - unused)
    assert f"/python-{python_lock.PYTHON}." in lock
