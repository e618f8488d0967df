"""A copy reads another cluster's store, and its hints work in its own directory."""

import pytest

from etcdops.config.settings import CopyOfSection
from etcdops.recovery.repository.source_cluster import (
    rewrite_hint_for_copy,
    source_config,
)
from tests.support.builders import cluster_state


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
def test_hints_are_rewritten_for_the_directory_of_the_copy(
    written: str, shown: str
) -> None:
    assert rewrite_hint_for_copy(written, "prod") == shown


def test_only_the_copy_of_cluster_uses_a_different_store() -> None:
    origin = CopyOfSection(cluster="prod", dir="/mnt/prod")
    config = cluster_state.config().model_copy(update={"copy_of": origin})
    assert source_config(config, "prod").cluster.name == "prod"
    assert source_config(config, "prod").backup.dir == "/mnt/prod"
    assert source_config(config, "other").backup == config.backup
