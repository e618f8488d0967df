"""The fault matrix: 25 faults, and the tests that cover each.

tests/unit/test_matrix.py checks that these tests exist, and that the matrix lists every
test in the chaos/ files that it references. after_faults.py builds the state that each
fault leaves.
"""

from __future__ import annotations

from typing import NamedTuple


class Scenario(NamedTuple):
    """A fault, the expected behavior, and tests as ``FILE::TEST[ID]`` under tests/."""

    fault: str
    right: str
    tests: tuple[str, ...]


def _tests(folder: str, **files: str) -> tuple[str, ...]:
    return tuple(
        f"{folder}/test_{file}.py::test_{name}"
        for file, names in files.items()
        for name in names.split()
    )


MATRIX = {
    1: Scenario(
        "a host is unreachable during the first start",
        "nothing starts; if the host dies midway, the state is reported and the same"
        " command continues",
        (
            *_tests(
                "lab",
                trouble=(
                    "host_that_is_off_before_the_first_deploy power_cut_in_the_middle"
                ),
            ),
            *_tests("lab", trouble="etcd_that_cannot_start_on_one_host"),
            *_tests(
                "chaos",
                bootstrap=(
                    "two_hosts_are_lost_while_the_members_start"
                    " members_cannot_call_each_other"
                ),
            ),
        ),
    ),
    2: Scenario(
        "deploy is repeated on a running cluster",
        "nothing changes; the token is kept, and existing data is never bootstrapped"
        " again",
        _tests(
            "lab",
            deploy="from_nothing_to_a_cluster_and_then_nothing_to_do",
            trouble="run_that_is_cut_short",
        ),
    ),
    3: Scenario(
        "one host has data of a different cluster",
        "deploy is refused and names the host; the data is never deleted, only set"
        " aside by its owner",
        _tests(
            "lab", guards="unfit_host[data-of-another-cluster] host_of_another_cluster"
        ),
    ),
    4: Scenario(
        "one member starts with a different token",
        "the mismatch is reported; only data that never joined is set aside",
        _tests("lab", guards="one_member_begins_with_another_token"),
    ),
    5: Scenario(
        "the service starts with its data disk unmounted or wiped",
        "the guard keeps etcd down, also at boot; replace-member is recommended, and"
        " the other members are untouched",
        _tests(
            "lab",
            guards="lost_data_directory_of_a_member",
            replace="wiped_directory_and_then_a_new_host_while_the_leader_dies",
        ),
    ),
    6: Scenario(
        "two of three members are wiped",
        "nothing happens automatically; recover uses the survivor once confirmed",
        (
            *_tests("chaos", disk="two_of_three_are_wiped"),
            *_tests("lab", recover="two_of_three_hosts_are_lost"),
        ),
    ),
    7: Scenario(
        "a member is down during a restart, upgrade, defragmentation or renewal",
        "the task stops before a second voter goes down, and reports how to continue",
        (
            *_tests(
                "lab",
                everyday="one_member_stopped",
                rolling="member_that_does_not_come_back_ends_the_run",
            ),
            *_tests(
                "lab", trouble="unreachable_host_stops_a_change_before_the_first_host"
            ),
            *_tests("lab", space="no_defragmentation_while_a_member_is_away"),
            *_tests("chaos", network="another_member_is_lost_while_one_restarts"),
            *_tests(
                "chaos",
                network=(
                    "member_that_sends_nothing_to_the_others"
                    " member_that_the_others_cannot_call"
                ),
            ),
            *_tests("chaos", frozen="frozen_member"),
        ),
    ),
    8: Scenario(
        "the connection is lost in the middle of a task",
        "each change on the host is atomic; the same command continues from the"
        " observed state",
        (
            *_tests(
                "lab",
                trouble="run_that_is_cut_short",
                restore="host_that_is_lost_in_the_middle",
            ),
            *_tests(
                "lab", operation="a_connection_that_is_lost_in_the_middle_of_a_command"
            ),
            *_tests("chaos", network="line_is_cut_in_the_middle_of_a_command"),
        ),
    ),
    9: Scenario(
        "two operators run tasks at once",
        "the second is refused and told who holds the lock",
        (
            *_tests(
                "unit/remote/runs",
                lock="second_run_is_refused_until_the_first_has_ended",
            ),
            *_tests(
                "lab", operation="of_two_that_begin_in_the_same_instant_one_goes_on"
            ),
            *_tests(
                "lab",
                operation=(
                    "what_goes_on_while_a_run_has_the_lock_and_what_becomes_of_it"
                ),
            ),
            *_tests("lab", backup="two_backups_at_once"),
            *_tests("chaos", operators="second_one_is_refused_and_reading_goes_on"),
        ),
    ),
    10: Scenario(
        "the leader dies while a member is added or promoted",
        "the member list decides how to continue; no member is added twice",
        _tests(
            "lab",
            replace="wiped_directory_and_then_a_new_host_while_the_leader_dies",
            growth="run_that_is_killed",
        ),
    ),
    11: Scenario(
        "a new member never starts",
        "it never becomes more than a learner and is removed again; the cluster is"
        " unchanged",
        _tests("lab", growth="one_that_never_starts_leaves_the_cluster_as_it_was"),
    ),
    12: Scenario(
        "a member is added while one of three is dead",
        "refused; the dead member must be removed first, as replace-member does",
        _tests(
            "lab",
            growth="nobody_is_added_while_one_is_down",
            replace="dead_host_that_comes_back_in_the_middle",
        ),
    ),
    13: Scenario(
        "a removal would lose the quorum",
        "refused, with the number of voters left and needed",
        _tests(
            "lab",
            membership=(
                "only_the_dead_member_may_go_and_it_stays_down_when_its_host_comes_back"
                " down_to_one"
            ),
        ),
    ),
    14: Scenario(
        "the host of a removed member comes back",
        "its unit is removed and its data set aside; etcd stays down",
        _tests(
            "lab",
            membership=(
                "only_the_dead_member_may_go_and_it_stays_down_when_its_host_comes_back"
            ),
        ),
    ),
    15: Scenario(
        "a snapshot is truncated, corrupted, or from a different cluster",
        "refused before anything stops",
        _tests(
            "lab",
            restore="damaged_snapshot snapshot_of_another_cluster",
            backup="damage_is_told",
        ),
    ),
    16: Scenario(
        "a backup's source is lagging, partitioned or a learner, or the target disk"
        " is full",
        "a different member is used, or no backup is taken; existing backups stay,"
        " and no partial file remains",
        (
            *_tests(
                "lab",
                backup=(
                    "source_that_is_cut_off_in_the_middle"
                    " cluster_without_quorum_has_no_backup"
                ),
            ),
            *_tests(
                "lab", backup="learner_is_never_the_source disk_of_the_store_is_full"
            ),
            *_tests(
                "lab",
                backup=(
                    "disk_of_the_store_gets_full_while_it_is_written"
                    " etcd_that_dies_in_the_middle"
                ),
            ),
            *_tests("lab", schedule="member_that_is_cut_off_makes_none full_disk"),
            *_tests(
                "chaos",
                network="member_that_sends_nothing_to_the_others",
                frozen="frozen_member",
            ),
        ),
    ),
    17: Scenario(
        "a restore fails on one of three hosts",
        "nothing is renamed on any host, and the old cluster keeps serving",
        _tests(
            "lab",
            restore=(
                "full_disk_of_one_host_stops_nothing"
                " etcd_that_refuses_to_start_on_one_host"
            ),
        ),
    ),
    18: Scenario(
        "an old member is running after a restore",
        "the new token keeps it out; it is reported, with a documented remedy",
        _tests(
            "lab",
            recover=(
                "two_of_three_hosts_are_lost three_of_five_hosts_are_lost_and_come_back"
            ),
        ),
    ),
    19: Scenario(
        "a single member is restored by hand",
        "no task does this; the member is detected and replaced",
        _tests("lab", replace="one_member_restored_by_hand"),
    ),
    20: Scenario(
        "the NOSPACE alarm is raised",
        "reported as unhealthy, also on 3.4; space is freed before the alarm is"
        " cleared, and CORRUPT is never cleared",
        (
            *_tests(
                "lab",
                space=(
                    "way_out_of_a_full_quota"
                    " stops_where_live_data_alone_fills_the_quota"
                ),
            ),
            *_tests("lab", space="corrupt_is_never_ended"),
        ),
    ),
    21: Scenario(
        "the disk of one member is full",
        "it goes down while the others serve; no task that needs space starts; it"
        " returns once space is freed",
        (
            *_tests("chaos", disk="disk_is_full_on_one_member"),
            *_tests("lab", space="no_defragmentation_without_room_on_the_disk"),
            *_tests(
                "lab", trouble="disk_that_gets_full_when_a_running_member_is_changed"
            ),
        ),
    ),
    22: Scenario(
        "data is silently corrupted, or the CORRUPT alarm is raised",
        "the minority is identified by its hash and replaced before the alarm is"
        " cleared",
        (
            *_tests("chaos", disk="flipped_byte_and_its_member_replaced"),
            *_tests(
                "lab",
                space=(
                    "one_flipped_byte_is_found_and_its_member_named"
                    " corrupt_is_never_ended"
                ),
            ),
            *_tests("lab", space="way_out_of_corrupt"),
        ),
    ),
    23: Scenario(
        "certificates are expired or wrong, or clocks differ",
        "reported in advance; no member is restarted with them; renewal needs no"
        " restart; a new CA is introduced only through a bundle",
        (
            *_tests(
                "chaos",
                expired=(
                    "all_pairs_of_all_members_have_ended"
                    " member_that_was_restarted_with_an_ended_pair"
                ),
            ),
            *_tests(
                "lab",
                doctor=(
                    "fault[certificate-has-ended] fault[clock]"
                    " days_left_tell_both_certificates"
                ),
            ),
            *_tests("lab", guards="lost_pki_folder new_ca_that_no_member_has_read_yet"),
            *_tests("lab", check="fault[CA-that-has-ended]"),
        ),
    ),
    24: Scenario(
        "an upgrade is impossible or fails",
        "refused before any change; a member that does not restart is rolled back to"
        " its old release",
        (
            *_tests("lab", upgrade="what_cannot_be_is_said_before_anything_is_done"),
            *_tests(
                "lab", upgrade="to_the_next_minor to_the_next_patch_release_and_back"
            ),
            *_tests("lab", upgrade="killed_in_the_middle_the_same_command_goes_on"),
            *_tests("lab", trouble="bad_archive_reaches_no_host"),
        ),
    ),
    25: Scenario(
        "the quorum is lost, and some members return during the recovery",
        "the lost members are verified to be down first, and checked again afterwards",
        (
            *_tests(
                "lab",
                recover=(
                    "a_host_that_answers_is_not_lost"
                    " refused_while_enough_hosts_have_their_data"
                ),
            ),
            *_tests("lab", recover="three_of_five_hosts_are_lost_and_come_back"),
        ),
    ),
}
