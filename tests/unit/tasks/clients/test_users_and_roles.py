"""The etcdctl commands that set up an application's user and role, and conflicts."""

import base64
import json
from typing import Any

import pytest

from etcdops.tasks.clients import users_and_roles
from etcdops.tasks.clients.application import Application
from etcdops.tasks.clients.users_and_roles import (
    WRITE,
    Access,
    Permission,
    required_permissions,
)

SHOP = Application(name="shop", prefix="/shop/")
PATRONI = Application(name="patroni", prefix="/service/", program="patroni")
KUBERNETES = Application(name="kubernetes", prefix="/registry/", program="kubernetes")
MILVUS = Application(name="milvus", prefix="by-dev/", program="milvus")
SERVICE = Permission(2, b"/service/", b"/service0")
OWN = Permission(2, b"/shop/", b"/shop0")
GOOD = Access(users={"shop": ["shop"]}, roles={"shop": [OWN]})
GRANT = (
    "role",
    "grant-permission",
    "--prefix=true",
    "shop",
    "readwrite",
    "--",
    "/shop/",
)


@pytest.mark.parametrize(
    ("wanted", "current", "how", "commands"),
    [
        (
            SHOP,
            Access(),
            {},
            [
                ("user", "add", "shop", "--no-password"),
                ("role", "add", "shop"),
                GRANT,
                ("user", "grant-role", "shop", "shop"),
            ],
        ),
        (SHOP, GOOD, {}, []),
        (SHOP, Access(users={"shop": ["shop"]}, roles={"shop": []}), {}, [GRANT]),
        (SHOP, GOOD, {"old": Application(name="shop", prefix="/old/")}, []),
        (
            Application(name="shop", prefix="/new/"),
            GOOD,
            {"old": SHOP},
            [
                (
                    "role",
                    "grant-permission",
                    "--prefix=true",
                    "shop",
                    "readwrite",
                    "--",
                    "/new/",
                ),
                ("role", "revoke-permission", "--prefix=true", "shop", "--", "/shop/"),
            ],
        ),
        (
            PATRONI,
            Access(users={"patroni": ["patroni"]}, roles={"patroni": [SERVICE]}),
            {"new_password": True},
            [
                ("user", "delete", "patroni"),
                ("user", "add", "patroni", "--interactive=false"),
                ("user", "grant-role", "patroni", "patroni"),
            ],
        ),
        (
            KUBERNETES,
            Access(),
            {},
            [
                ("user", "add", "kubernetes", "--no-password"),
                ("user", "grant-role", "kubernetes", "root"),
            ],
        ),
        (
            Application(name="kubernetes", prefix="/k/"),
            Access(users={"kubernetes": ["root"]}),
            {"old": KUBERNETES},
            [
                ("role", "add", "kubernetes"),
                (
                    "role",
                    "grant-permission",
                    "--prefix=true",
                    "kubernetes",
                    "readwrite",
                    "--",
                    "/k/",
                ),
                ("user", "grant-role", "kubernetes", "kubernetes"),
                ("user", "revoke-role", "kubernetes", "root"),
            ],
        ),
        (
            MILVUS,
            Access(
                users={"milvus": ["milvus"]},
                roles={"milvus": [Permission(2, b"by-dev/", b"by-dev0")]},
            ),
            {},
            [
                (
                    "role",
                    "grant-permission",
                    "--prefix=true",
                    "milvus",
                    "readwrite",
                    "--",
                    "woodpecker/",
                ),
                ("role", "grant-permission", "milvus", "read", "--", "health"),
            ],
        ),
        (
            Application(name="milvus", prefix="by-dev/"),
            Access(
                users={"milvus": ["milvus"]},
                roles={"milvus": required_permissions(MILVUS)},
            ),
            {"old": MILVUS},
            [
                (
                    "role",
                    "revoke-permission",
                    "--prefix=true",
                    "milvus",
                    "--",
                    "woodpecker/",
                ),
                ("role", "revoke-permission", "milvus", "--", "health"),
            ],
        ),
    ],
    ids=[
        "new",
        "as it should be",
        "a lost right",
        "an old prefix that it never had",
        "another prefix",
        "lost password",
        "kubernetes",
        "no root any more",
        "keys elsewhere",
        "keys elsewhere no more",
    ],
)
def test_plan_has_only_the_needed_commands(
    wanted: Application,
    current: Access,
    how: dict[str, Any],
    commands: list[tuple[str, ...]],
) -> None:
    assert users_and_roles.plan(wanted, current, **how) == commands


@pytest.mark.parametrize(
    ("current", "reasons", "difference"),
    [
        (Access(), [], "user is missing"),
        (GOOD, [], ""),
        (
            Access(users={"shop": []}, roles={"shop": [OWN]}),
            [],
            "permissions are missing",
        ),
        (
            Access(users={"shop": ["root", "shop"]}, roles={"shop": [OWN]}),
            ["the role root"],
            "extra permissions: root",
        ),
        (
            Access(
                users={"shop": ["shop"]},
                roles={"shop": [OWN, Permission(0, b"/", b"0")]},
            ),
            ["with different permissions"],
            "extra permissions: other keys",
        ),
    ],
    ids=["none", "same", "fewer", "another role", "other keys"],
)
def test_differences_are_reported_and_extra_permissions_refused(
    current: Access, reasons: list[str], difference: str
) -> None:
    assert users_and_roles.difference(SHOP, current) == difference
    said = [
        reason.message for reason in users_and_roles.conflict_refusals(SHOP, current)
    ]
    assert len(said) == len(reasons)
    assert all(reason in message for reason, message in zip(reasons, said, strict=True))


def test_read_only_mismatch_is_reported_in_both_directions() -> None:
    reader = Application(name="shop", prefix="/shop/", read_only=True)
    more = "extra permissions: write access"
    assert users_and_roles.difference(reader, GOOD) == more
    reads = Access(users=GOOD.users, roles={"shop": required_permissions(reader)})
    assert users_and_roles.difference(SHOP, reads) == "permissions are missing"


def test_etcdctl_output_is_parsed() -> None:
    """etcdctl omits zero values, and an unknown user or role has an empty response."""
    key, end = (base64.b64encode(edge).decode() for edge in (b"/shop/", b"/shop0"))
    role = {"perm": [{"permType": 2, "key": key, "range_end": end}, {"key": key}]}
    lines = [
        "on\tyes",
        f"users\t{json.dumps({'users': ['shop']})}",
        f"roles\t{json.dumps({'roles': ['shop']})}",
    ]
    lines += [
        f"user shop\t{json.dumps({'roles': ['shop']})}",
        f"role shop\t{json.dumps(role)}",
        "user x\t",
        "role x\t",
    ]
    expected = Access(
        True, {"shop": ("shop",)}, {"shop": (OWN, Permission(0, b"/shop/", b""))}
    )
    assert users_and_roles.parse("\n".join(lines)) == expected
    assert (
        users_and_roles.parse("users\t{}\nroles\t{}\nuser x\t\nrole x\t\n") == Access()
    )


@pytest.mark.parametrize(
    ("wanted", "current", "kinds"),
    [
        (SHOP, GOOD, []),
        (SHOP, Access(users={"shop": ["mail"]}), ["user-exists"]),
        (SHOP, Access(roles={"shop": [SERVICE]}), ["role-exists"]),
        (SHOP, Access(users={"mail": ["root"]}, roles={"mail": [SERVICE]}), []),
        (KUBERNETES, Access(users={"kubernetes": ["root"]}), []),
        (KUBERNETES, Access(roles={"kubernetes": [SERVICE]}), []),
    ],
)
def test_name_is_refused_only_if_permissions_would_be_inherited(
    wanted: Application, current: Access, kinds: list[str]
) -> None:
    refusals = users_and_roles.conflict_refusals(wanted, current)
    assert [refusal.kind for refusal in refusals] == kinds


def test_downgrade_to_read_only_does_not_revoke_the_new_permission() -> None:
    """etcd keeps one permission per range, so the grant replaces the old one."""
    reader = Application(name="shop", prefix="/shop/", read_only=True)
    grant = tuple(arg.replace("readwrite", "read") for arg in GRANT)
    assert users_and_roles.plan(reader, GOOD, SHOP) == [grant]


def test_manually_added_roles_and_permissions_are_kept() -> None:
    current = Access(users={"shop": ["shop", "root"]}, roles={"shop": [OWN, SERVICE]})
    assert users_and_roles.plan(SHOP, current, SHOP) == []


def test_role_that_the_user_does_not_have_is_not_revoked() -> None:
    old = Application(name="shop", prefix="/registry/", program="kubernetes")
    assert users_and_roles.plan(SHOP, GOOD, old) == []


def shop(**changes: object) -> Application:
    return SHOP.model_copy(update=changes)


READER = shop(read_only=True)
AS_ROOT = shop(program="kubernetes")
AS_MILVUS = shop(program="milvus")
BOTH = "read and write access to"
COMMON = Permission(2, b"/common/", b"/common0")
LOSSES = {  # the old record, the new one, permissions added by hand, what is lost
    "no change": (SHOP, SHOP, [COMMON], []),
    "other prefix": (SHOP, shop(prefix="/z/"), [COMMON], [f"{BOTH} /shop/"]),
    "narrower": (SHOP, shop(prefix="/shop/a/"), [], [f"{BOTH} /shop/"]),
    "longer range": (SHOP, shop(prefix="/shop"), [], []),
    "wider": (shop(prefix="/shop/a/"), SHOP, [], []),
    "read-only": (SHOP, READER, [], ["write access to /shop/"]),
    "wider, read-only": (
        SHOP,
        shop(prefix="/", read_only=True),
        [],
        ["write access to /shop/"],
    ),
    "read-write": (READER, SHOP, [], []),
    "write added by hand": (READER, READER, [OWN], ["write access to /shop/"]),
    "to root": (SHOP, shop(program="kubernetes", prefix="/registry/"), [], []),
    "from root": (AS_ROOT, SHOP, [], ["the role root"]),
    "extra keys stay": (AS_MILVUS, AS_MILVUS, [], []),
    "extra keys go": (
        AS_MILVUS,
        SHOP,
        [],
        [f"{BOTH} woodpecker/", "read access to health"],
    ),
}


@pytest.mark.parametrize(("old", "new", "added", "lost"), LOSSES.values(), ids=LOSSES)
def test_losses_name_what_the_plan_takes_away(
    old: Application, new: Application, added: list[Permission], lost: list[str]
) -> None:
    granted = [*required_permissions(old), *added]
    access = Access(users={"shop": [old.role]}, roles={"shop": granted})
    assert users_and_roles.losses(new, access, old, new_password=False) == lost


@pytest.mark.parametrize(("is_new", "lost"), [(True, ["the role audit"]), (False, [])])
def test_recreating_the_user_loses_its_other_roles(
    is_new: bool, lost: list[str]
) -> None:
    access = Access(users={"shop": ["shop", "audit"]}, roles={"shop": [OWN]})
    assert users_and_roles.losses(SHOP, access, SHOP, new_password=is_new) == lost


@pytest.mark.parametrize(
    ("key", "end", "flags", "keys"),
    [
        (b"/a", b"", [], ["/a"]),
        (b"/a", b"/c", [], ["/a", "/c"]),
        (b"/a", b"\0", ["--from-key=true"], ["/a"]),
        (b"\0", b"\0", ["--from-key=true"], [""]),
        (b"/\xff", b"", [], ["/\udcff"]),
    ],
)
def test_any_range_can_be_granted_again(key: bytes, end: bytes, flags, keys) -> None:
    command = ("role", "grant-permission", *flags, "shop", "write", "--", *keys)
    assert Permission(WRITE, key, end).grant("shop") == command


def test_permission_for_one_key_is_covered_by_the_narrowest_range() -> None:
    key = Permission(WRITE, b"/a", b"")
    assert Permission(WRITE, b"/a", b"/a\0").allows(WRITE, key)
