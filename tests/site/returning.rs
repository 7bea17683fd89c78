//! A gateway comes back with a log that is not the site's any more: it joins anew, by itself.

use std::path::Path;

use test_support::gateway::Gateway;
use test_support::gateways::{AGREED, Network, all_may_fail, both_vote, has, publish, sees_lead};
use test_support::load::value;
use test_support::mqtt::Hello;
use test_support::{eventually, proved, tools, wait_until};

fn copy(from: &Path, to: &Path) {
    let _ = std::fs::remove_dir_all(to);
    tools::copy_folder(from, to);
}

#[test]
fn an_old_image_of_the_disk_takes_no_part() {
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let (first, second) = network.pair(&settings);
    publish(&second, "1");
    all_may_fail(&first, 2);
    second.kill9();
    let (data, image) = (network.data(2), network.data(9));
    copy(&data, &image);
    let second = network.start(2, &settings);
    all_may_fail(&first, 2);
    publish(&second, "2");
    has(&second, &["1", "2"]);
    second.kill9();
    copy(&image, &data);
    let second = network.start(2, &settings);
    publish(&first, "3");
    has(&second, &["1", "2", "3"]);
    all_may_fail(&second, 2);
    proved!("an old image of a gateway's disk takes no part: it copies the log and joins anew");
}

/// Its old log and the copy did not fit under `storage.bytes_max` together.
#[test]
fn a_gateway_with_a_full_log_returns_after_the_leader_wrote_a_whole_log_anew() {
    const BYTES_MAX: u64 = 12 << 20;
    let network = Network::new();
    let settings = "referee = \"none\"\n[storage]\nbytes_max = \"12MiB\"\nslice_bytes = \"1MiB\"\n\
                    compression = \"none\"\n";
    let (first, second) = network.pair(settings);
    let mut camera = first.connect(&Hello::v3("camera"));
    let mut fill_log = |round| {
        for number in 0..40 {
            camera.publish_acked("pictures", value(round, number, 400_000).as_bytes());
        }
    };
    fill_log(1);
    second.kill9();
    fill_log(2);
    let second = network.start(2, settings);
    sees_lead(&second, "gw1");
    both_vote(&first);
    both_vote(&second);
    publish(&second, "back");
    eventually("the same log, within its limit", AGREED, || {
        let offsets = |gateway: &Gateway| {
            let out = gateway.run(&["tail", "mqtt", "--from-beginning", "-e", "--format", "%o "]);
            String::from_utf8(out.stdout).unwrap()
        };
        let (here, status) = (offsets(&second), second.status());
        let fits = status["log"]["bytes_used"].as_u64()? <= BYTES_MAX;
        let is_well = status["alarms"] == serde_json::json!([]);
        (fits && is_well && here.ends_with(" 80 ") && here == offsets(&first)).then_some(())
    });
}

/// The spool counts towards `storage.bytes_max`, and only a leader can delete old messages.
#[test]
fn a_gateway_whose_spool_took_the_last_room_of_a_full_log_can_lead() {
    let network = Network::new();
    let settings = "referee = \"none\"\nspool_bytes_max = \"32MiB\"\n[storage]\n\
                    bytes_max = \"24MiB\"\nslice_bytes = \"1MiB\"\ncompression = \"none\"\n";
    let (first, second) = network.pair(settings);
    both_vote(&second);
    let mut camera = second.connect(&Hello::v3("camera"));
    for number in 0..120 {
        camera.publish_acked("pictures", value(1, number, 200_000).as_bytes());
    }
    first.kill9();
    for number in 0..40 {
        camera.publish("pictures", value(2, number, 200_000).as_bytes(), 1, false);
    }
    wait_until("it is heard no more", AGREED, || {
        let promoted = second.run(&["site", "promote", "--the-other-is-off"]);
        promoted.status.success()
    });
    let log = eventually("the spool is in the log", AGREED, || {
        let log = second.log_now("mqtt")?;
        (log.last()?.value == value(2, 39, 200_000)).then_some(log)
    });
    // The oldest of them may have made room for the newest, but each one was stored once. A
    // promotion adds 2^32 to the offsets.
    assert_eq!(log.last().unwrap().offset % (1 << 32), 159);
}

#[test]
fn what_an_overruled_gateway_took_is_not_lost() {
    let network = Network::new();
    let settings = "referee = \"none\"\n";
    let (first, second) = network.pair(settings);
    publish(&first, "1");
    both_vote(&second);
    has(&second, &["1"]);
    first.kill9();
    wait_until("it is heard no more", AGREED, || {
        let promoted = second.run(&["site", "promote", "--the-other-is-off"]);
        promoted.status.success()
    });
    sees_lead(&second, "gw2");
    publish(&second, "2");
    second.kill9();
    // It was off, as the person said. But it may go on as well, and does.
    let first = network.start(1, settings);
    sees_lead(&first, "gw1");
    publish(&first, "3");
    publish(&first, "4");
    has(&first, &["1", "3", "4"]);
    let second = network.start(2, settings);
    for gateway in [&first, &second] {
        has(gateway, &["1", "2", "3", "4"]);
        both_vote(gateway);
        sees_lead(gateway, "gw2");
    }
    proved!("after a wrong promote the messages of both gateways are there, each once");
}
