//! Gateways that are weeks old: only the time that the site has run makes anything older.

use std::path::Path;
use std::time::Duration;

use test_support::clock::{Clocks, DAY};
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{Network, all_may_fail, count, found, leads, publish, sees_lead};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::batch;
use test_support::{load, scratch, wait_until};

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
    let mut camera = gateway.connect(&Hello::v5("camera"));
    for number in 0..BACKLOG {
        let picture = load::value(0, number as u32, 100_000);
        camera.publish_acked("plant/camera", picture.as_bytes());
    }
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
    // The leap of the clocks has ended the link between the two.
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
