"""What a user's scripts and files depend on, read from this checkout: tasks and flags,
config.yaml, documents, codes.

``record.py`` writes it down for a release; tests/cli/test_compatibility.py compares it
with what was written down.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
KINDS = {
    bool: "true or false",
    int: "number",
    float: "number",
    str: "text",
    list: "list",
    dict: "mapping",
    type(None): "null",
}


def interface() -> dict[str, Any]:
    """All but the fields of the JSON documents, which only a run on a cluster can
    show."""
    return {
        "options": options(),
        "tasks": tasks(),
        "config": config_keys(),
        "config_examples": config_examples(),
        "exit_codes": exit_codes(),
        "environment": environment(),
        "documented_fields": documented_fields(),
    }


def options() -> list[str]:
    """Those of ``./inv`` itself, such as ``-f``."""
    from etcdops.cli.program import Inv

    return sorted(Inv().initial_context.flag_names())


def tasks() -> dict[str, Any]:
    """Each task of ``./inv --list``: its arguments, and those that may stand without
    their flags, in their order."""
    import tasks

    by_name = {}
    for name in sorted(tasks.ns.task_names):
        task = tasks.ns[name]
        arguments = {
            flag: {
                "takes": "nothing" if argument.kind is bool else argument.kind.__name__,
                "default": argument.default,
            }
            for argument in task.get_arguments()
            for flag in argument.names
        }
        by_name[name] = {"arguments": arguments, "positional": list(task.positional)}
    return by_name


def config_keys() -> dict[str, Any]:
    """Each key of config.yaml as ``section.key``: the types that it takes, its default,
    its limits."""
    from etcdops.config.settings import Config

    schema = Config.model_json_schema()
    return dict(_keys(schema, schema["$defs"], ""))


def _keys(
    section: dict[str, Any], definitions: dict[str, Any], prefix: str
) -> Iterator[tuple[str, Any]]:
    for name, key in section["properties"].items():
        kinds = key.get("anyOf") or key.get("oneOf") or [key]
        listed = key.get("items", {})
        inner = next((kind["$ref"] for kind in (*kinds, listed) if "$ref" in kind), "")
        if inner:
            mark = "[]" if listed else ""
            yield from _keys(
                definitions[inner.rpartition("/")[2]],
                definitions,
                f"{prefix}{name}{mark}.",
            )
            continue
        limits = {
            limit: key[limit]
            for limit in ("minimum", "maximum", "exclusiveMinimum", "enum")
            if limit in key
        }
        required = name in section.get("required", ())
        default = {} if required else {"default": key.get("default")}
        yield (
            f"{prefix}{name}",
            {"types": sorted(kind["type"] for kind in kinds), **default, **limits},
        )


def config_examples() -> list[str]:
    """Those of README.md and docs/config.md, made whole where they are a part."""
    examples = []
    for page in ("README.md", "docs/config.md"):
        for text in re.findall(
            r"^```yaml\n(.*?)^```$", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL
        ):
            cluster, members = (
                "cluster:\n  name: a\n  version: 3.6.14\n",
                "members: [{name: a, address: 192.0.2.1}]\n",
            )
            if "\nmembers:" not in f"\n{text}":
                text += members
            if "\ncluster:" not in f"\n{text}":
                text = cluster + text
            elif "\n  name:" not in text:
                text = text.replace("cluster:\n", cluster)
            examples.append(text)
    return examples


def exit_codes() -> dict[str, str]:
    """The table of docs/commands.md."""
    table = (
        (ROOT / "docs/commands.md")
        .read_text()
        .partition("| exit code | meaning |")[2]
        .partition("\n\n")[0]
    )
    return dict(re.findall(r"^\| (\d+) \| (.*) \|$", table, re.MULTILINE))


def environment() -> list[str]:
    """The variables that docs/config.md names, and those of the lab of virtual
    machines."""
    table = (
        (ROOT / "docs/config.md")
        .read_text()
        .partition("\n## Environment\n")[2]
        .partition("\n## ")[0]
    )
    rows = " ".join(
        line.split("|")[1] for line in table.splitlines() if line.startswith("| `")
    )
    lab = re.findall(
        r"ENV(?:\.fetch\(|\[)[\"'](\w+)", (ROOT / "Vagrantfile").read_text()
    )
    return sorted({*re.findall(r"`(\w+)`", rows), *lab})


def documented_fields() -> dict[str, list[str]]:
    """What docs/json.md names in the section of each task: fields, and words that stand
    in them."""
    sections = (ROOT / "docs/json.md").read_text().split("\n## ")[1:]
    by_task = {}
    for section in sections:
        title, _, text = section.partition("\n")
        for task in re.findall(r"`([\w.-]+)`", title):
            by_task[task] = sorted(set(re.findall(r"`([a-z][a-z0-9_]*)`", text)))
    return by_task


def fields(document: Any, path: str = "") -> dict[str, str]:
    """Each field of a JSON document with its kinds, as in ``members[].role``: text."""
    by_name: dict[str, set[str]] = {}
    below = (
        [(f"{path}[]", value) for value in document]
        if isinstance(document, list)
        else []
    )
    if isinstance(document, dict):
        below = [
            (f"{path}.{key}" if path else key, value) for key, value in document.items()
        ]
    for name, value in below:
        by_name.setdefault(name, set()).add(KINDS[type(value)])
        for inner, kinds in fields(value, name).items():
            by_name.setdefault(inner, set()).update(kinds.split(", "))
    return {name: ", ".join(sorted(kinds)) for name, kinds in by_name.items()}


def missing(then: dict[str, str], now: dict[str, str]) -> list[str]:
    """The fields that a document of then had and one of now has not, or has as
    something else.

    A list may be empty now, and a number, a text or a truth may be null: what was
    looked at differs.
    """
    broken = []
    for name, kinds in then.items():
        if name in now:
            was, is_ = {*kinds.split(", ")}, {*now[name].split(", ")}
            may_be = was if was & {"list", "mapping"} else was | {"null"}
            if was != {"null"} and not is_ <= may_be:
                broken.append(f"{name}: was {kinds}, is {now[name]}")
        elif not any(
            name.startswith(f"{empty}[]") and f"{empty}[]" not in now for empty in now
        ):
            broken.append(f"{name}: is gone")
    return broken
