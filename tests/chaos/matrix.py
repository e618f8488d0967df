"""The fault matrix: 26 faults, and the tests that cover each.

tests/unit/test_matrix.py checks that these tests exist, and that the matrix lists every
test in the chaos/ files that it references. after_faults.py builds the state that each
fault leaves.
"""

from pathlib import Path
from typing import NamedTuple

TESTS = Path(__file__).parents[1]


class Scenario(NamedTuple):
    """A fault, the expected behavior, and tests as ``FILE::TEST[ID]`` under tests/."""

    fault: str
    right: str
    tests: tuple[str, ...]


def _find_file(tier: str, name: str) -> Path:
    (file,) = (TESTS / tier).rglob(f"test_{name}.py")
    return file.relative_to(TESTS)


def _tests(tier: str, **files: str) -> tuple[str, ...]:
    return tuple(
        f"{_find_file(tier, file)}::test_{name}"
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
                host_failures=(
                    "first_deploy_changes_nothing_while_a_host_is_off"
                    " deploy_can_be_repeated_after_a_power_cut"
                ),
            ),
            *_tests(
                "lab",
                host_failures="deploy_resumes_after_etcd_fails_to_start_on_one_host",
            ),
            *_tests(
                "chaos",
                bootstrap=(
                    "deploy_resumes_after_two_hosts_fail_during_bootstrap"
                    " deploy_is_refused_while_peer_ports_are_blocked"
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
            deploy="deploy_creates_a_cluster_and_is_idempotent",
            host_failures="interrupted_deploy_can_be_repeated",
        ),
    ),
    3: Scenario(
        "one host has data of a different cluster",
        "deploy is refused and names the host; the data is never deleted, only set"
        " aside by its owner",
        _tests(
            "lab",
            deploy_refusals=(
                "unsuitable_host_is_refused[data-of-another-cluster]"
                " host_of_another_cluster_is_refused"
            ),
        ),
    ),
    4: Scenario(
        "one member starts with a different token",
        "the mismatch is reported; only data that never joined is set aside",
        _tests("lab", deploy_refusals="member_with_a_different_token_is_reported"),
    ),
    5: Scenario(
        "the service starts with its data disk unmounted or wiped",
        "the guard keeps etcd down, also at boot; replace-member is recommended, and"
        " the other members are untouched",
        _tests(
            "lab",
            deploy_refusals="member_without_its_data_directory_stays_down",
            replace="wiped_member_is_replaced_even_if_the_leader_dies",
        ),
    ),
    6: Scenario(
        "two of three members are wiped",
        "nothing happens automatically; recover uses the survivor once confirmed",
        (
            *_tests(
                "chaos", disk="recover_is_required_after_two_of_three_members_are_wiped"
            ),
            *_tests("lab", recover="cluster_is_recovered_from_one_survivor_of_three"),
        ),
    ),
    7: Scenario(
        "a member is down during a restart, upgrade, defragmentation or renewal",
        "the task stops before a second voter goes down, and reports how to continue",
        (
            *_tests(
                "lab",
                everyday="stopped_member_is_reported_and_blocks_restart",
                rolling="failed_restart_stops_the_rollout",
            ),
            *_tests(
                "lab",
                host_failures="unreachable_host_stops_a_change_before_the_first_host",
            ),
            *_tests("lab", space="defrag_is_refused_while_a_member_is_down"),
            *_tests(
                "chaos", network="rolling_restart_stops_when_another_member_is_lost"
            ),
            *_tests(
                "chaos",
                network=(
                    "cluster_tolerates_a_member_that_cannot_reach_its_peers"
                    " doctor_reports_a_member_that_its_peers_cannot_reach"
                ),
            ),
            *_tests("chaos", frozen="cluster_tolerates_a_frozen_member"),
        ),
    ),
    8: Scenario(
        "the connection is lost in the middle of a task",
        "each change on the host is atomic; the same command continues from the"
        " observed state",
        (
            *_tests(
                "lab",
                host_failures="interrupted_deploy_can_be_repeated",
                restore="host_lost_during_the_swap_is_rolled_back_later",
            ),
            *_tests(
                "lab", lock_and_interrupts="run_continues_after_losing_a_connection"
            ),
            *_tests(
                "chaos", network="deploy_resumes_after_connection_loss_during_a_command"
            ),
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
                "lab", lock_and_interrupts="only_one_of_two_simultaneous_runs_proceeds"
            ),
            *_tests(
                "lab",
                lock_and_interrupts=(
                    "lock_blocks_only_changes_and_expires_after_a_kill"
                ),
            ),
            *_tests("lab", backup="concurrent_backups_both_succeed"),
            *_tests(
                "chaos", operators="second_operator_is_refused_while_the_lock_is_held"
            ),
        ),
    ),
    10: Scenario(
        "the leader dies while a member is added or promoted",
        "the member list decides how to continue; no member is added twice",
        _tests(
            "lab",
            replace="wiped_member_is_replaced_even_if_the_leader_dies",
            add_member="killed_add_can_be_finished_or_removed",
        ),
    ),
    11: Scenario(
        "a new member never starts",
        "it never becomes more than a learner and is removed again; the cluster is"
        " unchanged",
        _tests("lab", add_member="member_that_never_starts_is_rolled_back"),
    ),
    12: Scenario(
        "a member is added while one of three is dead",
        "refused; the dead member must be removed first, as replace-member does",
        _tests(
            "lab",
            add_member="add_is_refused_for_a_down_member_or_bad_address",
            replace="lost_host_that_returns_during_replacement_is_cleaned",
        ),
    ),
    13: Scenario(
        "a removal would lose the quorum",
        "refused, with the number of voters left and needed",
        _tests(
            "lab",
            membership=(
                "only_the_dead_member_is_removable_and_it_cannot_rejoin"
                " cluster_shrinks_to_one_member_and_no_further"
            ),
        ),
    ),
    14: Scenario(
        "the host of a removed member comes back",
        "its unit is removed and its data set aside; etcd stays down",
        _tests(
            "lab",
            membership=("only_the_dead_member_is_removable_and_it_cannot_rejoin"),
        ),
    ),
    15: Scenario(
        "a snapshot is truncated, corrupted, or from a different cluster",
        "refused before anything stops",
        _tests(
            "lab",
            restore=(
                "damaged_snapshot_is_rejected"
                " snapshot_of_another_cluster_requires_of_cluster"
            ),
            backup="verify_reports_each_kind_of_damage",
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
                    "backup_switches_member_if_the_source_is_cut_off"
                    " backup_fails_without_a_quorum"
                ),
            ),
            *_tests(
                "lab",
                backup=("learner_is_never_the_source full_store_keeps_earlier_backups"),
            ),
            *_tests(
                "lab",
                backup=(
                    "store_filling_up_leaves_no_partial_backup"
                    " backup_succeeds_if_a_member_is_killed"
                ),
            ),
            *_tests(
                "lab",
                schedule=(
                    "partitioned_member_takes_no_backup"
                    " full_disk_fails_the_backup_and_status_reports_it"
                ),
            ),
            *_tests(
                "chaos",
                network="cluster_tolerates_a_member_that_cannot_reach_its_peers",
                frozen="cluster_tolerates_a_frozen_member",
            ),
        ),
    ),
    17: Scenario(
        "a restore fails on one of three hosts",
        "nothing is renamed on any host, and the old cluster keeps serving",
        _tests(
            "lab",
            restore=(
                "full_disk_fails_the_restore_without_stopping_etcd"
                " failed_start_on_one_host_rolls_the_restore_back"
            ),
        ),
    ),
    18: Scenario(
        "an old member is running after a restore",
        "the new token keeps it out; it is reported, with a documented remedy",
        _tests(
            "lab",
            recover=(
                "cluster_is_recovered_from_one_survivor_of_three"
                " newest_survivor_is_used_and_three_lost_hosts_rejoin"
            ),
        ),
    ),
    19: Scenario(
        "a single member is restored by hand",
        "no task does this; the member is detected and replaced",
        _tests("lab", replace="manually_restored_member_is_detected_and_replaced"),
    ),
    20: Scenario(
        "the NOSPACE alarm is raised",
        "reported as unhealthy, also on 3.4; space is freed before the alarm is"
        " cleared, and CORRUPT is never cleared",
        (
            *_tests(
                "lab",
                space=(
                    "space_recovers_from_a_full_quota"
                    " space_keeps_the_alarm_if_live_data_fills_the_quota"
                ),
            ),
            *_tests("lab", space="space_never_clears_the_corrupt_alarm"),
        ),
    ),
    21: Scenario(
        "the disk of one member is full",
        "it goes down while the others serve; no task that needs space starts; it"
        " returns once space is freed",
        (
            *_tests("chaos", disk="cluster_keeps_serving_while_one_disk_is_full"),
            *_tests("lab", space="defrag_is_refused_without_free_disk_space"),
            *_tests(
                "lab", host_failures="full_disk_leaves_a_running_members_files_intact"
            ),
        ),
    ),
    22: Scenario(
        "data is silently corrupted, or the CORRUPT alarm is raised",
        "the minority is identified by its hash and replaced before the alarm is"
        " cleared",
        (
            *_tests("chaos", disk="corrupted_member_is_detected_and_replaced"),
            *_tests(
                "lab",
                space=(
                    "check_data_identifies_the_member_with_a_flipped_byte"
                    " space_never_clears_the_corrupt_alarm"
                ),
            ),
            *_tests("lab", space="replacing_the_corrupt_member_repairs_the_cluster"),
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
                    "expired_certificates_are_renewed_without_a_restart"
                    " member_with_expired_peer_certificate_rejoins_after_renewal"
                ),
            ),
            *_tests(
                "lab",
                doctor=(
                    "doctor_reports_fault[certificate-has-ended]"
                    " doctor_reports_fault[clock]"
                    " days_left_cover_served_and_installed_certificates"
                ),
            ),
            *_tests(
                "lab",
                deploy_refusals=(
                    "deploy_is_refused_without_the_pki_directory"
                    " new_ca_signs_only_after_members_restart"
                ),
            ),
            *_tests("lab", check="check_reports_fault[CA-that-has-ended]"),
        ),
    ),
    24: Scenario(
        "an upgrade is impossible or fails",
        "refused before any change; a member that does not restart is rolled back to"
        " its old release",
        (
            *_tests("lab", upgrade="impossible_upgrade_is_refused_before_any_restart"),
            *_tests(
                "lab",
                upgrade=(
                    "minor_upgrade_rolls_back_a_failed_member_and_resumes"
                    " upgrade_and_downgrade_by_one_step"
                ),
            ),
            *_tests("lab", upgrade="killed_upgrade_resumes"),
            *_tests("lab", host_failures="bad_archive_reaches_no_host"),
        ),
    ),
    25: Scenario(
        "the quorum is lost, and some members return during the recovery",
        "the lost members are verified to be down first, and checked again afterwards",
        (
            *_tests(
                "lab",
                recover=(
                    "host_that_rejects_the_login_is_not_considered_lost"
                    " refused_while_enough_hosts_have_their_data"
                ),
            ),
            *_tests(
                "lab", recover="newest_survivor_is_used_and_three_lost_hosts_rejoin"
            ),
        ),
    ),
    26: Scenario(
        "two of three members have a fault each",
        "status, health and doctor print one plan, whose steps end in a healthy"
        " cluster with every write",
        _tests(
            "lab",
            repair_plan=(
                "one_status_is_enough_after_an_outage_and_after_a_total_loss"
                " plan_repairs_every_pair_of_faults"
            ),
            adopted_repair="plan_repairs_an_adopted_cluster plan_repairs_a_kubeadm_cluster",
        ),
    ),
}
