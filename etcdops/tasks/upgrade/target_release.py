"""Derive the configuration and host state for a different etcd release."""

from dataclasses import replace

from etcdops import paths
from etcdops.config import edit_config
from etcdops.config.edit_config import Edit
from etcdops.config.settings import Config
from etcdops.errors import Refused
from etcdops.formats.etcd.api_v2 import MOVE_CLIENTS_HINT
from etcdops.formats.etcd.releases import minor
from etcdops.formats.etcd.translate_settings import Translation, translate_flags
from etcdops.remote.cluster import host_changes
from etcdops.remote.cluster.host_changes import Changes
from etcdops.remote.hosts import desired, preflight
from etcdops.remote.hosts.facts import Facts
from etcdops.remote.hosts.resources import facts_after
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step


def translate_settings(config: Config, version: str) -> Translation:
    """Translate cluster.settings to the flag names that ``version`` uses.

    They do not change within a minor version. Refuse if a setting cannot be translated.
    """
    if minor(version) == config.cluster.minor:
        return Translation(dict(config.cluster.settings))
    translated = translate_flags(config.cluster.settings, version)
    preflight.refuse(
        Refused(
            reason,
            hint=MOVE_CLIENTS_HINT
            if "enable-v2" in name
            else "remove it from config.yaml, if you do not need it",
            kind="setting-not-in-release",
        )
        for name, reason in translated.reasons.items()
    )
    return translated


def config_for(config: Config, version: str) -> Config:
    changes = {
        "version": version,
        "settings": translate_settings(config, version).settings,
    }
    return config.model_copy(
        update={"cluster": config.cluster.model_copy(update=changes)}
    )


def edit_version(config: Config, version: str) -> Edit:
    return edit_config.change_release(
        config,
        config_for(config, version),
        translate_settings(config, version).replaced,
    )


def write_version(run: Run, current_version: str, version: str) -> Step:
    """Return the step that writes ``version`` to config.yaml.

    The step does nothing if ``version`` equals ``current_version``.
    """

    def write() -> None:
        run.sync.write_config(edit_version(run.config, version))
        run.reload_config()
        run.ui.line(f"set cluster.version to {version} in {run.path.name}")

    places = ["here"] if current_version != version else []
    return Step.on(places, f"{run.path.name}: cluster.version {version}", write)


def changes_for_release(run: Run, facts: Facts) -> Changes:
    """Return the changes that each host needs for the release in ``run.config``."""
    wanted = host_changes.desired_states(run, facts)
    return host_changes.changes_for(wanted, desired.install, desired.configure)


def facts_with_release(run: Run, facts: Facts) -> Facts:
    """Predict the host facts once the members run the release in ``run.config``."""
    changes = changes_for_release(run, facts)
    executable = f"{paths.RELEASES}/{run.config.cluster.version}/etcd"
    return {
        name: replace(facts_after(changes[name], fact), executable=executable)
        for name, fact in facts.items()
    }
