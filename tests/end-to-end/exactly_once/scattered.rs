//! A backlog of many topics in which each message has a commit of its own.

use edge_site::Compression;
use test_support::gateway::{Gateway, Setup};
use test_support::raw_kafka::topics::{batch_of, record};
use test_support::transaction::Job;
use test_support::{scratch, wait_until};

use super::{TIMEOUT, forwarding};

const ROUNDS: usize = 150;

#[test]
fn topics_that_are_read_together_arrive_whole_and_in_order_without_aborted_records() {
    let (folder, topics) = (scratch(), ["a", "b", "c", "d", "e", "f"]);
    let gateway = Gateway::start(folder.path());
    let (mut kafka, mut job) = (gateway.kafka(), Job::new(&gateway, "job"));
    for topic in topics {
        kafka.create(topic, 1, &[]);
    }
    let value = |topic: &str, round: usize| format!("{topic}{round}");
    for round in 0..ROUNDS {
        for topic in topics {
            let batch = batch_of(Compression::None, &[record(value(topic, round))]);
            kafka.produce(topic, &batch).unwrap();
        }
        job.send("a/b", &[round]);
        if round % 10 == 9 {
            job.end(round / 10 % 2 == 0);
        }
    }
    gateway.stop();

    let central = Gateway::fresh();
    let gateway = forwarding(Setup::on(folder.path()), &central, "include = ['*']").start();
    let committed = Vec::from_iter((0..ROUNDS).filter(|round| round / 10 % 2 == 0));
    wait_until("all is forwarded", TIMEOUT, || {
        let count = |topic| central.log_now(topic).map_or(0, |log| log.len());
        topics.iter().all(|topic| count(topic) >= ROUNDS) && count("mqtt") >= committed.len()
    });
    for topic in topics {
        let expected = Vec::from_iter((0..ROUNDS).map(|round| value(topic, round)));
        assert_eq!(central.values(topic), expected);
    }
    let expected = Vec::from_iter(committed.iter().map(usize::to_string));
    assert_eq!(central.values("mqtt"), expected);
    gateway.assert_no_panic();
}
