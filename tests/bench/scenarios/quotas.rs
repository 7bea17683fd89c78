//! Quotas: the rate that a user gets, and the wait of another user while that one floods.

use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::mqtt::{Client, Hello};

use super::fresh;
use crate::Options;
use crate::load::{self, Load};
use crate::peers::gateway::{Setup, data};
use crate::table::Table;

/// The quota of the user that floods, in messages a second.
const RATE: u64 = 1000;
/// The quota of the user that connects anew for each message.
const RECONNECT_RATE: u64 = 5;
const WINDOW: usize = 64;

/// `quotas`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("quotas");
    let (gateway, folder) = fresh(options, "quotas", &Setup::default())?;
    let add_user = |name: &str, rate: u64| {
        let mut add = Command::new(&options.program);
        add.args([
            "user",
            "add",
            name,
            "--json",
            "--messages-per-s",
            &rate.to_string(),
        ]);
        let added = add.arg("--data").arg(data(folder.path())).output()?;
        let added: Value = serde_json::from_slice(&added.stdout)?;
        io::Result::Ok(Hello::v3(name).login(name, added["password"].as_str().unwrap()))
    };
    let (flooder, script) = (
        add_user("flooder", RATE)?,
        add_user("script", RECONNECT_RATE)?,
    );
    let other = Load::waiting(gateway.address, 10, Some(100.0), options.seconds);
    // The first run creates the topics, which would make the wait alone look long.
    load::run(other)?;
    let alone = load::run(other)?;

    let (acked, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let (beside, rate) = thread::scope(|scope| {
        for number in 0..10 {
            let mut hello = flooder.clone();
            hello.id = format!("flooder-{number}");
            let (acked, is_over) = (&acked, &is_over);
            scope.spawn(move || flood(gateway.address, &hello, acked, is_over));
        }
        // The quota of one second may come at once.
        thread::sleep(Duration::from_secs(1));
        let (before, begun) = (acked.load(Relaxed), Instant::now());
        let beside = load::run(other);
        let rate = (acked.load(Relaxed) - before) as f64 / begun.elapsed().as_secs_f64();
        is_over.store(true, Relaxed);
        (beside, rate)
    });
    let beside = beside?;
    within_a_tenth(&mut table, "ten connections that flood", rate / RATE as f64);

    let begun = Instant::now();
    for _ in 0..100 {
        let mut client = Client::connect(gateway.address, &script);
        client.publish_acked("flood", &[b'x'; 256]);
        client.disconnect();
    }
    let rate = 100.0 / begun.elapsed().as_secs_f64();
    within_a_tenth(&mut table, "100 reconnects", rate / RECONNECT_RATE as f64);

    let p99 = [&alone, &beside].map(|it| it.latency.quantile_us(0.99) as f64 / 1e3);
    table.row("another user alone: p99", p99[0], "ms", alone.latencies());
    table.row("beside the flood: p99", p99[1], "ms", beside.latencies());
    table.figure("p99 beside the flood / alone", p99[1] / p99[0], "x");
    Ok(table)
}

fn within_a_tenth(table: &mut Table, what: &str, ratio: f64) {
    table.figure(format!("{what}: rate / quota"), ratio, "x");
}

/// Keeps a full window in flight.
fn flood(address: SocketAddr, hello: &Hello, acked: &AtomicU64, is_over: &AtomicBool) {
    let mut client = Client::connect(address, hello);
    for sent in 1.. {
        client.publish("flood", &[b'x'; 256], 1, false);
        if sent >= WINDOW {
            client.puback();
            acked.fetch_add(1, Relaxed);
        }
        if is_over.load(Relaxed) {
            return;
        }
    }
}
