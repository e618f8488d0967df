"""The trust-ca task: add an extra CA to pki.dir from a file or a member's host."""

from functools import partial
from pathlib import Path

from cryptography import x509

from etcdops import atomic_file, local_files, paths
from etcdops.atomic_file import NewFile
from etcdops.errors import UsageError
from etcdops.pki import extra_cas
from etcdops.pki.bundled_cas import own_certificates, own_chain
from etcdops.pki.ca_rollover import CaRollover
from etcdops.pki.extra_cas import FOR_CLIENTS, FOR_PEERS, certificates_in
from etcdops.pki.read_certificate import extension, to_pem
from etcdops.remote.cluster import certificates
from etcdops.remote.hosts import preflight
from etcdops.remote.hosts.facts import read_facts
from etcdops.remote.runs.run import Run
from etcdops.remote.runs.steps import Step, execute_plan

# CA certificates, keyed by their subdirectory in pki.dir.
CasByDirectory = dict[str, list[x509.Certificate]]


def trust_ca(run: Run, source: str) -> None:
    certificates.require_tls(run)
    keystore = run.keystore
    cas = (
        _cas_from_member(run, source)
        if source in run.names
        else _cas_from_file(Path(source))
    )
    # A parent of our own CA outlives a rotation only if the user passes its file.
    own = own_chain if source in run.names else own_certificates
    issuing = [ca for _, ca in keystore.cas() if ca]
    issuing += CaRollover(keystore).new_cas.values()
    pki_cas = [certificate for ca in issuing for certificate in own(ca)]
    steps = []
    admits_clients = False
    for directory, candidates in cas.items():
        trusted = [*pki_cas, *extra_cas.read_all(keystore, directory)]
        for ca in dict.fromkeys(candidates):
            if ca not in trusted:
                name = f"{directory}/{extra_cas.file_name(ca)}"
                line = f"here  write {run.config.pki.dir}/{name}"
                steps.append(Step([line], partial(_write_ca, run, name, ca)))
                admits_clients |= directory == FOR_CLIENTS
    if admits_clients:
        run.ui.line(
            "any certificate from this CA with the CN root will have full access, even"
            " with authentication on"
        )
    if execute_plan(run, steps, effects=()) is None:
        return
    if steps:
        run.ui.result("to restart the members with it, one at a time: `inv deploy`")
    else:
        run.ui.result(
            f"nothing to do: {run.config.pki.dir} already has every CA from {source}"
        )
        if source in run.names:
            run.ui.line(
                f"if a CA was removed earlier, it is in {paths.CLIENT_CA}.before-* on"
                " that host: copy that file here, then `inv trust-ca FILE`"
            )


def _cas_from_file(path: Path) -> CasByDirectory:
    with atomic_file.file_errors(path, "read"):
        is_file = local_files.is_file(path)
    if not is_file:
        raise UsageError(
            f"{path} is neither a local file nor a member name",
            hint="pass the file that contains the CA certificate",
        )
    with atomic_file.file_errors(path, "read"):
        cas = extra_cas.parse_file(path.read_bytes(), path)
    for ca in cas:
        constraints = extension(ca, x509.BasicConstraints)
        if ca.subject != ca.issuer and not (constraints and constraints.ca):
            raise UsageError(
                f"{path}: {ca.subject.rfc4514_string()} is not a CA",
                hint=f"pass the certificate of its CA, {ca.issuer.rfc4514_string()}",
            )
    return {FOR_CLIENTS: cas}


def _cas_from_member(run: Run, name: str) -> CasByDirectory:
    """Return the CAs that a member trusts, except those replaced by a rotation.

    This includes CAs that the running etcd loaded before its files were overwritten.
    """
    facts = run.fleet.on(name, read_facts)
    pki = run.keystore.member_files(run.config.member(name), run.now())
    preflight.refuse(preflight.trusted_cas.pki_mismatch(facts, pki))
    rotated_out = certificates_in(pki.replaced_cas)
    directories = {FOR_CLIENTS: paths.CLIENT_CA, FOR_PEERS: paths.PEER_CA}
    return {
        directory: [
            ca
            for ca in certificates_in(facts.trusted_pem(path).encode())
            if ca not in rotated_out
        ]
        for directory, path in directories.items()
    }


def _write_ca(run: Run, name: str, ca: x509.Certificate) -> None:
    directory = run.keystore.directory
    atomic_file.create_secret_dir(directory)
    with atomic_file.locked(directory):
        atomic_file.write([NewFile(directory / name, to_pem([ca]), 0o644)])
    run.ui.result(
        f"{run.config.pki.dir}/{name} contains the CA {ca.subject.rfc4514_string()}"
    )
