//! Java consumers with `group.protocol=consumer`, whose partitions the gateway assigns (KIP-848).
//!
//! librdkafka makes its tour with that protocol, too: see `tours`.

use rustix::process::Signal;
use serde_json::Value;

use crate::broker::{create_topic, lasting_address};
use crate::clients::sorted;
use crate::clients::{JAVA_4, produce};
use test_support::gateway::Setup;
use test_support::process::{Process, run};
use test_support::{assert_contains, proved, scratch};

/// Waits until a member has so many partitions.
fn has_partitions(member: &mut Process, count: usize) {
    let counted = |lines: &[String], event: &str| -> usize {
        let events = lines.iter().filter(|line| line.contains(event));
        events.map(|line| line.matches("numbers").count()).sum()
    };
    member.until(&format!("{count} partitions"), |lines| {
        let gone = counted(lines, "partitions_revoked");
        (counted(lines, "partitions_assigned") == gone + count).then_some(())
    });
}

/// Writes one number to each of the four partitions.
fn write_round(address: &str, round: u64) {
    for partition in 0..4 {
        let number = (4 * round + partition).to_string();
        produce(address, &format!("-t numbers -p {partition}"), &number);
    }
}

/// Waits until a member has read so many numbers, and gives them.
fn has_read(member: &mut Process, count: usize) -> Vec<u64> {
    member.until(&format!("{count} records"), |lines| {
        let records = lines.iter().filter(|line| line.contains("record_data"));
        let records = records.map(|line| serde_json::from_str::<Value>(line).unwrap());
        let numbers = records.map(|one| one["value"].as_str().unwrap().parse().unwrap());
        Some(Vec::from_iter(numbers)).filter(|all| all.len() >= count)
    })
}

#[test]
fn two_members_share_a_topic_over_a_kill_and_one_takes_over() {
    let (dir, address) = (scratch(), lasting_address());
    let setup = Setup::on(dir.path()).args(&["--kafka", &address]);
    let gateway = setup.start();
    create_topic(&gateway, "numbers", 4);
    let args = "--topic numbers --group-id readers --group-protocol consumer --verbose";
    let member = || Process::start(&mut JAVA_4.tool("verifiable-consumer", &address, args));
    let mut first = member();
    write_round(&address, 0);
    has_read(&mut first, 4);
    let mut second = member();
    has_partitions(&mut second, 2);
    gateway.kill9();
    let _gateway = setup.start();
    write_round(&address, 1);
    has_read(&mut first, 6);
    let of_second = has_read(&mut second, 2);

    let args = "--describe --group readers --state";
    let state = run(&mut JAVA_4.tool("consumer-groups", &address, args)).join(" ");
    let state = Vec::from_iter(state.split_whitespace()).join(" ");
    assert_contains(&state, "uniform Stable 2");
    second.stop(Signal::TERM);
    has_partitions(&mut first, 4);
    write_round(&address, 2);
    let read = sorted(has_read(&mut first, 10).into_iter().chain(of_second));
    assert_eq!(read, Vec::from_iter(0..12));
    proved!("group.protocol=consumer: two Java members, a kill, a takeover; each record once");
}
