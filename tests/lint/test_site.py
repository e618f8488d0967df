"""The manual builds as a site in strict mode (dev.docs)."""

import re
from pathlib import Path

import pytest

from dev import manual_site
from etcdops.errors import OpsError
from etcdops.paths import ROOT

# What a browser loads on its own, unlike the target of a link in the text.
RESOURCE = re.compile(r'(?:\ssrc|<link\b[^>]*\shref)="([^"#]*)')


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("site")
    manual_site.build(ROOT, directory)
    return directory


def test_every_page_is_in_the_navigation_and_the_search(site: Path) -> None:
    home = (site / "index.html").read_text()
    navigation = home.partition("<article")[0]
    index = (site / "search.json").read_text()
    for page in (ROOT / "docs").glob("*.md"):
        assert f"docs/{page.stem}.html" in navigation
        assert f"docs/{page.stem}.html" in index


def test_pages_load_only_files_of_the_site(site: Path) -> None:
    pages = [page for page in site.rglob("*.html") if page.name != "404.html"]
    resources = {
        (page.parent, url)
        for page in pages
        for url in RESOURCE.findall(page.read_text())
    }
    assert {(site, manual_site.STYLESHEET), (site, manual_site.SEARCH_SHIM)} <= {
        (directory, url.removeprefix("./")) for directory, url in resources
    }
    missing = {url for directory, url in resources if not (directory / url).is_file()}
    assert missing == set()


def test_stylesheets_load_nothing_from_other_hosts(site: Path) -> None:
    styles = "".join(file.read_text() for file in site.rglob("*.css"))
    assert "url(" in styles
    assert re.findall(r"""(?:url\(|@import\s*)["']?(?:https?:)?//\S*""", styles) == []


@pytest.mark.parametrize("link", ["missing.md", "page.md#missing"])
def test_broken_link_fails_the_build(tmp_path: Path, link: str) -> None:
    (tmp_path / "README.md").write_text(f"# Home\n\n[link]({link})\n")
    (tmp_path / "page.md").write_text("# Page\n")
    with pytest.raises(OpsError):
        manual_site.build(tmp_path, tmp_path / "site")
    assert not (tmp_path / "site").exists()
