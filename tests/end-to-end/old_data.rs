//! Data folders that earlier versions wrote are opened and served, all of them.
//!
//! Each release leaves fixtures in `tests/fixtures/`, which are never written again. This records
//! them with the program of the checkout, or with the one that `EDGE_BROKER_PROGRAM` names:
//!
//! ```text
//! EDGE_RECORD=0.10 cargo test --workspace --test end-to-end old_data::this_version
//! ```
//!
//! Each module below has a `write` that makes one kind of state, and a `check` that uses that state
//! as its clients would.

mod accounts;
pub mod archive;
mod devices;
mod entries;
pub mod gateway;
mod journal;
mod kafka;
mod late;
mod mqtt;
pub mod pair;
mod plant;
mod readings;
mod thinned;
mod timers;
mod uplinks;

use test_support::mqtt::Hello;
use test_support::scratch;

#[test]
fn a_gateway_of_version_0_2_is_opened_with_all_its_state() {
    gateway::check(archive::unpack("gateway-0.2").path());
}

#[test]
fn the_wills_in_the_folder_of_each_version_are_sent() {
    test_support::needs_uptime!();
    for version in ["0.2", "0.3", "0.4", "0.5", "0.6", "0.7", "0.8", "0.9"] {
        gateway::check_will(archive::unpack(&format!("gateway-{version}")).path());
    }
}

#[test]
fn a_pair_of_version_0_2_meets_again_and_submits_its_spool() {
    pair::check(archive::unpack("pair-0.2").path());
}

#[test]
fn a_gateway_of_version_0_3_is_opened_with_all_its_state() {
    gateway::check(archive::unpack("gateway-0.3").path());
}

#[test]
fn a_pair_of_version_0_3_meets_again_and_submits_its_spool() {
    pair::check(archive::unpack("pair-0.3").path());
}

#[test]
fn either_gateway_of_an_old_pair_may_start_alone_and_spool() {
    for number in [1, 2] {
        pair::check_alone_first(archive::unpack("pair-0.3").path(), number);
    }
}

#[test]
fn a_partner_of_version_0_3_is_refused_until_it_is_updated() {
    pair::check_old_partner(archive::unpack("pair-0.3").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_3_go_on_after_a_kill() {
    uplinks::check(archive::unpack("uplinks-0.3").path(), &["gw1"]);
}

#[test]
fn uplinks_rules_and_commands_of_version_0_3_go_on_from_a_checkpoint() {
    uplinks::check(archive::unpack("uplinks-0.3").path(), &[uplinks::STOPPED]);
}

#[test]
fn uplinks_rules_and_commands_of_version_0_3_go_on_from_a_backup() {
    uplinks::check_backup(archive::unpack("uplinks-0.3").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_3_go_on_in_a_pair() {
    uplinks::check(archive::unpack("pair-uplinks-0.3").path(), &pair::NAMES);
}

#[test]
fn the_journal_and_the_packs_of_level_10_are_read_after_a_kill() {
    journal::check(archive::unpack("journal-level-10").path());
}

#[test]
fn a_pair_of_level_10_meets_again_and_submits_the_journal_of_its_spool() {
    let folder = archive::unpack("pair-level-10");
    let spools = pair::NAMES.map(|name| folder.path().join(name).join("spool"));
    assert!(
        spools
            .iter()
            .any(|it| test_support::journal::find(it, "spooled").is_some())
    );
    pair::check(folder.path());
}

#[test]
fn a_gateway_of_version_0_4_is_opened_with_all_its_state() {
    gateway::check(archive::unpack("gateway-0.4").path());
}

#[test]
fn a_pair_of_version_0_4_meets_again_and_submits_its_spool() {
    pair::check(archive::unpack("pair-0.4").path());
}

#[test]
fn the_journal_the_packs_and_the_large_entries_of_version_0_4_are_read_after_a_kill() {
    journal::check(archive::unpack("journal-0.4").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_4_go_on() {
    uplinks::check(archive::unpack("uplinks-0.4").path(), &["gw1"]);
    uplinks::check(archive::unpack("uplinks-0.4").path(), &[uplinks::STOPPED]);
    uplinks::check_backup(archive::unpack("uplinks-0.4").path());
    uplinks::check(archive::unpack("pair-uplinks-0.4").path(), &pair::NAMES);
}

#[test]
fn presence_quotas_and_the_archive_of_version_0_4_go_on_after_a_kill() {
    plant::check(archive::unpack("plant-0.4").path());
}

#[test]
fn gateways_of_version_0_5_are_opened_with_all_their_state() {
    gateway::check(archive::unpack("gateway-0.5").path());
    journal::check(archive::unpack("journal-0.5").path());
    plant::check(archive::unpack("plant-0.5").path());
    pair::check(archive::unpack("pair-0.5").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_5_go_on() {
    uplinks::check(archive::unpack("uplinks-0.5").path(), &["gw1"]);
    uplinks::check_backup(archive::unpack("uplinks-0.5").path());
    uplinks::check(archive::unpack("pair-uplinks-0.5").path(), &pair::NAMES);
}

#[test]
fn gateways_of_version_0_6_are_opened_with_all_their_state() {
    gateway::check(archive::unpack("gateway-0.6").path());
    journal::check(archive::unpack("journal-0.6").path());
    plant::check(archive::unpack("plant-0.6").path());
    pair::check(archive::unpack("pair-0.6").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_6_go_on() {
    uplinks::check(archive::unpack("uplinks-0.6").path(), &["gw1"]);
    uplinks::check_backup(archive::unpack("uplinks-0.6").path());
    uplinks::check(archive::unpack("pair-uplinks-0.6").path(), &pair::NAMES);
}

#[test]
fn the_timers_and_the_large_message_of_version_0_6_outlast_a_kill() {
    timers::check(archive::unpack("timers-0.6").path());
}

#[test]
fn gateways_of_version_0_7_are_opened_with_all_their_state() {
    gateway::check(archive::unpack("gateway-0.7").path());
    journal::check(archive::unpack("journal-0.7").path());
    plant::check(archive::unpack("plant-0.7").path());
    pair::check(archive::unpack("pair-0.7").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_7_go_on() {
    uplinks::check(archive::unpack("uplinks-0.7").path(), &["gw1"]);
    uplinks::check_backup(archive::unpack("uplinks-0.7").path());
    uplinks::check(archive::unpack("pair-uplinks-0.7").path(), &pair::NAMES);
}

#[test]
fn the_timers_and_the_large_message_of_version_0_7_outlast_a_kill() {
    timers::check(archive::unpack("timers-0.7").path());
}

#[test]
fn gateways_of_version_0_8_are_opened_with_all_their_state() {
    gateway::check(archive::unpack("gateway-0.8").path());
    journal::check(archive::unpack("journal-0.8").path());
    plant::check(archive::unpack("plant-0.8").path());
    pair::check(archive::unpack("pair-0.8").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_8_go_on() {
    uplinks::check(archive::unpack("uplinks-0.8").path(), &["gw1"]);
    uplinks::check_backup(archive::unpack("uplinks-0.8").path());
    uplinks::check(archive::unpack("pair-uplinks-0.8").path(), &pair::NAMES);
}

#[test]
fn the_timers_and_the_large_message_of_version_0_8_outlast_a_kill() {
    timers::check(archive::unpack("timers-0.8").path());
}

#[test]
fn gateways_of_version_0_9_are_opened_with_all_their_state() {
    gateway::check(archive::unpack("gateway-0.9").path());
    journal::check(archive::unpack("journal-0.9").path());
    plant::check(archive::unpack("plant-0.9").path());
    pair::check(archive::unpack("pair-0.9").path());
}

#[test]
fn uplinks_rules_and_commands_of_version_0_9_go_on() {
    uplinks::check(archive::unpack("uplinks-0.9").path(), &["gw1"]);
    uplinks::check_backup(archive::unpack("uplinks-0.9").path());
    uplinks::check(archive::unpack("pair-uplinks-0.9").path(), &pair::NAMES);
}

#[test]
fn the_timers_and_the_large_message_of_version_0_9_outlast_a_kill() {
    timers::check(archive::unpack("timers-0.9").path());
}

#[test]
fn the_late_frames_and_the_deliveries_of_version_0_9_give_each_session_what_it_is_owed() {
    late::check(archive::unpack("late-0.9").path());
}

#[test]
fn the_thinned_topic_of_version_0_9_keeps_the_commands_that_wait() {
    thinned::check(archive::unpack("thinned-0.9").path());
}

#[test]
fn the_imports_alarms_windows_and_births_of_version_0_9_go_on() {
    readings::check(archive::unpack("readings-0.9").path());
}

#[test]
fn this_version_can_record_late_frames() {
    let folder = scratch();
    late::write(folder.path());
    archive::keep_if_asked("late", folder.path());
    late::check(folder.path());
}

#[test]
fn this_version_can_record_a_thinned_topic() {
    let folder = scratch();
    thinned::write(folder.path());
    archive::keep_if_asked("thinned", folder.path());
    thinned::check(folder.path());
}

#[test]
fn this_version_can_record_readings() {
    let folder = scratch();
    readings::write(folder.path());
    archive::keep_if_asked("readings", folder.path());
    readings::check(folder.path());
}

#[test]
fn this_version_can_record_timers() {
    let folder = scratch();
    timers::write(folder.path());
    archive::keep_if_asked("timers", folder.path());
    timers::check(folder.path());
}

#[test]
fn this_version_can_record_a_plant() {
    let folder = scratch();
    plant::write(folder.path());
    archive::keep_if_asked("plant", folder.path());
    plant::check(folder.path());
}

#[test]
fn this_version_can_record_a_journal() {
    let folder = scratch();
    journal::write(folder.path());
    archive::keep_if_asked("journal", folder.path());
    journal::check(folder.path());
}

#[test]
fn this_version_can_record_uplinks() {
    for (kind, names) in [("uplinks", &["gw1"][..]), ("pair-uplinks", &pair::NAMES)] {
        let folder = scratch();
        uplinks::write(folder.path(), names);
        archive::keep_if_asked(kind, folder.path());
        uplinks::check(folder.path(), names);
    }
}

#[test]
fn this_version_can_record_a_gateway() {
    let folder = scratch();
    gateway::write(folder.path());
    archive::keep_if_asked("gateway", folder.path());
    gateway::check(folder.path());
}

#[test]
fn this_version_can_record_a_pair() {
    let folder = scratch();
    pair::write(folder.path());
    archive::keep_if_asked("pair", folder.path());
    pair::check(folder.path());
}

/// The gateway was killed with -9 while it ran. Its folder has an open slice, sealed ones, one that
/// retention rewrote (topic `big`), three checkpoint files, a deleted topic, a compacted topic and
/// retained messages.
#[test]
fn the_data_of_version_0_1_are_opened_and_served() {
    let folder = archive::unpack("data-0.1");
    let gateway = archive::after_a_boot(&folder.path().join("d")).start();

    let mut messages = gateway.values("mqtt");
    messages.retain(|value| value.starts_with("message "));
    let sent: Vec<String> = (0..430).map(|n| format!("message {n}")).collect();
    assert_eq!(messages, sent);

    let states = gateway.values("states");
    for newest in ["value 5", "value 6"] {
        assert!(states.iter().any(|value| value == newest), "{states:?}");
    }
    let newest = gateway.ask(&["tail", "big", "-n", "1", "-e", "--format", r"%o %S\n"]);
    assert_eq!(newest.trim(), "429 60000");

    let mut reader = gateway.subscriber(&Hello::v3("reader"), "plant/+/state", 1);
    let kept = ("plant/press1/state".to_owned(), b"off".to_vec(), true);
    assert_eq!(reader.receive(), kept, "the other one was cleared");

    let mut device = gateway.connect(&Hello::v5("device"));
    let ack = device.publish_acked("plant/1", b"new");
    assert_eq!(ack.user("edge-offset"), Some("434"), "offsets go on");
    let status = gateway.status();
    assert_eq!(status["ledger"]["lost"], 0, "{status:#}");
    assert!(!gateway.ask(&["topic", "list"]).contains("gone"));
}
