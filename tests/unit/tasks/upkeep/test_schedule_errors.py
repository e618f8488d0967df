"""What upkeep.schedule reports when its test run fails."""

from etcdops.tasks.upkeep import schedule


def test_failed_test_run_quotes_its_error() -> None:
    error = "etcd01: sudo needs a password; allow it without one"
    stderr = f"==> Look at etcd01\nerror: {error}; ./inv help docs/upkeep.md\n"
    message = schedule._explain_failed_test(stderr)
    assert message.endswith(f" failed: {error}")
