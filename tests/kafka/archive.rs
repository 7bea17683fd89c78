//! Real consumers read from offset 0 through an archive into the log.

use std::process::Command;

use test_support::gateway::Setup;
use test_support::load::{self, Load, Plan};
use test_support::process::{Process, TIMEOUT};
use test_support::proved;
use test_support::raw_kafka::topics::offset_at;
use test_support::s3::S3;

use crate::clients::{JAVA_4, kcat, node};

const VALUE_BYTES: usize = 20_000;
const EARLIEST_LOCAL: i64 = -4;

/// The numbers of the messages that a consumer prints. Their padding is not kept.
fn numbers(consumer: &Command) -> Vec<u32> {
    let mut piped = Command::new("bash");
    piped.args(["-o", "pipefail", "-c", "\"$@\" | cut -c-40", "bash"]);
    piped.arg(consumer.get_program()).args(consumer.get_args());
    piped.envs(
        consumer
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let lines = Process::start(&mut piped).finish();
    lines
        .iter()
        .filter_map(|line| Some(load::identity(line)?.1))
        .collect()
}

fn three_clients_read(log_mib: usize, archived_mib: usize) {
    let server = S3::start();
    let config = format!(
        "[storage]\nbytes_max = '{log_mib}MiB'\nslice_bytes = '1MiB'\ncompression = 'none'\n\
         [[uplink]]\nname = 'lake'\nserve_reads = true\n{}",
        server.keys_at(server.address)
    );
    let gateway = Setup::fresh().config(&config).start();
    let (each, mut count) = (((4 << 20) / VALUE_BYTES) as u32, 0);
    for _ in 0..archived_mib / 4 + 1 {
        gateway.command("uplink flush lake");
        let plan = Plan {
            clients: 1,
            payload_bytes: VALUE_BYTES,
            messages_each: each,
            from: count,
            ..Plan::default()
        };
        Load::start(gateway.mqtt(), plan).finish(TIMEOUT);
        count += each;
    }
    let local_start = gateway.kafka().listed(&offset_at("mqtt", EARLIEST_LOCAL)).0;
    assert!(local_start > i64::from(count / 2), "{local_start}");

    let (address, before) = (gateway.kafka_address().to_string(), gateway.peak_bytes());
    let mut kafkajs = node("kafkajs", "tests/kafka/js/reader.js");
    kafkajs.args([&address, &count.to_string()]);
    let all = format!("--topic mqtt --from-beginning --max-messages {count}");
    let java = JAVA_4.tool("console-consumer", &address, &all);
    for consumer in [
        kcat(&address, "-C -t mqtt -o beginning -e -q"),
        java,
        kafkajs,
    ] {
        let read = numbers(&consumer);
        assert!(
            read.iter().copied().eq(0..count),
            "{consumer:?} read {}",
            read.len()
        );
    }
    let growth = gateway.peak_bytes() - before;
    assert!(growth < 40 << 20, "{growth} bytes");
    proved!("kcat, Java and KafkaJS read {archived_mib} MiB through a log of {log_mib} MiB");
}

#[test]
fn three_clients_read_through_the_archive_into_the_log() {
    three_clients_read(24, 80);
}

#[test]
fn long_three_clients_read_500_mib_through_a_log_of_64_mib() {
    three_clients_read(64, 500);
}
