//! Ten thousand connections that never say CONNECT: others are served meanwhile, and the memory
//! comes back.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use rustix::process::{Resource, getrlimit};

use test_support::gateway::Setup;
use test_support::mqtt::Hello;
use test_support::{TIME_LIMIT_MIN, eventually, proved, raise_file_limit, scratch_in_memory};

#[test]
fn ten_thousand_half_open_connections_leave_others_alone() {
    raise_file_limit();
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let count = files.saturating_sub(500).min(10_000);
    // The syncs of a busy disk can take longer than the acknowledgements may.
    let dir = scratch_in_memory();
    // The half-open connections stay for longer than a client waits here.
    let setup = Setup::on(dir.path()).config("[mqtt]\nconnect_timeout_s = 300\n");
    let mut gateway = setup.start();
    let mut device = gateway.connect(&Hello::v3("device"));
    device.publish_acked("before", b"x");
    let before = gateway.memory_bytes();
    let mut waits = Vec::new();
    let mut open = Vec::new();
    for n in 0..count {
        let mut stream = TcpStream::connect(gateway.mqtt()).expect("the door stays open");
        if n % 2 == 0 {
            use std::io::Write;
            let _ = stream.write_all(&Hello::v3("half").packet()[..9]);
        }
        open.push(stream);
        if n % 200 == 0 {
            let begun = Instant::now();
            device.publish_acked("meanwhile", b"x");
            waits.push(begun.elapsed());
        }
    }
    let mut newcomer = gateway.connect(&Hello::v3("newcomer"));
    newcomer.publish_acked("newcomer", b"x");
    let waited: Duration = waits.iter().sum();
    assert!(waited < TIME_LIMIT_MIN, "the acks took {waits:?}");
    let slowest = waits.iter().max().unwrap();
    let during = gateway.memory_bytes();
    drop(open);
    let after = eventually("the memory comes back", Duration::from_secs(15), || {
        let now = gateway.memory_bytes();
        (now < before + 16 * 1024 * 1024).then_some(now)
    });
    assert!(gateway.is_running() && device.is_alive());
    let mb = |bytes: u64| bytes / 1024 / 1024;
    let (before, during, after, slowest) = (mb(before), mb(during), mb(after), slowest.as_millis());
    proved!(
        "{count} half-open connections: slowest ack of another client {slowest} ms, memory \
         {before} → {during} → {after} MB"
    );
}
