"""The manual builds as a site in strict mode (dev.docs)."""

from __future__ import annotations

from pathlib import Path

import pytest

from dev import manual_site
from etcdops.errors import OpsError
from etcdops.paths import ROOT


def test_every_page_is_in_the_navigation_and_the_search(tmp_path: Path) -> None:
    manual_site.build(ROOT, tmp_path)
    home = (tmp_path / "index.html").read_text()
    navigation = home.partition("<article")[0]
    index = (tmp_path / "search.json").read_text()
    for page in (ROOT / "docs").glob("*.md"):
        assert f"docs/{page.stem}.html" in navigation
        assert f"docs/{page.stem}.html" in index


@pytest.mark.parametrize("link", ["missing.md", "page.md#missing"])
def test_broken_link_fails_the_build(tmp_path: Path, link: str) -> None:
    (tmp_path / "README.md").write_text(f"# Home\n\n[link]({link})\n")
    (tmp_path / "page.md").write_text("# Page\n")
    with pytest.raises(OpsError):
        manual_site.build(tmp_path, tmp_path / "site")
    assert not (tmp_path / "site").exists()
