"""The ``monitoring`` task: generate configuration for Prometheus and Grafana.

The files are written to a local directory. The hosts are contacted only before
Prometheus gets its first certificate, whose limit requires authentication.
"""

from datetime import datetime
from functools import partial
from pathlib import Path

from etcdops import atomic_file, local_files, paths
from etcdops.atomic_file import NewFile
from etcdops.config.settings import Config
from etcdops.config.types import HostPort
from etcdops.errors import Refused
from etcdops.formats.etcd import credentials
from etcdops.formats.etcd.credentials import PROMETHEUS
from etcdops.pki import renewal, revocation
from etcdops.pki.keystore import Keystore
from etcdops.pki.read_certificate import inspect
from etcdops.remote.hosts.render import templates
from etcdops.remote.runs.run import Run, password_prompt
from etcdops.remote.runs.steps import Step, execute_plan
from etcdops.tasks.clients import (
    application,
    auth,
    certificate,
    enforcement,
    users_and_roles,
)
from etcdops.tasks.clients.application import Application
from etcdops.tasks.monitoring.metrics_listener import metrics_port, needs_certificate

DEFAULT_DIR = "monitoring"  # relative to the project directory
EXPORTER_PORT = 9100  # node-exporter's default
README = "README.md"
METRICS_PORT_HINT = (
    "or serve the metrics on a port that needs no certificate: see"
    " docs/monitoring.md#limit-what-prometheus-can-access"
)
# Prometheus gets a client certificate like any application, but no etcd user or role.
CLIENT = Application(name=PROMETHEUS, prefix="/")
# The certificate's files, as (name in the output directory, name in pki.dir, mode).
CERTIFICATE_FILES = (
    ("ca.pem", "ca.pem", 0o644),
    (f"{PROMETHEUS}.pem", "client.pem", 0o644),
    (f"{PROMETHEUS}-key.pem", "client-key.pem", 0o600),
)
TEMPLATES = (
    README,
    "prometheus.yml",
    "targets.yml",
    "exporters.yml",
    "rules.yml",
    "rules_test.yml",
)


def write_monitoring(run: Run, directory: str, *, unenforced: bool = False) -> None:
    """Write missing or outdated files, including a client certificate if needed."""
    config = run.config
    path = Path(directory).absolute() if directory else config.resolve(DEFAULT_DIR)
    _refuse_unrelated_dir(path, render_files(config)[README])
    issues = needs_certificate(config) and not has_certificate(run.keystore, path)
    steps = _enforcement_steps(run) if issues and not unenforced else []
    lines = [f"here  write the missing or outdated files in {path}"]
    if issues:
        lines.insert(0, f"here  issue a certificate for Prometheus in {config.pki.dir}")
    execute_plan(run, [*steps, Step(lines, lambda: _write(run, path))], effects=())


def _enforcement_steps(run: Run) -> list[Step]:
    """Return the steps that keep a new certificate from having access to the keys."""
    if not run.keystore.cas()[0].ca:
        return []  # issuing the certificate reports this
    certificate.plan(run.keystore, CLIENT, run.now())  # fail before etcd is changed
    with enforcement.offering_unenforced():
        _, access = users_and_roles.read(run, ())
    if access.on:
        return auth.finish_enabling(run, access)
    confirm = partial(credentials.confirm_password, run.credentials, password_prompt())
    enable = enforcement.enable_steps(run, PROMETHEUS, alternative=METRICS_PORT_HINT)
    return [Step([], confirm), *enable]


def _write(run: Run, path: Path) -> None:
    config = run.config
    copies: list[NewFile] = []
    renew_from = None
    if needs_certificate(config):
        copies, renew_from = _issue(run, path)
    texts = render_files(config, renew_from)
    atomic_file.create_secret_dir(path)
    with atomic_file.locked(path):
        new = [NewFile(path / name, data, 0o644) for name, data in texts.items()]
        changed = atomic_file.outdated([*new, *copies])
        atomic_file.write(changed)
    if changed:
        run.ui.step(f"Write {', '.join(file.path.name for file in changed)}")
        run.ui.result(f"done: {path / README} explains where to install each file")
    else:
        run.ui.result(f"nothing to do: {path} is up to date")


def _issue(run: Run, directory: Path) -> tuple[list[NewFile], datetime]:
    """Ensure a valid certificate; return its copies and when it is due for renewal."""
    _import_legacy_certificate(directory, run.keystore)
    certificate.issue(run.keystore, CLIENT, run.now())
    source = application.client_dir(run.keystore, PROMETHEUS)
    copies = [
        NewFile(directory / name, (source / original).read_bytes(), mode)
        for name, original, mode in CERTIFICATE_FILES
    ]
    return copies, renewal.renew_from(inspect((source / "client.pem").read_bytes()))


def _locate_certificate(keystore: Keystore, directory: Path) -> dict[str, Path]:
    """Return the paths of the certificate's files, by their names in pki.dir.

    Older releases kept them only in the monitoring ``directory``.
    """
    own = application.client_dir(keystore, PROMETHEUS)
    is_in_pki = local_files.exists(own / "client.pem")
    return {
        original: own / original if is_in_pki else directory / name
        for name, original, _ in CERTIFICATE_FILES
    }


def _import_legacy_certificate(directory: Path, keystore: Keystore) -> None:
    """Copy the certificate into pki.dir, since the CA key may be on another machine."""
    own = application.client_dir(keystore, PROMETHEUS)
    sources = _locate_certificate(keystore, directory)
    new = [
        NewFile(own / name, sources[name].read_bytes(), mode)
        for _, name, mode in CERTIFICATE_FILES
        if sources[name] != own / name and local_files.exists(sources[name])
    ]
    if new and local_files.exists(keystore.directory):
        with atomic_file.locked(keystore.directory):
            atomic_file.write(new)


def _refuse_unrelated_dir(path: Path, readme: bytes) -> None:
    """Refuse a non-empty directory that was not generated for this cluster.

    Otherwise --dir=/etc/prometheus would overwrite the configuration there.
    """
    with atomic_file.file_errors(path, "read"):
        if not local_files.exists(path):
            return
        # Ignore hidden files, which a killed run may leave behind.
        names = [file.name for file in path.iterdir() if not file.name.startswith(".")]
    title = readme.partition(b"\n")[0]
    existing_readme = path / README
    if names and not (
        local_files.exists(existing_readme)
        and existing_readme.read_bytes().startswith(title + b"\n")
    ):
        raise Refused(
            f"{path}: contains unrelated files, which monitoring might overwrite",
            hint="choose a new directory with --dir",
            kind="folder-not-empty",
        )


def targets(config: Config) -> dict[str, str]:
    """Return the ``HOST:PORT`` to scrape for each member.

    Use the dedicated metrics port if other hosts can reach it, and otherwise the client
    port.
    """
    port = metrics_port(config)
    return {
        member.name: str(HostPort(member.address, port or member.client_endpoint.port))
        for member in config.members
    }


def render_files(
    config: Config, renew_from: datetime | None = None
) -> dict[str, bytes]:
    """Return the content of each file by name, except for the certificate's files.

    ``renew_from`` is the time at which the certificate is due for renewal.
    """
    name = config.cluster.name
    values = {
        "cluster": name,
        "etcd": f'job="etcd", cluster="{name}"',  # the members' label selector
        "folder": f"/etc/prometheus/etcd-{name}",
        "targets": targets(config),
        "exporters": [
            str(HostPort(member.address, EXPORTER_PORT)) for member in config.members
        ],
        "certificate": needs_certificate(config),
        "common_name": PROMETHEUS,
        "runbook_url": config.monitoring.runbook_url,
        "renew_from": int(renew_from.timestamp()) if renew_from else None,
    }
    # Use [[ ]] for Jinja, because these files contain Prometheus's own {{ }} templates.
    jinja = templates().overlay(
        variable_start_string="[[",
        variable_end_string="]]",
        comment_start_string="[#",
        comment_end_string="#]",
    )
    texts = {
        file: jinja.get_template(f"monitoring/{file}.j2").render(values).encode()
        for file in TEMPLATES
    }
    dashboard = paths.TEMPLATES / "monitoring/dashboard.json"
    return {**texts, dashboard.name: dashboard.read_bytes()}


def renewal_reason(config: Config, now: datetime) -> str:
    """Return why the Prometheus certificate is due for renewal, or ''.

    A certificate that is no longer used is never due.
    """
    keystore = Keystore(config.resolve(config.pki.dir), config.pki)
    if not (
        needs_certificate(config)
        and has_certificate(keystore, config.resolve(DEFAULT_DIR))
        and keystore.cas()[0].ca
    ):
        return ""
    items = certificate.plan(keystore, CLIENT, now)
    return f"{items[0].path}: {items[0].why}" if items else ""


def has_certificate(keystore: Keystore, directory: Path) -> bool:
    """Return whether Prometheus has a certificate that has not been revoked."""
    pem = keystore.read(_locate_certificate(keystore, directory)["client.pem"])
    return pem is not None and not revocation.is_revoked(keystore.directory, pem)
