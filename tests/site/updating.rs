//! A site gets another version of the program, one gateway at a time, and goes back, under load.
//!
//! `EDGE_BROKER_OTHER_PROGRAM` names the other version, such as the last release. Without it this
//! program plays that part: it reads and writes one level less, and stops at a log of the newest.

use std::net::SocketAddr;
use std::time::Duration;

use test_support::bridged::{Subscriber, publisher};
use test_support::clock::HOUR;
use test_support::commands::command;
use test_support::gateway::{Gateway, Setup};
use test_support::gateways::{
    AGREED, Network, all_may_fail, both_vote, members, publish, sees_lead,
};
use test_support::load::{Insist, Load, Plan};
use test_support::settle::settle;
use test_support::{assert_contains, eventually, needs_uptime, proved};

/// Messages that are acknowledged between two changes.
const BETWEEN: u64 = 300;

/// The leader raises the level within this time after it is due.
const RAISED: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, PartialEq)]
pub enum Version {
    Other,
    This,
}

/// Starts a gateway with one of the versions, in the place of this one's program.
pub fn start(setup: Setup, version: Version) -> Gateway {
    let other = std::env::var("EDGE_BROKER_OTHER_PROGRAM");
    match other.ok().filter(|_| version == Version::Other) {
        Some(other) => {
            let script = format!("shift; exec {other} \"$@\"");
            setup.under(&["sh", "-c", &script, "sh"]).start()
        }
        None if version == Version::Other => setup.one_level_less().start(),
        None => setup.start(),
    }
}

#[test]
fn a_site_is_updated_one_gateway_at_a_time_and_back() {
    needs_uptime!();
    let network = Network::new();
    let referee = network.referee();
    let settings = format!("referee = \"{}\"\n", referee.address);
    let start = |number, version| start(network.setup(number, &settings), version);
    let mut gateways = Vec::from(network.site::<2>(|number| start(number, Version::Other)));
    let doors: Vec<SocketAddr> = gateways.iter().map(Gateway::mqtt).collect();
    let plan = Plan {
        rate: 500,
        ..Plan::default()
    };
    let load = Load::start_at(doors, plan.clone());
    let changes = [
        (1, Version::This),
        (0, Version::Other),
        (1, Version::Other),
        (0, Version::This),
        (1, Version::This),
    ];
    for (at, version) in changes {
        load.wait_for(BETWEEN, AGREED);
        all_may_fail(&gateways[1 - at], 2);
        gateways.remove(at).stop();
        // So each version leads the other one at some time.
        sees_lead(&gateways[0], &format!("gw{}", 2 - at));
        gateways.insert(at, start(at as u8 + 1, version));
    }
    load.wait_for(BETWEEN, AGREED);
    let report = load.stop();
    gateways.iter().for_each(|gateway| all_may_fail(gateway, 2));
    for gateway in &gateways {
        // A follower hears of the last commits a moment later.
        eventually("all are there", AGREED, || {
            let stored = gateway.log_now("mqtt")?;
            (stored.len() >= report.acked.len()).then_some(())
        });
        let mut verdict = report.check(&gateway.log("mqtt"), plan.payload_bytes);
        // Devices went from one gateway to the other: order is promised for those that stay.
        verdict.disordered.clear();
        verdict.insist("after five changes");
    }
    // After an hour with the new program there is no way back, and the old one says so.
    network.machines.run_for(HOUR, &gateways);
    std::thread::sleep(RAISED);
    publish(&gateways[0], "later");
    gateways.remove(1).stop();
    let old = network.setup(2, &settings).one_level_less().start();
    let alarms = old.status()["alarms"].to_string();
    assert_contains(&alarms, "run the newer program again");
    let (acked, gap) = (report.acked.len(), report.longest_gap.as_secs_f64());
    proved!("updated one at a time and back: {acked} acked, 0 lost, longest gap {gap:.1} s");
}

#[test]
fn copies_and_imported_history_are_withheld_once_every_gateway_is_updated() {
    needs_uptime!();
    let network = Network::new();
    let start = |number, version| match version {
        Version::Other => network.setup(number, "").at_level(10).start(),
        Version::This => network.setup(number, "").start(),
    };
    let [first, second] = network.site(|number| start(number, Version::Other));
    let dir = test_support::scratch();
    let file = dir.path().join("history.csv");
    std::fs::write(&file, "time,topic,value\n2026-11-21,hall/celsius,old\n").unwrap();
    let import = ["import", "messages", file.to_str().unwrap()];
    first.kafka().create("fahrenheit", 1, &[]);
    // Returns what the subscribers of both gateways get of a stream job's output.
    let delivered = |gateways: [&Gateway; 2], step: &dyn Fn()| {
        settle(|| gateways.into_iter().map(members).collect());
        let mut subscribers = gateways.map(|it| Subscriber::new(it.mqtt(), &["hall/#"]));
        step();
        let copy = command("hall/celsius", "71", 0, &[("mqtt.client_id", "probe")]);
        gateways[1].kafka().produce("fahrenheit", &copy).unwrap();
        publisher(gateways[1].mqtt()).publish_acked("hall/end", b"1");
        subscribers.each_mut().map(|it| it.until("hall/end 1"))
    };
    both_vote(&first);
    second.stop();
    let second = start(2, Version::This);
    let refused = || assert_contains(&second.refusal(&import), "before 0.9");
    assert_eq!(
        delivered([&first, &second], &refused),
        [["hall/celsius 71"]; 2]
    );

    both_vote(&second);
    first.stop();
    let first = start(1, Version::This);
    both_vote(&first);
    let gateways = [first, second];
    eventually("the level rises", AGREED, || {
        network.machines.run_for(HOUR, &gateways);
        let dry_run = [&import[..], &["--dry-run"]].concat();
        gateways
            .iter()
            .all(|it| it.run(&dry_run).status.success())
            .then_some(())
    });
    let imported = || drop(gateways[1].ask(&import));
    assert_eq!(delivered(gateways.each_ref(), &imported), [[""; 0]; 2]);
}

#[test]
fn an_import_in_the_hour_after_an_update_says_how_long_to_wait_and_keeps_the_way_back() {
    let network = Network::new();
    let old = |number| network.setup(number, "").at_level(10).start();
    let [first, second] = network.site(old);
    let dir = test_support::scratch();
    let file = dir.path().join("history.csv");
    std::fs::write(&file, "time,topic,value\n2026-11-21,hall/celsius,old\n").unwrap();
    let import = ["import", "messages", file.to_str().unwrap()];
    both_vote(&first);
    second.stop();
    let second = network.start(2, "");
    both_vote(&second);
    first.stop();
    let first = network.start(1, "");
    both_vote(&first);
    for gateway in [&first, &second] {
        eventually("it names the wait", AGREED, || {
            gateway
                .refusal(&import)
                .find(" minutes, and run this again")
        });
    }
    second.stop();
    let second = old(2);
    both_vote(&second);
    publish(&second, "back");
    test_support::gateways::has(&first, &["back"]);
}
