//! Each record is in the archive once, whatever happens between its plan and its mark.

use std::thread::sleep;
use std::time::Duration;

use fastrand::Rng;
use rustix::process::Signal;
use test_support::gateway::{Gateway, Setup, ask_on};
use test_support::gateways::{Network, all_may_fail, leads};
use test_support::load::{Load, Plan};
use test_support::relay::{Link, Relay};
use test_support::{assert_contains, eventually, proved, reserved_address, seed};

use crate::lake::{BOTH, Lake, files, flush};
use crate::{TIME, outcome, publish, readings, uplink};

/// Objects are written all the time, so that a kill often meets one.
const SMALL: &str = "interval_s = 1\nobject_bytes_max = '64KiB'";

fn load() -> Plan {
    Plan {
        payload_bytes: 1000,
        rate: 400,
        topics: 3,
        ..Plan::default()
    }
}

fn bad_link(lake: &Lake, seed: u64) -> Relay {
    let link = Link::Bad(Rng::with_seed(seed));
    Relay::start(reserved_address(), lake.server.address, link)
}

#[test]
fn fifty_kills_and_lost_answers_leave_each_record_there_once() {
    let (lake, seed) = (Lake::start(), seed());
    let (relay, mut rng) = (bad_link(&lake, seed), Rng::with_seed(seed));
    let config = lake.config_with(&lake.server.keys_at(relay.address), SMALL);
    let setup = Setup::fresh()
        .config("[topics]\npartitions = 3")
        .config(&config);
    let mut gateway = setup.start();
    let load = Load::start(gateway.mqtt(), load());
    for _ in 0..50 {
        load.wait_for(rng.u64(50..200), TIME);
        gateway.kill9();
        gateway = setup.start();
        load.moved_to(gateway.mqtt());
    }
    load.wind_down(TIME);
    let records = lake.assert_once(&gateway, "mqtt");
    let in_folder = files(&lake.folder);
    let is_temporary = |file: &&std::path::PathBuf| file.extension().is_some_and(|it| it == "tmp");
    assert_eq!(in_folder.iter().find(is_temporary), None);
    proved!("{records} records are once in a bucket and in a folder after 50 kills");
}

#[test]
fn ten_takeovers_and_a_paused_leader_leave_each_record_there_once() {
    let (lake, network) = (Lake::start(), Network::new());
    let config = lake.config(SMALL);
    let mut site: Vec<Gateway> = network.site::<3>(|it| network.start(it, &config)).into();
    let load = Load::start_at(site.iter().map(Gateway::mqtt).collect(), load());
    for round in 0..11 {
        load.wait_for(200, TIME);
        let at = eventually("a leader", TIME, || site.iter().position(leads));
        all_may_fail(&site[at], 3);
        let leader = site.remove(at);
        let paused = (round == 5).then_some(leader);
        paused.iter().for_each(|it| it.signal(Signal::STOP));
        eventually("another leader", TIME, || site.iter().position(leads));
        if let Some(paused) = &paused {
            sleep(Duration::from_secs(3));
            paused.signal(Signal::CONT);
        }
        site.insert(
            at,
            paused.unwrap_or_else(|| network.start(at as u8 + 1, &config)),
        );
    }
    load.wind_down(TIME);
    all_may_fail(&site[0], 3);
    let follower = site.iter().find(|it| !leads(it)).unwrap();
    let records = lake.assert_once(follower, "mqtt");
    proved!("{records} records are archived once after 10 takeovers and a paused leader");
}

#[test]
fn a_key_that_may_only_write_archives_each_record_once() {
    let lake = Lake::start();
    let relay = bad_link(&lake, seed());
    let config = lake.config_with(&lake.server.writer_keys_at(relay.address), SMALL);
    let setup = Setup::fresh().config(&config);
    for round in 0..5 {
        let gateway = setup.start();
        publish(&gateway, "a/b", readings(round * 1000..(round + 1) * 1000));
        gateway.kill9();
    }
    let gateway = setup.start();
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 5000);
    assert_eq!(uplink(&gateway, "lake")["forward"]["perhaps_twice"], 0);
    let direct = lake.config_with(&lake.server.writer_keys_at(lake.server.address), "");
    let (code, said) = outcome(
        &Setup::fresh().config(&direct).start(),
        "central check lake",
    );
    assert_contains(&said, "s3:ListBucket");
    assert_eq!(code, 0, "{said}");
}

#[test]
fn a_restored_gateway_adopts_what_the_old_one_has_archived() {
    let lake = Lake::start();
    let path = |name: &str| lake.scratch.path().join(name).display().to_string();
    let (file, backup, new) = (path("edge.toml"), path("backup.ebk"), path("new"));
    let config = format!("[site]\nname = 'north'\n{}", lake.config(""));
    std::fs::write(&file, &config).unwrap();
    let old = Setup::fresh().config(&config).start();
    publish(&old, "a/b", readings(0..100));
    flush(&old);
    publish(&old, "a/b", readings(100..200));
    old.ask(&["backup", &backup]);
    flush(&old);
    old.kill9();

    let said = ask_on(new.as_ref(), &["restore", &backup, "--config", &file]);
    assert_contains(&said, "verify --adopt");
    for name in BOTH {
        let adopt = [
            "verify", "--adopt", "--uplink", name, "--config", &file, "--json",
        ];
        let verified: serde_json::Value = ask_on(new.as_ref(), &adopt).parse().unwrap();
        assert_eq!(verified["adopted"], 100, "{verified}");
    }
    let gateway = Setup::on(new.as_ref()).config(&config).start();
    publish(&gateway, "a/b", readings(200..300));
    assert_eq!(lake.assert_once(&gateway, "mqtt"), 300);
}
