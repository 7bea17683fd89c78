//! The CPU time for reading a lone log, in which each message has a commit of its own.

mod jetstream;
mod plant;
pub mod topics;

use std::io;
use std::time::Duration;

use serde_json::json;
use test_support::gateway::Gateway;
use test_support::history::Asker;
use test_support::mqtt::{self, Client, Hello};
use test_support::page::Tab;
use test_support::process::Process;

use self::jetstream::JetStream;
use self::plant::{HOUR_MESSAGES, Plant, RETAINED, SENSORS};
use crate::peers::mosquitto;
use crate::table::Table;
use crate::{Options, threads};

/// A cheap job is repeated, and its mean counts.
const ROUNDS: u32 = 10;

/// `history`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("history");
    let messages = if options.full { 6_048_000 } else { 604_800 };
    let (small, large) = (
        Plant::write(options, messages / 10, 1)?,
        Plant::write(options, messages, 1)?,
    );
    small.index(&mut Table::new("history"));
    large.index(&mut table);
    queues(&mut table, &large.start());
    retained_by_name(&mut table, options, &large.start())?;
    charts(&mut table, &large, &Plant::write(options, messages, 100)?);
    let (few, many) = (
        ask(&mut Table::new("history"), &small),
        ask(&mut table, &large),
    );
    for (at, what) in ["last values", "last hour"].iter().enumerate() {
        compare(
            &mut table,
            &format!("{what} / in a tenth of the log"),
            many[at],
            few[at],
        );
    }
    if !options.alone {
        let theirs = JetStream::with(options, messages)?.costs();
        compare(&mut table, "last values / NATS", many[0], theirs[0]);
        compare(&mut table, "last hour / NATS", many[1], theirs[1]);
        table.note(crate::peers::nats::version(options));
    }
    table.note(format!(
        "{messages} messages of {SENSORS} sensors, ten a second; the server's CPU time"
    ));
    Ok(table)
}

/// The CPU time that a server takes for a job.
fn cost(server: &Process, job: impl FnOnce()) -> Duration {
    let before = threads::cpu(server);
    job();
    threads::cpu(server).saturating_sub(before)
}

/// The cost of a job at first, and its mean cost afterwards.
fn cold_and_warm(server: &Process, mut job: impl FnMut()) -> (Duration, Duration) {
    let cold = cost(server, &mut job);
    let warm = cost(server, || (0..ROUNDS).for_each(|_| job()));
    (cold, warm / ROUNDS)
}

fn compare(table: &mut Table, what: &str, one: Duration, other: Duration) {
    let more = format!("{one:.1?} / {other:.1?}");
    table.row(what, one.div_duration_f64(other), "x", more);
}

fn dashboard(gateway: &Gateway) -> Tab {
    Tab::at(gateway.http()).with_link(gateway.json("dashboard")["link"].as_str().unwrap())
}

/// The cost of a search for a text that no message has.
fn whole_scan(gateway: &Gateway) -> Duration {
    let (tab, mut request) = (dashboard(gateway), json!({ "text": "absent" }));
    cost(gateway, || {
        loop {
            let mut answer = tab.ok("messages/search", &request);
            if answer["complete"] == true {
                return;
            }
            request["before"] = answer["before"].take();
        }
    })
}

fn queues(table: &mut Table, gateway: &Gateway) {
    let [short, long] = plant::QUEUES.map(|(topic, count)| {
        let fetch = || {
            let mut client = gateway.connect(&Hello::v3(topic).persistent());
            (0..count).for_each(|_| assert_eq!(client.receive().0, topic));
            client.leave();
        };
        cost(gateway, fetch) / count as u32
    });
    compare(table, "a message of a long / short queue", long, short);
}

fn retained_by_name(table: &mut Table, options: &Options, gateway: &Gateway) -> io::Result<()> {
    let mut names = Vec::from_iter((0..RETAINED).map(plant::retained_topic));
    names.sort();
    let subscribe = |address| {
        let mut client = Client::connect(address, &Hello::v3("panel"));
        for (id, name) in (1..).zip(&names) {
            client.send(&mqtt::subscribe(4, id, &[(name, 0)]));
        }
        names.iter().for_each(|_| assert!(client.receive().2));
        client.leave();
    };
    let (cold, warm) = cold_and_warm(gateway, || subscribe(gateway.mqtt()));
    compare(table, "retained by name, cold / warm", cold, warm);
    if !options.alone {
        let peer = mosquitto::start(options)?;
        let mut device = Client::connect(peer.address, &Hello::v3("device"));
        for name in &names {
            device.retain_acked(name, plant::payload(0).as_bytes());
        }
        let (_, theirs) = cold_and_warm(&peer.server, || subscribe(peer.address));
        compare(table, "retained by name / Mosquitto", warm, theirs);
        table.note(mosquitto::version());
    }
    Ok(())
}

fn charts(table: &mut Table, lone: &Plant, batched: &Plant) {
    let chart = |plant: &Plant, topic: &str, until_ms: Option<i64>| {
        let gateway = plant.start();
        let tab = dashboard(&gateway);
        let request = json!({ "mqtt": topic, "pointer": "/temp", "until_ms": until_ms });
        cost(&gateway, || assert!(!tab.series(request).is_empty()))
    };
    batched.index(&mut Table::new("history"));
    let (scan, sensor) = (whole_scan(&lone.start()), plant::sensor_topic(7));
    let oldest = chart(lone, &sensor, Some(lone.time_ms(lone.messages / 100)));
    compare(table, "chart of the oldest 1 % / scan", oldest, scan);
    let rare = chart(lone, plant::HOURLY, None);
    compare(table, "chart of an hourly topic / scan", rare, scan);
    let [lone, batched] = [lone, batched].map(|plant| chart(plant, &sensor, None));
    compare(table, "chart of a lone / batched log", lone, batched);
}

/// Returns the warm costs of the last values and of one topic's last hour, by MQTT.
fn ask(table: &mut Table, plant: &Plant) -> [Duration; 2] {
    let (sensor, hour_ms) = (
        plant::sensor_topic(7),
        plant.time_ms(plant.messages - HOUR_MESSAGES),
    );
    let questions = [
        ("last values", "$last/plant/+/climate".to_owned(), SENSORS),
        (
            "last hour",
            format!("$history/{hour_ms}/{sensor}"),
            HOUR_MESSAGES / SENSORS,
        ),
    ];
    let costs = questions.map(|(what, filter, count)| {
        let gateway = plant.start();
        let mut client = gateway.connect(&Hello::v3("panel"));
        let (cold, warm) = cold_and_warm(&gateway, || {
            client.subscribe(&[(&filter, 0)]);
            (0..count).for_each(|_| _ = client.receive());
        });
        compare(table, &format!("{what}, cold / warm"), cold, warm);
        warm
    });
    let gateway = plant.start();
    let password = gateway.add_user(
        "app",
        "--subscribe # --subscribe $history/# --subscribe $last/#",
    );
    let app = Asker::new(gateway.listener("http", 0), "app", &password);
    for (what, target) in [
        ("last values", "/last/plant/+/climate".to_owned()),
        ("last hour", format!("/history/{sensor}?since={hour_ms}")),
        (
            "means of all time",
            format!("/history/{sensor}?since=8d&field=temp&every=5m"),
        ),
    ] {
        let (_, warm) = cold_and_warm(&gateway, || assert!(!app.rows(&target).is_empty()));
        let ms = warm.as_secs_f64() * 1e3;
        table.figure(format!("{what} by HTTP"), ms, "ms");
    }
    costs
}
