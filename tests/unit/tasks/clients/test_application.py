"""What client.add accepts, and the section that it writes for each program."""

from pathlib import Path

import pytest
from ruamel.yaml import YAML

from etcdops.atomic_file import NewFile
from etcdops.config.settings import PkiSection
from etcdops.errors import UsageError
from etcdops.pki.keystore import Keystore
from etcdops.tasks.clients import application
from etcdops.tasks.clients.application import PROGRAMS, Application
from tests.support.builders.cluster_state import config

URLS = ["https://192.0.2.11:2379", "https://192.0.2.12:2479", "https://192.0.2.13:2579"]
HOSTS = [url.removeprefix("https://") for url in URLS]
HOSTILE = '/a "b" {{ c }}: #\\$`/'


def chosen(
    name: str, prefix: str = "", program: str = "", known: Application | None = None
) -> Application:
    return application.from_options(config(), name, prefix, program, known)


@pytest.mark.parametrize(
    ("given", "prefix", "program"),
    [
        (("patroni",), "/service/", "patroni"),
        (("db", "", "patroni"), "/service/", "patroni"),
        (("patroni", "/pg"), "/pg/", "patroni"),
        (
            (
                "apisix",
                "",
                "",
                Application(name="apisix", prefix="/gateway/", program="apisix"),
            ),
            "/gateway",
            "apisix",
        ),
        (("shop", "/shop/"), "/shop/", ""),
        (
            ("shop", "", "", Application(name="shop", prefix="/s/", program="env")),
            "/s/",
            "env",
        ),
        (
            (
                "shop",
                "",
                "milvus",
                Application(name="shop", prefix="/s/", program="env"),
            ),
            "by-dev/",
            "milvus",
        ),
    ],
)
def test_omitted_options_get_defaults(
    given: tuple[str, ...], prefix: str, program: str
) -> None:
    assert chosen(*given) == Application(name=given[0], prefix=prefix, program=program)


def test_names_that_differ_only_in_case_collide_on_macos(
    tmp_path: Path,
) -> None:
    keystore = Keystore(tmp_path, PkiSection())
    directory = application.client_dir(keystore, "shop")
    directory.mkdir(parents=True)
    shop = Application(name="shop", prefix="/shop/")
    (directory / "application.json").write_text(shop.model_dump_json())
    (directory.parent / "Shop").symlink_to("shop")
    assert application.read(keystore, "shop") == shop
    with pytest.raises(
        UsageError, match="Shop would share a directory with the application shop"
    ):
        application.read(keystore, "Shop")


@pytest.mark.parametrize(
    ("given", "says"),
    [
        (("shop",), "--prefix is missing"),
        (("shop", "/a/", "postgres"), "unknown program"),
        (("root", "/a/"), "reserved for a member or for a user"),
        (("etcd01", "/a/"), "reserved for a member or for a user"),
        (("prometheus", ""), "prometheus cannot be added as an application"),
        (("../x", "/a/"), "is not a valid name"),
        (("", "/a/"), "is not a valid name"),
        (("shop", "/a\n/"), r"'/a\\n/' is not a valid prefix"),
        (("patroni", "service/"), "cannot be used with patroni"),
        (("calico", "/other/"), "cannot be used with calico"),
    ],
    ids=str,
)
def test_invalid_options_are_rejected(given: tuple[str, ...], says: str) -> None:
    with pytest.raises(UsageError, match=says):
        chosen(*given)


def texts(files: list[NewFile]) -> dict[str, str]:
    return {file.path.name: file.data.decode() for file in files}


def section(program: str, prefix: str, *, on: bool = True) -> str:
    made = Application(name="app", prefix=prefix, program=program)
    password = "secret" if made.kind.uses_gateway else ""
    written = application.files(config(), Path("app"), made, password, on)
    return texts(written)[made.kind.section]


def test_applications_with_stale_endpoints_are_found(tmp_path: Path) -> None:
    keystore = Keystore(tmp_path, PkiSection())
    before = config()
    for made in (
        Application(name="shop", prefix="/shop/"),
        Application(name="db", prefix="/service/", program="patroni"),
    ):
        directory = application.client_dir(keystore, made.name)
        directory.mkdir(parents=True)
        for file in application.files(before, directory, made, "", False):
            file.path.write_bytes(file.data)
    assert application.with_stale_endpoints(before, keystore) == []
    after = config(members=("etcd01", "etcd02"))
    assert application.with_stale_endpoints(after, keystore) == ["db", "shop"]


@pytest.mark.parametrize(
    ("program", "path", "endpoints", "key"),
    [
        ("patroni", ("etcd3", "hosts"), HOSTS, ("namespace",)),
        (
            "apisix",
            ("deployment", "etcd", "host"),
            URLS,
            ("deployment", "etcd", "prefix"),
        ),
        (
            "kubernetes",
            ("etcd", "external", "endpoints"),
            URLS,
            ("apiServer", "extraArgs", 0, "value"),
        ),
        ("milvus", ("etcd", "endpoints"), HOSTS, ("etcd", "rootPath")),
        (
            "traefik",
            ("providers", "etcd", "endpoints"),
            HOSTS,
            ("providers", "etcd", "rootKey"),
        ),
    ],
)
def test_a_section_is_yaml_whatever_the_prefix(
    program: str,
    path: tuple[str, ...],
    endpoints: list[str],
    key: tuple[str | int, ...],
) -> None:
    parsed = YAML(typ="safe").load(section(program, HOSTILE))
    values = []
    for names in (path, key):
        value = parsed
        for name in names:
            value = value[name]
        values.append(value)
    assert values == [
        endpoints,
        HOSTILE if program in {"patroni", "traefik"} else HOSTILE.rstrip("/"),
    ]


@pytest.mark.parametrize(("program", "port"), [("patroni", 2382), ("env", 2379)])
def test_the_gateway_may_have_a_port_of_its_own(program: str, port: int) -> None:
    settings = {"listen-client-http-urls": "https://0.0.0.0:2382,https://[::]:2382"}
    made = Application(name="app", prefix="/a/", program=program)
    ours = config(settings=settings)
    written = texts(application.files(ours, Path("app"), made, "", False))
    urls = URLS if program == "env" else [f"{url[:-4]}{port}" for url in URLS]
    assert written["endpoints"] == ",".join(urls) + "\n"
    assert all(
        str(port) in line
        for line in written[made.kind.section].splitlines()
        if "192.0.2.11" in line
    )


def test_a_corefile_escapes_nothing_but_quotes() -> None:
    assert '    path "/it\'s \\"ü\\" & co"\n' in section("coredns", '/it\'s "ü" & co/')


@pytest.mark.parametrize("program", PROGRAMS)
def test_section_has_the_password_only_if_etcd_requires_it(program: str) -> None:
    gateway = PROGRAMS[program].uses_gateway
    assert ("secret" in section(program, "/a/")) is gateway
    assert "secret" not in section(program, "/a/", on=False)


@pytest.mark.parametrize("auth_is_on", [True, False])
def test_description_does_not_rule_out_manual_grants(auth_is_on: bool) -> None:
    description = Application(name="shop", prefix="/shop/").describe(auth_is_on)
    assert description.endswith("can read and write the keys that start with /shop/")
