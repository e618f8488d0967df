"""Reading notify.url from a file."""

from pathlib import Path

from etcdops.config.load import parse_config
from etcdops.config.notify_url import resolve_notify_url

CONFIG = """
cluster: {name: a, version: 3.6.14}
members: [{name: a, address: 192.0.2.1}]
notify: {url: "file:url.txt"}
"""


def test_file_is_relative_to_the_project_directory(tmp_path: Path) -> None:
    (tmp_path / "url.txt").write_text("https://127.0.0.1/ping\n")
    config = parse_config(CONFIG, tmp_path / "config.yaml")
    assert Path.cwd() != tmp_path
    assert resolve_notify_url(config).url == "https://127.0.0.1/ping"
