"""dev.releases finds new etcd releases, compares them and adds their checksums."""

import http.server
import re
import threading
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from dev import releases
from etcdops import paths
from etcdops.formats.etcd import messages
from etcdops.formats.etcd import releases as known_releases
from etcdops.remote.hosts import release_archives

SHA = 64 * "a"
NEWEST = {"3.6": "3.6.16", "3.7": "3.7.3"}
PUBLISHED = {
    "3.4.0": ["amd64"],
    "3.4.2": ["amd64", "arm64"],
    "3.5.1": ["amd64", "arm64"],
}


@pytest.mark.parametrize(
    ("published", "new"),
    [
        (["3.6.9", "3.6.16", "3.7.3"], {}),
        (["3.6.17", "3.6.9", "3.7.4"], {"3.6.17": "3.6.16", "3.7.4": "3.7.3"}),
        (["3.6.16", "3.7.4-rc.0", "3.8.0-alpha.0"], {}),
        (["3.8.0", "3.8.1"], {"3.8.1": "3.7.3"}),
        (["3.7.4", "3.8.1"], {"3.7.4": "3.7.3", "3.8.1": "3.7.3"}),
    ],
)
def test_new_stable_releases_are_paired_with_a_baseline(
    published: list[str], new: dict[str, str]
) -> None:
    assert releases.newer_than(NEWEST, published) == new


def test_differences_list_added_and_removed_items() -> None:
    before = {"flag": {"--a '1'", "--b"}, "metric": {"etcd_a"}, "message": {"damaged"}}
    after = {"flag": {"--a '2'", "--b"}, "metric": {"etcd_a"}, "message": set[str]()}
    assert [
        line.partition("; see ")[0] for line in releases.differences(before, after)
    ] == [
        "removed flag --a '1'",
        "new flag --a '2'",
        "removed message damaged",
    ]


def test_the_table_gets_the_new_releases() -> None:
    table = Path(known_releases.__file__).read_text()
    (old,) = re.findall(r'"3\.7": "([\d.]+)"', table)
    assert '"3.7": "3.7.99"' in releases.with_newest(table, {"3.7.99": old})


def test_host_scripts_contain_the_listed_etcd_messages() -> None:
    for script, texts in messages.IN_SCRIPTS.items():
        code = paths.script(script).read_text()
        assert [text for text in texts if text not in code] == []


@pytest.fixture
def site(tmp_path: Path) -> Iterator[str]:
    """The URL template of a local server with a SHA256SUMS for each release."""
    for version, architectures in PUBLISHED.items():
        (tmp_path / "site" / version).mkdir(parents=True)
        lines = [
            f"{SHA}  etcd-v{version}-linux-{arch}.tar.gz\n"
            for arch in (*architectures, "s390x")
        ]
        (tmp_path / "site" / version / "SHA256SUMS").write_text("".join(lines))
    handler = partial(
        http.server.SimpleHTTPRequestHandler, directory=str(tmp_path / "site")
    )
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/{{version}}/etcd-v{{version}}-linux-{{arch}}.tar.gz"
        server.shutdown()


def test_missing_sums_come_from_the_release_pages(
    site: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sums = tmp_path / "SHA256SUMS"
    known = (
        f"{64 * '0'}  etcd-v3.4.1-linux-amd64.tar.gz\n{64 * '0'} "
        " etcd-v3.5.0-linux-amd64.tar.gz\n"
    )
    sums.write_text(f"# Where they come from\n{known}")
    monkeypatch.setattr(release_archives, "OFFICIAL_SUMS", sums)
    monkeypatch.setattr(known_releases, "SUPPORTED_MINORS", ("3.4", "3.5"))
    assert releases.add_sums(site) == 5
    lines = sums.read_text().splitlines()
    assert lines[0] == "# Where they come from"
    assert [line.split("-v")[1].split(".tar")[0] for line in lines[1:]] == [
        *(
            "3.4.0-linux-amd64",
            "3.4.1-linux-amd64",
            "3.4.2-linux-amd64",
            "3.4.2-linux-arm64",
        ),
        *("3.5.0-linux-amd64", "3.5.1-linux-amd64", "3.5.1-linux-arm64"),
    ]
    assert releases.add_sums(site) == 0
