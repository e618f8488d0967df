"""A copy reads the store of another cluster, and its advice works in its own folder."""

from __future__ import annotations

import pytest

from etcdops.config.settings import CopyOfSection
from etcdops.recovery.repository.source_cluster import (
    rewrite_hint_for_copy,
    source_config,
)
from tests.unit import build


@pytest.mark.parametrize(
    ("written", "shown"),
    [
        (
            "this omits 5 writes; to restore them: `inv restore latest`",
            "this omits 5 writes; to restore them:"
            " `inv restore --of-cluster=prod latest`",
        ),
        (
            "choose one: `inv restore --revision=4`; or `inv restore --revision=9`",
            "choose one: `inv restore --of-cluster=prod --revision=4`;"
            " or `inv restore --of-cluster=prod --revision=9`",
        ),
        (
            "to take one: `inv backup`",
            "in the project directory of prod: to take one: `inv backup`",
        ),
        ("`inv restore latest --of-cluster=b`", "`inv restore latest --of-cluster=b`"),
        ("back to revision 7", "back to revision 7"),
    ],
)
def test_advice_fits_the_folder_of_the_copy(written: str, shown: str) -> None:
    assert rewrite_hint_for_copy(written, "prod") == shown


def test_only_the_cluster_of_copy_of_has_another_store() -> None:
    origin = CopyOfSection(cluster="prod", dir="/mnt/prod")
    config = build.config().model_copy(update={"copy_of": origin})
    assert source_config(config, "prod").cluster.name == "prod"
    assert source_config(config, "prod").backup.dir == "/mnt/prod"
    assert source_config(config, "other").backup == config.backup
