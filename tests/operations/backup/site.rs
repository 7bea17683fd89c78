//! The backup of a member of a site, and the new site that is made of it.

use test_support::gateways::{AGREED, both_vote, invite, join, members, site_status};
use test_support::mqtt::Client;
use test_support::wait_until;

use super::*;

const ROUTE: &str = "[[route]]\nfilter = 'lines/+'\ntopic = 'line-{1}'\n";

fn gets(gateway: &Gateway, topic: &str, values: &[&str]) {
    wait_until(&format!("{values:?} in {topic}"), AGREED, || {
        let log = gateway.log_now(topic).unwrap_or_default();
        log.iter().map(|it| &*it.value).eq(values.iter().copied())
    });
}

#[test]
fn a_destroyed_pair_is_restored_as_a_new_site_that_a_gateway_can_join() {
    let folders = Folders::new();
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = '{}'\n", referee.address);
    let (first, second) = network.pair(&settings);
    let sessions = ["one", "two"].map(|id| Hello::v3(id).persistent());
    for (gateway, hello) in [&first, &second].into_iter().zip(&sessions) {
        gateway.subscriber(hello, "a", 1).leave();
    }
    first.connect(&Hello::v3("press")).retain_acked("a", b"1");
    gets(&second, "mqtt", &["1"]);
    second.connect(&Hello::v3("oven")).publish_acked("a", b"2");
    gets(&second, "mqtt", &["1", "2"]);
    second.kill9();
    ask_on(&network.data(2), &["backup", &folders.file]);

    // swarmkit#603: a gateway of the old site, and its referee, must have no say in the new one.
    first
        .connect(&Hello::v3("press"))
        .publish_acked("a", b"old site");
    let out = command_on(&network.data(3), &["restore", &folders.file]);
    assert_contains(&ended(&out, 1), "add --new-site");
    let said = ask_on(&network.data(3), &["restore", &folders.file, "--new-site"]);
    assert_contains(&said, "the only gateway of a new site");
    let third = network.start(3, &settings);
    assert_eq!(members(&third).len(), 1);
    assert_eq!(site_status(&third)["site"], "plant-north");
    third.connect(&Hello::v3("press")).publish_acked("a", b"3");
    assert!(third.log("mqtt")[2].offset > JUMP);
    for hello in &sessions {
        let (mut client, is_present) = Client::resume(third.mqtt(), hello);
        assert!(is_present);
        for payload in [b"1", b"2", b"3"] {
            client.expect_message("a", payload, false);
        }
    }

    let fourth = network.start(4, &settings);
    join(&fourth, &invite(&third, "gw2"), "gw1", &[]);
    test_support::gateways::all_may_fail(&fourth, 2);
    third.kill9();
    fourth.connect(&Hello::v3("oven")).publish_acked("a", b"4");
    gets(&fourth, "mqtt", &["1", "2", "3", "4"]);
    gets(&first, "mqtt", &["1", "2", "old site"]);
}

#[test]
fn a_backup_has_the_spool_of_a_running_and_of_a_stopped_gateway() {
    let folders = Folders::new();
    let network = Network::new();
    let (first, second) = network.pair(ROUTE);
    second
        .connect(&Hello::v3("press"))
        .publish_acked("a", b"logged");
    gets(&second, "mqtt", &["logged"]);
    both_vote(&second);
    first.kill9();
    // The numbers of proposals grow with each start.
    second.kill9();
    network.start(2, ROUTE).kill9();
    let second = network.start(2, ROUTE);
    let mut press = second.connect(&Hello::v3("press"));
    press.retain_acked("a", b"spooled");
    for number in 0..8 {
        let picture = test_support::load::value(0, number, 200_000);
        press.publish_acked("lines/7", picture.as_bytes());
    }
    let spooled = "9 messages that waited in the spool";
    let said = second.ask(&["backup", "--state", &folders.file]);
    assert_contains(&said, &format!("lacks     {spooled}"));
    second.ask(&["backup", "--check", &folders.file]);

    let mut running = Some(second);
    for number in [3, 4] {
        let said = ask_on(&network.data(2), &["backup", &folders.file]);
        assert_contains(&said, &format!("\n          {spooled}"));
        running.take().into_iter().for_each(Gateway::kill9);
        ask_on(
            &network.data(number),
            &["restore", &folders.file, "--new-site"],
        );
        let gateway = network.start(number, ROUTE);
        gateway
            .connect(&Hello::v3("press"))
            .publish_acked("a", b"new");
        gateway.kill9();
        let gateway = network.start(number, ROUTE);
        gets(&gateway, "mqtt", &["logged", "spooled", "new"]);
        assert_eq!(gateway.values("line-7").len(), 8);
        let mut panel = gateway.subscriber(&Hello::v3("panel"), "a", 1);
        panel.expect_message("a", b"spooled", true);
    }
}

#[test]
fn a_backup_fails_if_the_spool_enters_the_log_before_it_is_read() {
    let network = Network::new();
    let (first, second) = network.pair("");
    both_vote(&second);
    first.kill9();
    let mut camera = second.connect(&Hello::v3("camera"));
    for _ in 0..12 {
        camera.publish_acked("pictures", &vec![b'x'; 500_000]);
    }
    let mut backup = program();
    backup.args(["backup", "-", "--data"]).arg(network.data(2));
    let piped = std::process::Stdio::piped;
    let mut backup = backup.stdout(piped()).stderr(piped()).spawn().unwrap();
    std::io::Read::read_exact(backup.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    let _first = network.start(1, "");
    wait_until("the log has the spool", AGREED, || {
        test_support::gateways::count(&second) == 12
    });
    // The spool forgets once a second. If it has not yet, the backup has to be whole.
    std::thread::sleep(Duration::from_secs(2));
    let out = backup.wait_with_output().unwrap();
    match out.status.success() {
        true => assert_contains(&ended(&out, 0), "12 messages that waited in the spool"),
        false => assert_contains(&ended(&out, 1), "moved from the spool"),
    }
}
