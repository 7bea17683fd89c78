//! Gateways that are weeks old: only the time that the site has run makes anything older.

use std::path::Path;
use std::time::Duration;

use kafka_wire::protocol::ErrorCode;
use test_support::clock::{Clocks, DAY, HOUR};
use test_support::commands::command;
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{
    Network, all_may_fail, count, follow_advice, found, leads, publish, raises, sees_lead,
};
use test_support::mqtt::Hello;
use test_support::raw_kafka::groups::{Member, offsets_of};
use test_support::raw_kafka::topics::{batch, deleting_records};
use test_support::relay::{Link, Relay};
use test_support::{assert_contains, load, needs_uptime, reserved_address, scratch, wait_until};

const TIME: Duration = Duration::from_secs(60);

/// Nobody listens there.
const NO_CENTRAL: &str = "127.0.0.1:1";

const SMALL_SLICES: &str = "[storage]\nslice_bytes = \"1MiB\"\ncompression = \"none\"\n";

/// So many pictures fill several of those slices.
const BACKLOG: usize = 40;

/// Publishes a backlog. Before it come the records that [`await_retention`] lets expire.
fn publish_backlog(gateway: &Gateway) {
    for canary in ["canary-1", "canary-2"] {
        gateway.command(&format!("topic create {canary} edge.forward=true"));
        gateway.kafka().produce(canary, &batch(&["1"])).unwrap();
    }
    let pictures = (0..BACKLOG).map(|number| load::value(0, number as u32, 100_000));
    gateway.publish_each(&Hello::v5("camera"), "plant/camera", pictures);
}

/// Returns once retention has judged the slice in which the backlog begins.
fn await_retention(gateway: &Gateway, canary: &str) {
    gateway.command(&format!("topic set {canary} retention.ms=1"));
    wait_until("retention", TIME, || gateway.log(canary).is_empty());
}

fn machine(folder: &Path, name: &str, uptime: Duration) -> Clocks {
    Clocks::up_for(&folder.join(name), uptime)
}

#[test]
fn a_takeover_makes_nothing_older() {
    needs_uptime!();
    let (network, folder) = (Network::new(), scratch());
    let referee = network.referee();
    let settings = format!(
        "referee = \"{}\"\n{SMALL_SLICES}[topics]\n\"retention.ms\" = 86_400_000\n",
        referee.address
    );
    let machines = [("one", DAY), ("two", 90 * DAY)];
    let machines = machines.map(|(name, uptime)| machine(folder.path(), name, uptime));
    let start = |number: u8| {
        let setup = network.setup(number, &settings).central(NO_CENTRAL);
        setup.clock(&machines[usize::from(number) - 1]).start()
    };
    let (first, second) = (start(1), start(2));
    found([&first, &second]);
    all_may_fail(&first, 2);
    machines.iter().for_each(|machine| machine.pass(8 * DAY));
    // The step of the clocks has ended the link between the two.
    all_may_fail(&first, 2);
    publish_backlog(&first);
    all_may_fail(&first, 2);
    all_may_fail(&second, 2);

    let (leader, follower, name) = match leads(&first) {
        true => (first, second, "gw2"),
        false => (second, first, "gw1"),
    };
    leader.kill9();
    sees_lead(&follower, name);
    publish(&follower, "after");
    await_retention(&follower, "canary-1");
    assert_eq!(count(&follower), BACKLOG + 1);
}

#[test]
fn neither_a_stopped_program_nor_the_uptime_of_a_new_machine_makes_anything_older() {
    needs_uptime!();
    let folder = scratch();
    let (old, new) = (folder.path().join("old"), folder.path().join("new"));
    let settings = format!("{SMALL_SLICES}[topics]\n\"retention.ms\" = 86_400_000\n");
    let setup = |dir, machine| {
        let setup = Setup::on(dir).central(NO_CENTRAL);
        setup.config(&settings).clock(machine)
    };
    let first = machine(folder.path(), "first", DAY);
    let gateway = setup(&old, &first).start();
    publish_backlog(&gateway);
    gateway.stop();
    first.pass(8 * DAY);
    let gateway = setup(&old, &first).start();
    await_retention(&gateway, "canary-1");
    assert_eq!(count(&gateway), BACKLOG);

    let backup = folder.path().join("gateway.ebk");
    let backup = backup.to_str().unwrap();
    gateway.ask(&["backup", backup]);
    gateway.stop();
    ask_on(&new, &["restore", backup]);
    let second = machine(folder.path(), "second", 30 * DAY);
    let gateway = setup(&new, &second).start();
    await_retention(&gateway, "canary-2");
    assert_eq!(count(&gateway), BACKLOG);

    // The time that it does run counts.
    second.pass(2 * DAY);
    wait_until("the backlog expires", TIME, || count(&gateway) < BACKLOG);
}

/// Lets time pass, and waits until the log has noted it.
fn pass(machine: &Clocks, gateway: &Gateway, time: Duration) {
    machine.pass(time);
    gateway.command("publish clock/tick 1");
}

fn reboot(machine: &Clocks, gateway: Gateway, setup: &Setup) -> Gateway {
    gateway.kill9();
    machine.reboot_after(Duration::from_secs(60));
    setup.start()
}

#[test]
fn a_group_is_as_idle_after_a_reboot_as_it_was_before() {
    needs_uptime!();
    let folder = scratch();
    let machine = machine(folder.path(), "clocks", DAY);
    let setup = Setup::on(&folder.path().join("data")).clock(&machine);
    let mut gateway = setup.start();
    gateway.command("topic create orders");
    let commit = |gateway: &Gateway, group| {
        let request = Member::outside(group).committing("orders", 3, "");
        assert_eq!(gateway.kafka().commit(&request), ErrorCode::NONE);
    };
    let offset = |gateway: &Gateway, group| {
        let asked = offsets_of(group, "orders");
        gateway.kafka().committed(&asked).committed_offset
    };
    commit(&gateway, "once");
    for _ in 0..9 {
        commit(&gateway, "daily");
        // Nobody publishes, so the gateway has to note by itself that it has run.
        let end = gateway.status()["log"]["durable"].clone();
        machine.pass(DAY);
        wait_until("a frame", TIME, || {
            gateway.status()["log"]["durable"] != end
        });
        gateway = reboot(&machine, gateway, &setup);
    }
    offset(&gateway, "once");
    machine.pass(HOUR);
    wait_until("the idle group goes", TIME, || offset(&gateway, "once") < 0);
    assert_eq!(offset(&gateway, "daily"), 3);
}

#[test]
fn records_that_a_rule_has_read_are_missed_by_nobody() {
    needs_uptime!();
    let folder = scratch();
    let machine = machine(folder.path(), "clocks", DAY);
    let gateway = Setup::on(&folder.path().join("data"))
        .config("[[route]]\nfilter = 'plant/#'\ntopic = 'raw'\nforward = false")
        .config("[[rule]]\nname = 'copy'\nfrom = 'raw'\nto = 'out'\ndeadband = { payload = 1 }")
        .clock(&machine)
        .start();
    let read = |value: &str| {
        publish(&gateway, value);
        wait_until("the rule reads", TIME, || {
            gateway.json("rule list")[0]["waiting"] == 0
        });
    };
    read("10");
    machine.pass(8 * DAY);
    wait_until("the record expires", TIME, || gateway.log("raw").is_empty());
    read("20");
    gateway.kafka().ask(1, &deleting_records("raw", 2));
    assert_eq!(gateway.log("raw"), []);
    assert_eq!(gateway.status()["ledger"]["entries"], serde_json::json!([]));
}

#[test]
fn at_the_default_retention_a_backlog_stays_until_a_day_after_it_was_sent() {
    needs_uptime!();
    let (folder, central) = (scratch(), Gateway::fresh());
    let link = Relay::start(
        reserved_address(),
        central.mqtt(),
        Link::Far(Duration::ZERO),
    );
    link.take_down();
    let machine = machine(folder.path(), "clocks", DAY);
    let setup = Setup::on(&folder.path().join("data"))
        .config(SMALL_SLICES)
        .config(&format!(
            "[[uplink]]\nname = 'cloud'\nmqtt = 'mqtt://{}'",
            link.address
        ))
        .config("retry_ms_max = 500\n[[route]]\nfilter = 'clock/#'\ntopic = 'ticks'")
        .clock(&machine);
    let gateway = setup.start();
    publish_backlog(&gateway);
    pass(&machine, &gateway, 30 * DAY);
    await_retention(&gateway, "canary-1");
    assert_eq!(count(&gateway), BACKLOG);
    assert_eq!(gateway.alarm("uplink.at_risk"), None);

    link.bring_up();
    wait_until("the backlog is sent", TIME, || {
        gateway.json("uplink list")[0]["waiting"] == 0
    });
    let pictures = central.log("mqtt").into_iter();
    assert_eq!(
        pictures.filter(|it| it.key == "plant/camera").count(),
        BACKLOG
    );
    gateway.command("publish clock/tick 1");
    pass(&machine, &gateway, 23 * HOUR);
    let gateway = reboot(&machine, gateway, &setup);
    await_retention(&gateway, "canary-2");
    assert_eq!(count(&gateway), BACKLOG);
    machine.pass(2 * HOUR);
    wait_until("the backlog expires", TIME, || count(&gateway) == 0);
}

#[test]
fn a_full_log_gives_up_overdue_records_also_of_a_topic_that_refuses() {
    needs_uptime!();
    let folder = scratch();
    let machine = machine(folder.path(), "clocks", DAY);
    let gateway = Setup::on(&folder.path().join("data"))
        .central(NO_CENTRAL)
        .config(SMALL_SLICES)
        .config("bytes_max = '48MiB'\nwhen_full = 'refuse'")
        .clock(&machine)
        .start();
    let picture = load::value(0, 0, 100_000);
    let mut published = 0;
    for _ in 0..7 {
        let mut camera = gateway.connect(&Hello::v5("camera"));
        for _ in 0..80 {
            camera.publish_acked("plant/camera", picture.as_bytes());
            published += 1;
        }
        machine.pass(8 * DAY);
    }
    wait_until("each message is there or counted", TIME, || {
        let ledger = &gateway.status()["ledger"];
        let expired = ledger["expired_unsent"].as_u64().unwrap() as usize;
        assert_eq!([&ledger["lost"], &ledger["shed"]], [0, expired]);
        expired > 0 && expired + count(&gateway) == published
    });
    assert!(count(&gateway) > 160, "no more went than the room needed");
}

#[test]
fn a_chosen_retention_warns_a_day_ahead_and_then_counts() {
    needs_uptime!();
    let folder = scratch();
    let machine = machine(folder.path(), "clocks", DAY);
    let setup = Setup::on(&folder.path().join("data")).central(NO_CENTRAL);
    let gateway = setup.config(SMALL_SLICES).clock(&machine).start();
    publish_backlog(&gateway);
    gateway.command("topic set mqtt retention.ms=604800000");
    // Time that is skipped during a commit counts only with the next frame.
    let pass = |time| {
        machine.pass(time);
        gateway.command("publish canary-1 tick");
    };
    pass(5 * DAY + HOUR);
    raises(&gateway, "central.unreachable");
    wait_until("the forecast", TIME, || {
        let verdict = gateway.status()["verdict"]["text"].to_string();
        verdict.contains("retention deletes unsent messages in 1 d")
    });
    assert_eq!(gateway.alarm("uplink.at_risk"), None);

    pass(DAY);
    let alarm = raises(&gateway, "uplink.at_risk");
    assert_contains(&alarm["message"].to_string(), "of the topic mqtt in 22 h");
    pass(DAY);
    wait_until("each message is there or counted", TIME, || {
        let expired = gateway.status()["ledger"]["expired_unsent"]
            .as_u64()
            .unwrap() as usize;
        expired > 0 && expired + count(&gateway) == BACKLOG
    });
    assert_eq!(gateway.status()["ledger"]["lost"], 0);
    let text = String::from_utf8(gateway.run(&["status"]).stdout).unwrap();
    assert_contains(&text, "expired unsent");
    follow_advice(&gateway, &alarm);
    wait_until("the alarm ends", TIME, || {
        gateway.alarm("uplink.at_risk").is_none()
    });
}

const TEN_YEARS_MS: i64 = 3650 * 86_400_000;

/// Produces a message for the device `valve`, as a Kafka client, which expires after a minute.
fn produce_expiring(gateway: &Gateway, payload: &str) {
    let headers = [("mqtt.expiry_s", "60")];
    let batch = command("valve/set", payload, 0, &headers);
    gateway.kafka().produce("mqtt", &batch).unwrap();
}

fn valve() -> Hello {
    Hello::v3("valve").persistent()
}

/// The payloads that wait for the device.
fn queued(gateway: &Gateway) -> Vec<String> {
    gateway.command("publish valve/set end");
    let mut valve = gateway.connect(&valve());
    let payloads = std::iter::repeat_with(|| String::from_utf8(valve.receive().1).unwrap());
    payloads.take_while(|payload| payload != "end").collect()
}

#[test]
fn site_time_recovers_from_a_date_that_was_ahead() {
    needs_uptime!();
    let folder = scratch();
    let machine = machine(folder.path(), "clocks", DAY);
    let setup = Setup::on(&folder.path().join("data")).clock(&machine);
    let gateway = setup.start();
    machine.step(TEN_YEARS_MS);
    gateway.command("publish clock/tick 1");
    machine.set_right();
    pass(&machine, &gateway, 30 * DAY);
    let gateway = reboot(&machine, gateway, &setup);
    expires_in_time(&machine, &gateway);
}

fn expires_in_time(machine: &Clocks, gateway: &Gateway) {
    gateway.subscriber(&valve(), "valve/set", 1).disconnect();
    produce_expiring(gateway, "old");
    machine.pass(HOUR);
    produce_expiring(gateway, "new");
    assert_eq!(queued(gateway), ["new"]);
    gateway.expect_counted("expired", 1);
    for entry in gateway.status()["ledger"]["entries"].as_array().unwrap() {
        let ago_ms = machine.true_ms() - entry["last_ms"].as_i64().unwrap();
        assert!((0..2 * 3_600_000).contains(&ago_ms), "{entry}");
    }
}

#[test]
fn a_date_that_is_ahead_expires_no_message_that_came_since_the_boot() {
    needs_uptime!();
    let folder = scratch();
    let machine = machine(folder.path(), "clocks", DAY);
    let gateway = Setup::on(&folder.path().join("data"))
        .clock(&machine)
        .start();
    gateway.subscriber(&valve(), "valve/set", 1).disconnect();
    let headers = [("mqtt.expiry_s", "7200")];
    let batch = command("valve/set", "young", 0, &headers);
    gateway.kafka().produce("mqtt", &batch).unwrap();
    produce_expiring(&gateway, "old");
    machine.step(TEN_YEARS_MS);
    // Right after a clock step nothing expires, so the gateway has to see it first.
    let up_s = || gateway.status()["up_s"].as_u64().unwrap();
    let seen_s = up_s() + 3;
    wait_until("some seconds", TIME, || up_s() >= seen_s);
    machine.pass(HOUR);
    assert_eq!(queued(&gateway), ["young"]);
}
