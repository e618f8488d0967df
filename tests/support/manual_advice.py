"""Find the advice that changes a host or etcd without an etcdops task.

Commands are matched reliably. Advice in words is matched by its verb, so the result
includes some text that is not advice, and may miss a new wording.
"""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

OPENING_WORDS = 10
COMMAND = re.compile(
    r"\b(?:etcd[cu]tl\}? (?:member (?:add|remove|update|promote)|alarm disarm|del"
    r"|snapshot restore|(?:user|role) (?:delete|passwd)|.*auth disable)"
    r"|member (?:add|remove|update|promote) \{"
    r"|systemctl (?:\w*start|stop|\w+able|\w*mask|daemon-reload|edit|unset-environment)"
    r"|(?:rm|mv|kill) [-/{]|sed -i|ln -s|chown |usermod |restorecon |u?mount [-/]"
    r"|iptables -|ufw (?:allow|reload|enable)|firewall-cmd --perm|fapolicyd-cli"
    r"|(?:docker|podman) (?:\w*start|stop|rm)|talosctl .*reset"
    r"|kubeadm (?:reset|join|certs renew)|kubectl replace)"
)
WORDS = re.compile(
    r"(?:^|[;:,.|] |\b(?:or|and|then|first) )"
    r"(?:(?:re)?start (?:it|its|the|etcd|each|Patroni)"
    r"|stop (?:it|th|all|etcd|other|Patroni|PostgreSQL)"
    r"|(?:re|un)?mount (?:a|it|the|one)|reboot (?:it|both|the)|reload sshd"
    r"|(?:enable|disable) (?:one|it|etcd)\b|open port|repair the disk|rename (?:it|the)\b"
    r"|(?:delete|remove|move) "
    r"(?:it|its|that|the|them|this|some|\S*\.pem)\b(?!.*config\b)"
    r"|change it|put it back|put /|make it listen|install CA|give (?:all|them)"
    r"|synchronize the|free (?:some space|that port)|restore that file)",
    re.IGNORECASE,
)
# These packages advise only about the control machine or the lab.
LOCAL = re.compile(r"etcdops/(cli|config|output|tasks/(lab|init|config))/")
# The arguments of these calls are scripts or plan lines.
NOT_SHOWN_AS_ADVICE = re.compile(r"(\.run|\.then|check_output|\bStep(\.on)?|\.step)$")
PLAN_LINE = re.compile(r"^(\{\}|here)  |  \(|\n")
SCRIPT_MESSAGE = re.compile(r'\b(?:echo|fail|description:) "([^"\n]*)"')


def find_advice(root: Path) -> set[str]:
    """Return each hint as "PATH: OPENING WORDS", and each section as "PAGE#ANCHOR"."""
    found = set()
    for path, text in _messages(root):
        if _advises_change(text):
            words = text.replace("`", "").split()[:OPENING_WORDS]
            found.add(f"{path.relative_to(root)}: {' '.join(words)}")
    for page in {*root.glob("docs/*.md")} - {root / "docs/tasks.md"}:  # from --help
        for anchor, text in _sections(page.read_text()):
            if _advises_change(text):
                found.add(f"{page.relative_to(root)}#{anchor}")
    return found


def _advises_change(text: str) -> bool:
    return any(COMMAND.search(line) or WORDS.search(line) for line in text.splitlines())


def _messages(root: Path) -> Iterator[tuple[Path, str]]:
    for path in root.glob("etcdops/**/*.py"):
        if not LOCAL.match(path.relative_to(root).as_posix()):
            texts = _strings(ast.parse(path.read_text()))
            yield from ((path, text) for text in texts if not PLAN_LINE.search(text))
    for path in (*root.glob("files/**/*.sh"), *root.glob("templates/**/*.j2")):
        yield from ((path, text) for text in SCRIPT_MESSAGE.findall(path.read_text()))


def _strings(node: ast.AST) -> Iterator[str]:
    """Yield each string that may be shown as advice, with {} for each variable part."""
    match node:
        case ast.Expr(value=ast.Constant()):  # a docstring
            pass
        case ast.Constant(value=str(text)):
            yield text
        case ast.JoinedStr(values=parts):
            yield "".join(map(_literal, parts))
        case ast.List(elts=[ast.Constant(value="mv" | "sed" | "systemctl"), *_]):
            yield " ".join(map(_literal, node.elts))  # the argument of shlex.join
        case ast.Call() if NOT_SHOWN_AS_ADVICE.search(ast.unparse(node.func)):
            pass
        case _:
            for child in ast.iter_child_nodes(node):
                yield from _strings(child)


def _literal(node: ast.expr) -> str:
    return str(node.value) if isinstance(node, ast.Constant) else "{}"


def _sections(page: str) -> Iterator[tuple[str, str]]:
    """Yield each section's anchor, and its text with one sentence per line."""
    _, *parts = re.split(r"(?m)^#+ (.*)$", page)
    for heading, text in zip(parts[::2], parts[1::2], strict=True):
        anchor = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
        yield anchor, re.sub(r"\. ", "\n", " ".join(text.split()))
