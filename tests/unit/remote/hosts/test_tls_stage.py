"""Tests for the stages between plain http and TLS, and the passes through them."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest

from etcdops.formats.etcd.releases import serves_http_and_https
from etcdops.remote.hosts import tls_stage
from etcdops.remote.hosts.tls_stage import TlsStage
from tests.support.builders.cluster_state import NAMES, fresh, member, number
from tests.support.builders.tls_stages import at, settings

PLAIN, BOTH, PEERS, TLS = TlsStage


@pytest.mark.parametrize("stage", TlsStage)
def test_stage_comes_from_the_running_process_before_etcd_conf(stage: TlsStage) -> None:
    assert tls_stage.from_settings(settings(stage)) is stage
    assert tls_stage.of_host(at(stage)) is stage
    other = settings(TlsStage((stage + 1) % 4))
    assert tls_stage.of_host(at(stage, conf=other)) is stage, (
        "a file that is newer than the process says nothing"
    )
    assert tls_stage.of_host(at(stage, running={}, conf=other)) == (stage + 1) % 4
    assert tls_stage.of_host(fresh()) is None


def test_order_of_client_urls_is_ignored() -> None:
    turned = {
        "ETCD_LISTEN_CLIENT_URLS": "https://192.0.2.11:2379,http://192.0.2.11:2379"
    }
    assert tls_stage.from_settings(turned) is BOTH
    assert (
        tls_stage.from_settings(
            {**turned, "ETCD_LISTEN_PEER_URLS": "https://192.0.2.11:2380"}
        )
        is PEERS
    )


def test_each_stage_advertises_the_right_schemes() -> None:
    assert [stage.advertised for stage in TlsStage] == [
        ("http",),
        ("http",),
        ("https", "http"),
        ("https",),
    ]


WAYS: dict[
    str,
    tuple[tuple[TlsStage, TlsStage, TlsStage], TlsStage, dict[TlsStage, Sequence[str]]],
] = {
    "to TLS beside http": (
        (PLAIN, PLAIN, PLAIN),
        PEERS,
        {BOTH: NAMES, PEERS: NAMES},
    ),
    "to TLS alone, in no more passes": (
        (PLAIN, PLAIN, PLAIN),
        TLS,
        {BOTH: NAMES, TLS: NAMES},
    ),
    "the first pass was interrupted": (
        (BOTH, PLAIN, PLAIN),
        PEERS,
        {BOTH: NAMES[1:], PEERS: NAMES},
    ),
    "the second one": ((PEERS, BOTH, BOTH), PEERS, {PEERS: NAMES[1:]}),
    "clients have moved": ((PEERS, PEERS, PEERS), TLS, {TLS: NAMES}),
    "closing was interrupted": (
        (PEERS, TLS, PEERS),
        TLS,
        {TLS: [NAMES[0], NAMES[2]]},
    ),
    "what is closed is not opened again": ((PEERS, TLS, PEERS), PEERS, {}),
    "there": ((TLS, TLS, TLS), TLS, {}),
    "back beside https": ((TLS, TLS, TLS), BOTH, {BOTH: NAMES}),
    "back alone": (
        (TLS, TLS, TLS),
        PLAIN,
        {BOTH: NAMES, PLAIN: NAMES},
    ),
    "back from the rest": (
        (PEERS, PEERS, PEERS),
        PLAIN,
        {BOTH: NAMES, PLAIN: NAMES},
    ),
    "back from the middle": (
        (PEERS, BOTH, BOTH),
        PLAIN,
        {BOTH: NAMES[:1], PLAIN: NAMES},
    ),
    "back from the first pass": (
        (BOTH, PLAIN, PLAIN),
        PLAIN,
        {PLAIN: NAMES[:1]},
    ),
    "clients are still to move back": ((BOTH, BOTH, BOTH), BOTH, {}),
    "forward from the way back": (
        (BOTH, TLS, TLS),
        PEERS,
        {PEERS: NAMES[:1]},
    ),
}


@pytest.mark.parametrize(("stages", "goal", "passes"), WAYS.values(), ids=WAYS.keys())
def test_passes_lead_from_the_current_stages_to_the_goal(
    stages: tuple[TlsStage, ...], goal: TlsStage, passes: dict[TlsStage, Sequence[str]]
) -> None:
    planned = tls_stage.passes(dict(zip(NAMES, stages, strict=True)), goal)
    assert [(stage, list(due)) for stage, due in planned.items()] == [
        (stage, list(due)) for stage, due in passes.items()
    ]


@pytest.mark.parametrize("goal", TlsStage)
@pytest.mark.parametrize(
    "start",
    [(a, b) for a in TlsStage for b in TlsStage if not (min(a, b) < BOTH < max(a, b))],
)
def test_members_can_always_reach_each_other(
    start: tuple[TlsStage, TlsStage], goal: TlsStage
) -> None:
    """No member is without certificates while another uses https for its peers.

    This must hold after every step, from any state that an interrupted run can leave.
    """
    now = dict(zip(NAMES, start, strict=False))
    for stage, due in tls_stage.passes(now, goal).items():
        for name in due:
            now[name] = stage
            assert not (min(now.values()) is PLAIN and max(now.values()) >= PEERS), (
                start,
                goal,
                now,
            )
    assert (
        all(stage >= goal for stage in now.values())
        if goal >= PEERS
        else max(now.values()) <= goal
    )


@pytest.mark.parametrize(
    ("stage", "tls", "kept", "restored"),
    [
        (PLAIN, False, PLAIN, PLAIN),
        (BOTH, False, BOTH, BOTH),
        (PEERS, False, PLAIN, PLAIN),
        (TLS, False, PLAIN, PLAIN),
        (PLAIN, True, TLS, TLS),
        (BOTH, True, BOTH, PEERS),
        (PEERS, True, PEERS, PEERS),
        (TLS, True, TLS, TLS),
    ],
)
def test_other_runs_keep_the_stage(
    stage: TlsStage, tls: bool, kept: TlsStage, restored: TlsStage
) -> None:
    assert tls_stage.stage_to_keep(at(stage), tls) is kept
    assert tls_stage.after_restore(at(stage), tls) is restored
    assert tls_stage.stage_to_keep(fresh(), tls) is tls_stage.final(tls)


@pytest.mark.parametrize(
    ("others", "tls", "stage"),
    [
        ((PLAIN, BOTH), False, PLAIN),
        ((BOTH, PEERS), True, PEERS),
        ((PEERS, TLS), True, PEERS),
        ((TLS, TLS), True, TLS),
    ],
)
def test_new_member_gets_a_stage_compatible_with_the_others(
    others: tuple[TlsStage, ...], tls: bool, stage: TlsStage
) -> None:
    assert tls_stage.for_new_member([at(other) for other in others], tls) is stage


def test_peer_urls_are_corrected_if_a_running_member_mismatches() -> None:
    assert [tls_stage.corrected_peer_urls(at(stage)) for stage in TlsStage] == 4 * [
        None
    ]
    assert tls_stage.corrected_peer_urls(at(BOTH, dialled="https"))
    assert tls_stage.corrected_peer_urls(at(TLS, dialled="http"))
    stopped = at(BOTH, dialled="https")
    assert not tls_stage.corrected_peer_urls(
        replace(stopped, unit=replace(stopped.unit, active="inactive", pid=0))
    )


def test_previous_stage_of_a_failed_member_comes_from_the_others() -> None:
    fallen = at(BOTH, running={}, conf=settings(PEERS))
    assert tls_stage.previous(fallen, [at(BOTH, "etcd02"), at(BOTH, "etcd03")]) is BOTH
    assert tls_stage.previous(fallen, [at(PEERS, "etcd02"), at(BOTH, "etcd03")]) is BOTH
    assert (
        tls_stage.previous(fallen, [at(PEERS, "etcd02"), at(PEERS, "etcd03")]) is None
    ), "it is down for another reason"
    assert tls_stage.previous(fresh(), [at(PEERS, "etcd02")]) is None


STANDING: dict[str, tuple[tuple[TlsStage | None, ...], bool, str, bool]] = {
    "plain": ((PLAIN, PLAIN, PLAIN), False, "", True),
    "TLS": ((TLS, TLS, TLS), True, "", True),
    "one cannot be asked": ((TLS, None, TLS), True, "", True),
    "nobody can": ((None, None, None), True, "", True),
    "clients are to move": (
        (PEERS, PEERS, PEERS),
        True,
        (
            "transport: clients can still use plain http on etcd01, etcd02, etcd03;"
            " when no client needs it: `inv enable-tls --close-http`"
        ),
        True,
    ),
    "closing was interrupted": (
        (PEERS, TLS, TLS),
        True,
        (
            "transport: clients can still use plain http on etcd01; when no client"
            " needs it: `inv enable-tls --close-http`"
        ),
        True,
    ),
    "the second pass was interrupted": (
        (PEERS, BOTH, BOTH),
        True,
        (
            "transport: the change to TLS is not finished: the other members still use"
            " plain http to reach etcd02, etcd03; finish with: `inv enable-tls`; to"
            " return to plain http: `inv disable-tls`"
        ),
        False,
    ),
    "clients are to move back": (
        (BOTH, BOTH, BOTH),
        False,
        (
            "transport: members use plain http with each other, and clients can still"
            " use https on etcd01, etcd02, etcd03; when no client needs https: `inv"
            " disable-tls --close-https`; to return to TLS: `inv enable-tls`"
        ),
        True,
    ),
    "the first pass was interrupted": (
        (BOTH, PLAIN, PLAIN),
        False,
        (
            "transport: members use plain http with each other, and clients can still"
            " use https on etcd01; when no client needs https: `inv disable-tls"
            " --close-https`; to return to TLS: `inv enable-tls`"
        ),
        False,
    ),
    "config.yaml is ahead": (
        (PLAIN, PLAIN, PLAIN),
        True,
        (
            "transport: etcd01, etcd02, etcd03 use plain http, but config.yaml"
            " specifies TLS; to change that: `inv enable-tls`"
        ),
        False,
    ),
    "config.yaml is behind": (
        (BOTH, TLS, BOTH),
        False,
        (
            "transport: etcd02 uses TLS only, but config.yaml specifies plain http;"
            " to change that: `inv disable-tls`"
        ),
        False,
    ),
}


@pytest.mark.parametrize(
    ("stages", "tls", "text", "rests"), STANDING.values(), ids=STANDING.keys()
)
def test_unfinished_change_is_described_with_the_next_step(
    stages: tuple[TlsStage | None, ...], tls: bool, text: str, rests: bool
) -> None:
    known: Mapping[str, TlsStage | None] = dict(zip(NAMES, stages, strict=True))
    change = tls_stage.unfinished_change(known, tls)
    text_of_change = f"transport: {change}" if change else ""
    assert (text_of_change, change is None or change.waits_for_clients) == (
        text,
        rests,
    )


def test_corrected_peer_urls_looks_up_the_member_by_id() -> None:
    """The member's position in the list must not matter."""
    other = member("etcd02", peer_urls=("http://192.0.2.12:2380",))
    facts = at(TLS, "etcd01")
    assert number("etcd01") != other.id
    assert not tls_stage.corrected_peer_urls(
        replace(
            facts,
            view=replace(facts.view, members=(other, *(facts.view.members or ()))),
        )
    )


def test_only_fixed_releases_serve_both_schemes() -> None:
    versions = (
        "3.4.23",
        "3.4.25",
        "3.5.1",
        "3.5.7",
        "3.5.8",
        "3.5.30",
        "3.6.0",
        "3.7.3",
    )
    assert [version for version in versions if not serves_http_and_https(version)] == [
        "3.4.23",
        "3.5.1",
        "3.5.7",
    ]
