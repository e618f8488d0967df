"""Authenticate with SSH keys, from files or from an agent."""

import base64
import contextlib
import io
import os
import re
import shlex
import socket
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Any

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from paramiko import (
    AuthenticationException,
    ECDSAKey,
    Ed25519Key,
    PKey,
    RSAKey,
    SSHException,
    Transport,
)
from paramiko.agent import AgentKey, AgentSSH
from paramiko.auth_handler import AuthHandler
from paramiko.common import cMSG_USERAUTH_REQUEST
from paramiko.message import Message
from paramiko.pkey import PublicBlob

from etcdops import local_files
from etcdops.errors import LoginFailed
from etcdops.remote.ssh.ssh_config import expand_path
from etcdops.remote.ssh.transport import BannerTransport

# Seconds for the user to approve a signature, as 1Password, Secretive, hardware tokens
# and `ssh-add -c` require. sshd closes the connection after 120 s.
AGENT_SIGN_TIMEOUT = 60.0

_DEFAULT_KEY_FILES = ("id_ed25519", "id_ecdsa", "id_rsa")
_PARSE_LOCK = threading.Lock()  # all hosts log in at the same time
NO_ED25519_HINT = (
    "the host does not offer Ed25519, as in FIPS mode: set ssh.key to an ECDSA or RSA"
    " key that it accepts; to create one: `ssh-keygen -t ecdsa`"
)


class KeyAuthStrategy:
    """An authentication strategy for paramiko that offers keys as ``ssh`` does.

    paramiko's own strategy stops at the first missing file and reports only the last
    failure. This one offers keys in the following order:

    - The configured ``files``: ssh.key from config.yaml, then IdentityFile. If there
      are none, the default files in ~/.ssh.
    - The agent's keys that match one of those files. They come early because a host
      allows only a limited number of attempts.
    - The agent's other keys, unless ``identities_only`` (IdentitiesOnly) is set.

    Each key is followed by its certificates: the one next to the key file, and any
    matching ``certificates`` (CertificateFile). ``agent`` is the path of the agent's
    socket.
    """

    def __init__(
        self,
        user: str,
        files: Sequence[Path],
        certificates: Sequence[Path],
        *,
        identities_only: bool,
        agent: str,
    ) -> None:
        self._user = user
        self._configured = files
        self._certificates = certificates
        self._identities_only = identities_only
        self._agent = agent

    def authenticate(self, transport: BannerTransport) -> None:
        """Log in, or raise a ``LoginFailed`` that lists the keys that were tried."""
        tried: list[str] = []
        locked: list[Path] = []
        key_types: list[str] = []
        agent = KeyAgent(self._agent)
        try:
            for label, key in self._candidate_keys(agent, tried, locked):
                key_types.append(key.get_name())
                login = ProbingAuthHandler(transport)
                try:
                    further_methods = login.log_in(self._user, key)
                except (SSHException, EOFError) as error:
                    refused = " (the agent refused to sign)" if login.refused else ""
                    tried.append(f"{label}{refused}")
                    if "timeout" in str(error):
                        raise self._timeout_error(label, login, agent) from None
                    if not transport.is_active():
                        raise LoginFailed(
                            f"login as {self._user} refused, tried {', '.join(tried)}; "
                            "then the host closed the connection",
                            hint=(
                                "the host allows only a few keys (MaxAuthTries): set"
                                " ssh.key to the right one"
                            ),
                        ) from None
                    continue
                if not further_methods:
                    return
                tried.append(
                    f"{label} (accepted, but the host also requires:"
                    f" {', '.join(further_methods)})"
                )
        finally:
            agent.close()
        refusal = self._refusal_error(tried, locked, agent)
        only_ed25519 = key_types and all("ed25519" in name for name in key_types)
        if only_ed25519 and not locked and not transport.offers_ed25519:
            refusal.hint = NO_ED25519_HINT
        raise refusal

    def _candidate_keys(
        self, agent: KeyAgent, tried: list[str], locked: list[Path]
    ) -> Iterator[tuple[str, PKey]]:
        files = self._configured or [
            Path.home() / ".ssh" / name for name in _DEFAULT_KEY_FILES
        ]
        for path in files:
            if path.suffix == ".pub":
                tried.append(f"{_shorten_path(path)} (is a public key)")
                continue  # a public key only selects one of the agent's keys
            if local_files.is_missing(path):
                if self._configured:
                    tried.append(f"{_shorten_path(path)} (does not exist)")
                continue
            try:
                yield _shorten_path(path), load_key(path)
                adjacent_certificate = Path(f"{path}-cert.pub")
                for certificate in (adjacent_certificate, *self._certificates):
                    if add_certificate(key := load_key(path), certificate):
                        yield _shorten_path(certificate), key
            except EncryptedKeyError:
                tried.append(f"{_shorten_path(path)} (has a passphrase)")
                locked.append(path)
            except InvalidKey as error:
                tried.append(f"{_shorten_path(path)} ({error})")
        wanted = {public for path in files for public in _public_blobs(path)}
        for agent_key in sorted(
            agent.get_keys(), key=lambda agent_key: agent_key.blob not in wanted
        ):
            if not self._identities_only or agent_key.blob in wanted:
                name = f"the agent's {agent_key.comment or agent_key.get_name()}"
                yield name, agent_key
                for certificate in self._certificates:
                    key = AgentKey(agent, agent_key.blob, agent_key.comment)
                    if add_certificate(key, certificate):
                        yield f"{name} with {_shorten_path(certificate)}", key

    def _timeout_error(
        self, label: str, login: ProbingAuthHandler, agent: KeyAgent
    ) -> LoginFailed:
        if login.is_signing:
            return LoginFailed(
                f"login as {self._user} with {label}: the agent at {agent.path} did"
                f" not sign within {AGENT_SIGN_TIMEOUT:g} s",
                hint=(
                    "approve the login when the agent prompts you (in a dialog, by"
                    " fingerprint, or by touching the key)"
                ),
            )
        return LoginFailed(
            f"login as {self._user} with {label}: no answer within"
            f" {login.transport.auth_timeout:g} s",
            hint=(
                "the host took too long to authenticate the user; ssh.connect_timeout"
                " sets the limit"
            ),
        )

    def _refusal_error(
        self, tried: Sequence[str], locked: Sequence[Path], agent: KeyAgent
    ) -> LoginFailed:
        offers = ", ".join(tried) or "no key, because there is none in ~/.ssh"
        if agent.reason:
            offers += f"; {agent.reason}"
        hint = (
            "check ssh.user and ssh.key in config.yaml; to offer a key with a custom"
            " name: `ssh-add FILE`; to put a key on a host: `ssh-copy-id USER@HOST`"
        )
        if locked:
            names = shlex.join(map(str, locked))
            hint = f"unlock the key for this session: `ssh-add {names}`"
        return LoginFailed(f"login as {self._user} refused, tried {offers}", hint=hint)


def add_certificate(key: PKey, path: Path) -> bool:
    """Attach the certificate in ``path`` to ``key``.

    Return False if the file is unreadable or is not a certificate for this key.
    """
    public = Message(key.asbytes())
    public.get_string()  # the type
    with contextlib.suppress(OSError, ValueError, SSHException):
        blob = PublicBlob.from_file(str(path))
        certificate = Message(blob.key_blob)
        certificate.get_string()  # the type
        certificate.get_string()  # the nonce
        if certificate.get_remainder().startswith(public.get_remainder()):
            key.public_blob = blob
            return True
    return False


def _public_blobs(path: Path) -> Iterator[bytes]:
    """Yield the public key and the certificate for the key ``path``, in wire format.

    ``path`` may name the private or the public key. Unreadable files are skipped.
    """
    private = str(path).removesuffix(".pub")
    for name in (f"{private}.pub", f"{private}-cert.pub"):
        with contextlib.suppress(OSError, ValueError, IndexError):
            yield base64.b64decode(Path(name).read_text(encoding="utf-8").split()[1])


def _shorten_path(path: Path) -> str:
    try:
        return f"~/{path.relative_to(Path.home())}"
    except ValueError:
        return str(path)


class KeyAgent(AgentSSH):
    """An SSH agent at a given socket path.

    paramiko's own class supports only SSH_AUTH_SOCK. If the agent provides no keys,
    ``reason`` explains why.
    """

    def __init__(self, path: str) -> None:
        super().__init__()
        self.path = path
        self.reason = "there is no SSH agent"
        if not path:
            return
        connection = socket.socket(socket.AF_UNIX)
        try:
            connection.connect(path)
            self._connect(connection)  # type: ignore[attr-defined]
            self.reason = "" if self.get_keys() else f"the agent at {path} has no keys"
        except (OSError, SSHException) as error:
            connection.close()
            self.reason = (
                f"the agent at {path} does not respond"
                f" ({getattr(error, 'strerror', '') or error})"
            )

    def close(self) -> None:
        self._close()  # type: ignore[attr-defined]


def agent_socket(identity_agent: str, tokens: Mapping[str, str]) -> str:
    """Return the path of the agent's socket, or '' if there is no agent.

    ``identity_agent`` is the IdentityAgent setting of ssh_config(5), or '' if unset.
    ``none`` disables the agent, and ``SSH_AUTH_SOCK`` and ``$NAME`` refer to
    environment variables.
    """
    if identity_agent.lower() == "none":
        return ""
    if identity_agent in {"", "SSH_AUTH_SOCK"}:
        return os.environ.get("SSH_AUTH_SOCK", "")
    return str(expand_path(identity_agent, tokens))


class ProbingAuthHandler(AuthHandler):
    """An auth handler that, like ``ssh``, signs only once the host accepts the key.

    paramiko signs with every key that it offers, which would make the user of an agent
    approve each one.
    """

    is_signing = False
    refused = False  # the agent or its user declined to sign

    def log_in(self, user: str, key: PKey) -> list[str]:
        """Log in with ``key``, and return any further methods that the host requires.

        This is the equivalent of ``Transport.auth_publickey``.
        """
        transport: Transport = self.transport
        transport.auth_handler = self
        answered = threading.Event()
        self.auth_publickey(user, key, answered)
        deadline = time.monotonic() + AGENT_SIGN_TIMEOUT
        while True:
            try:
                return list(self.wait_for_response(answered))
            except AuthenticationException as error:
                if (
                    "timeout" not in str(error)
                    or not self.is_signing
                    or time.monotonic() > deadline
                ):
                    raise

    def _parse_service_accept(self, message: Any) -> None:
        """Offer the key without a signature, once the host is ready for a login."""
        self._accepted = message
        kind, public = self._get_key_type_and_bits(self.private_key)  # type: ignore[attr-defined]
        query = Message()
        query.add_byte(cMSG_USERAUTH_REQUEST)
        for text in (self.username, "ssh-connection", "publickey"):
            query.add_string(str(text))
        query.add_boolean(False)
        query.add_string(self._finalize_pubkey_algorithm(kind))  # type: ignore[attr-defined]
        query.add_string(public)
        self.transport._send_message(query)  # type: ignore[attr-defined]

    def _parse_userauth_info_request(self, message: Any) -> None:
        """Send the signed request, now that the host has accepted the key.

        The host's USERAUTH_PK_OK arrives here because it has the same message number as
        USERAUTH_INFO_REQUEST.
        """
        self._accepted.rewind()
        self.is_signing = True
        try:
            super()._parse_service_accept(self._accepted)  # type: ignore[misc]
        except SSHException as error:
            self.refused = True
            self.transport.saved_exception = error
            if self.auth_event:
                self.auth_event.set()
        finally:
            self.is_signing = False


class EncryptedKeyError(Exception):
    """The key is protected by a passphrase."""


class InvalidKey(Exception):
    """The file is unreadable or contains no usable private key."""


def load_key(path: Path) -> PKey:
    """Load the private key in ``path``.

    paramiko itself cannot read PKCS#8, or a key that is preceded by its EC parameters.
    """
    try:
        text = path.read_bytes()
    except OSError as error:
        raise InvalidKey(error.strerror or str(error)) from None
    if text.startswith(b"PuTTY-User-Key-File"):
        raise InvalidKey(
            f"is a PuTTY key; convert it: puttygen {path} -O private-openssh -o FILE"
        )
    text = re.sub(
        rb"-----BEGIN EC PARAMETERS-----.*?-----END EC PARAMETERS-----\s*",
        b"",
        text,
        flags=re.DOTALL,
    )
    for load in (
        serialization.load_ssh_private_key,
        serialization.load_pem_private_key,
    ):
        try:
            with _PARSE_LOCK:
                return _to_paramiko_key(_parse_once(load, text))
        except TypeError:  # raised by `cryptography` if a passphrase is missing
            raise EncryptedKeyError from None
        except UnsupportedAlgorithm:
            raise InvalidKey(
                "is of a type that etcdops cannot read; it supports Ed25519, ECDSA and"
                " RSA"
            ) from None
        except ValueError, SSHException:
            continue
    raise InvalidKey("is not a valid private key")


@cache  # validating a 4096-bit RSA key takes about 0.4 s
def _parse_once(load: Callable[..., Any], text: bytes) -> Any:
    return load(text, password=None)


def _to_paramiko_key(key: Any) -> PKey:
    if isinstance(key, RSAPrivateKey):
        return RSAKey(key=key)  # from text, paramiko would validate it again
    text = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.OpenSSH,
        serialization.NoEncryption(),
    )
    public = key.public_key().public_bytes(
        serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
    )
    kind = public.split()[0].decode()  # such as ssh-ed25519
    for key_class in (ECDSAKey, Ed25519Key):
        if kind in key_class.identifiers():
            return key_class(file_obj=io.StringIO(text.decode()))
    raise ValueError("paramiko does not know this type")
