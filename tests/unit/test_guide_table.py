"""tasks.py, the README's table and ``--list`` present the same steps of the guide."""

import re

import tasks
from etcdops.cli.help_text import format_task_list, task_groups
from etcdops.cli.tasks import build_collection, ns, tasks_in
from etcdops.paths import ROOT
from etcdops.task_spec import BUILT_IN
from tests.support.guide_table import links, table_rows

STEPS = [task.name for task in tasks_in(vars(tasks))]


def test_table_has_the_steps_of_tasks_py_in_order():
    cells = " ".join(row[1] for row in table_rows())
    assert re.findall(r"`([^`]+)`", cells) == STEPS, (
        "list the steps of tasks.py in the guide's table, in order"
    )


def test_list_shows_the_steps_of_deploy_in_the_order_of_tasks_py():
    assert task_groups()["Deploy step by step"] == STEPS[: STEPS.index("deploy")]


def test_list_shows_every_task_once():
    listed = format_task_list(dict.fromkeys(ns.task_names, ""), [], "inv", 80)
    assert sorted(re.findall(r"(?m)^  (\S+)", listed)) == sorted(BUILT_IN), (
        "declare the task's group in @task"
    )


def test_each_import_in_tasks_py_names_its_manual_step():
    source = (ROOT / "tasks.py").read_text()
    commented = re.findall(
        r"(?m)^from etcdops\.cli\.tasks\.\w+ import \w+  # \w", source
    )
    assert len(commented) == len(STEPS), "add a comment to the import in tasks.py"


def test_table_links_to_existing_files_and_checks():
    for _, _, code, check in table_rows():
        assert links(code), "correct the link in the guide's table"
        for name, path in links(code):
            assert (ROOT / path).is_file(), "correct the link in the guide's table"
            assert path.endswith(f"/{name}"), "correct the link in the guide's table"
        for name, path in links(check):
            assert f"def {name}(" in (ROOT / path).read_text(), (
                "correct the link in the guide's table"
            )


def test_guide_steps_come_from_the_imports_in_tasks_py():
    source = (ROOT / "tasks.py").read_text()
    imports = r"(?m)^(from etcdops\.cli\.tasks\.|add_developer_tasks).*"
    names = {}
    exec(re.sub(imports, "", source), names)
    remaining = names["ns"].task_names
    assert {*ns.task_names} - {*remaining} == {*STEPS}
    listed = format_task_list(dict.fromkeys(remaining, ""), [], "inv", 80).split()
    assert "upgrade" in listed
    assert "gen-ca" not in listed


def test_earlier_tasks_py_has_every_task_whatever_it_imports():
    earlier = build_collection({"deploy": tasks.deploy})
    assert {*STEPS} < {*earlier.task_names} == {*ns.task_names} < {*tasks.ns.task_names}
