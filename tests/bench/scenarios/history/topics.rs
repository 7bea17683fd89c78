//! A search and a drain of a lone log with 100 topics, beside one with a single topic.

use std::io;
use std::time::Duration;

use edge_site::Compression;
use test_support::eventually;
use test_support::raw_kafka::topics::{batch_of, record};

use super::plant::payload;
use super::{compare, whole_scan};
use crate::peers::{self, gateway};
use crate::scenarios::drain;
use crate::table::Table;
use crate::{Options, threads};

const MESSAGES: i64 = 200_000;
const DRAIN_MAX: Duration = Duration::from_secs(600);

/// `topics`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("topics");
    let (one, many) = (costs(options, 1)?, costs(options, 100)?);
    compare(&mut table, "search of 100 topics / one", many[0], one[0]);
    compare(&mut table, "drain of 100 topics / one", many[1], one[1]);
    table.note(format!(
        "{MESSAGES} messages; the CPU time of the gateway, whose central is another gateway"
    ));
    Ok(table)
}

fn costs(options: &Options, topics: i64) -> io::Result<[Duration; 2]> {
    let folder = peers::folder(options, "topics")?;
    let config = drain::config(1, "site") + "include = [\"line*\"]\n";
    let setup = gateway::starter(options, &folder).config(&config);
    let gateway = setup.start();
    let mut kafka = gateway.kafka();
    for number in 0..topics {
        kafka.create(&format!("line{number}"), 1, &[]);
    }
    for number in 0..MESSAGES {
        let topic = format!("line{}", number % topics);
        let record = record(payload(number));
        let batch = batch_of(Compression::None, &[record]);
        kafka.produce(&topic, &batch).unwrap();
    }
    let search = whole_scan(&gateway);
    gateway.stop();

    let central_folder = peers::folder(options, "central")?;
    let central = gateway::starter(options, &central_folder).start();
    let gateway = setup.central(&central.kafka_address().to_string()).start();
    eventually("the backlog is drained", DRAIN_MAX, || {
        std::thread::sleep(Duration::from_millis(500));
        let forwarded = gateway.status()["forward"]["forwarded"].as_i64();
        (forwarded >= Some(MESSAGES)).then_some(())
    });
    Ok([search, threads::cpu(&gateway)])
}
