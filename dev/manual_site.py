"""Build the manual as a static site with Zensical (``dev.docs``).

The Markdown is written for GitHub and ``etcdops help``, so its links are relative to
the repository. The build therefore works on a copy of the pages and of every file that
they link to. The navigation follows the table of pages in the README.
"""

import json
import re
import shutil
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from etcdops.errors import OpsError
from etcdops.paths import ROOT

from .packages import call, install

if TYPE_CHECKING:
    from etcdops.remote.runs.run import Run

SITE = ROOT / "dist" / "site"
HOME = "README.md"
LOCAL_LINK = re.compile(r"\]\(([\w./-]+)[)#]")
STYLESHEET = "assets/manual.css"
STYLES = """\
/* The theme breaks code anywhere, even within the name of a setting. */
.md-typeset code { word-break: normal; }
/* The README's test names are too long to keep whole in a table. */
.md-typeset a[href$=".py"] code { word-break: break-word; }
/* On a phone, a fourth column would be off the screen, so put it below the others. */
@media (max-width: 45em) {
  .md-typeset__table { display: block; }
  tr:has(> :nth-child(4):last-child) {
    display: flex;
    flex-wrap: wrap;
    border-top: 1px solid var(--md-typeset-table-color);
  }
  .md-typeset table:not([class]) tr:has(> :nth-child(4):last-child) > * {
    border: 0;
    min-width: 0;
    padding: 0.5em;
  }
  tr > :nth-child(4):last-child { width: 100%; }
}
"""
# The offline plugin loads a script from a CDN, unless a polyfill has "iframe-worker" in
# its path.
SEARCH_SHIM = "assets/instead-of-iframe-worker.js"
SEARCH_SHIM_TEMPLATE = """\
// Browsers do not start a worker from a file:// URL, so start it from its source text.
// The search is the site's only worker.
if (location.protocol === "file:") {
  const source = new Blob([%s], { type: "text/javascript" });
  window.Worker = class extends Worker {
    constructor() {
      super(URL.createObjectURL(source));
    }
  };
}
"""
SETTINGS = {
    "site_name": "etcdops",
    # These three let the site and its search work from a file:// URL.
    "use_directory_urls": False,
    "plugins": ["search", "offline"],
    "extra": {"polyfills": [SEARCH_SHIM]},
    "extra_css": [STYLESHEET],
    "exclude_docs": "!/templates/",  # excluded by default, but the README links to it
    "theme": {
        "font": False,  # make no requests to a font service
        "features": ["content.code.copy", "navigation.footer", "search.highlight"],
        "palette": [
            {"media": "(prefers-color-scheme: light)", "scheme": "default"},
            {"media": "(prefers-color-scheme: dark)", "scheme": "slate"},
        ],
    },
    "markdown_extensions": ["tables", "pymdownx.superfences"],
}


def docs(run: Run) -> None:
    install(run)
    build(ROOT, SITE)
    run.ui.result(f"wrote {SITE / 'index.html'}")


def build(checkout: Path, site: Path) -> None:
    """Replace ``site``, or raise ``OpsError`` on any warning, such as a broken link."""
    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        _copy_with_links(checkout.resolve(), Path(HOME), work / "docs")
        nav = navigation((checkout / HOME).read_text())
        config = work / "mkdocs.yml"
        config.write_text(json.dumps({**SETTINGS, "nav": nav}))
        zensical = [sys.executable, "-m", "zensical"]
        call([*zensical, "build", "--strict", f"--config-file={config}"])
        _write_assets(work / "site")
        shutil.rmtree(site, ignore_errors=True)  # missing before the first build
        shutil.copytree(work / "site", site)


def navigation(readme: str) -> list[object]:
    """Return one section for each row of the README's table of pages."""
    table = readme.partition("\n## Documentation\n")[2]
    rows = re.findall(r"(?m)^\| ([^|]+) \| (\[.*) \|$", table)
    sections = [{title: LOCAL_LINK.findall(links)} for title, links in rows]
    return [{"Overview": HOME}, *sections]


def _write_assets(site: Path) -> None:
    (site / STYLESHEET).write_text(STYLES)
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    source = json.dumps(worker.read_text(encoding="utf-8"))
    (site / SEARCH_SHIM).write_text(SEARCH_SHIM_TEMPLATE % source)


def _copy_with_links(checkout: Path, file: Path, target: Path) -> None:
    """Copy ``file`` into ``target``, and recursively each file that it links to."""
    if (target / file).exists():
        return
    (target / file).parent.mkdir(parents=True, exist_ok=True)
    shutil.copyfile(checkout / file, target / file)
    if file.suffix != ".md":
        return
    for link in LOCAL_LINK.findall((checkout / file).read_text()):
        linked = (checkout / file.parent / link).resolve()
        if not (linked.is_file() and linked.is_relative_to(checkout)):
            raise OpsError(f"{file}: the link to {link} does not name a file")
        _copy_with_links(checkout, linked.relative_to(checkout), target)
