//! The system calls that one message costs, from a device that waits for each PUBACK.

use std::fs;

use test_support::gateway::Setup;
use test_support::mqtt::Hello;
use test_support::{proved, scratch, tools};

const MESSAGES: usize = 100;

#[test]
fn a_lone_message_takes_one_read_no_registration_and_few_threads_of_sled() {
    tools::output_of("strace", &["-V"]);
    let scratch = scratch();
    let path = scratch.path().join("trace");
    let calls = "trace=recvfrom,epoll_ctl,futex,pwrite64";
    let file = path.to_str().unwrap();
    let strace = ["strace", "-f", "-qq", "-e", calls, "-o", file];
    let data = scratch.path().join("data");
    let gateway = Setup::on(&data).under(&strace).start();
    let mut device = gateway.connect(&Hello::v3("lone"));
    let mut publish = |count, text: &str| {
        (0..count).for_each(|_| drop(device.publish_acked("a", text.as_bytes())));
    };
    publish(30, "warm");
    publish(1, "first");
    publish(MESSAGES - 1, "message");
    publish(1, "last");
    gateway.stop();
    let trace = fs::read_to_string(path).unwrap();
    let lines = trace.lines().skip_while(|line| !line.contains("first\""));
    let lines: Vec<_> = lines.take_while(|line| !line.contains("last\"")).collect();
    let each = |call: &str| {
        let count = lines.iter().filter(|line| line.contains(call)).count();
        count as f64 / MESSAGES as f64
    };
    // Timers are registered, too, and the more often the slower the machine is.
    let socket = lines.iter().find_map(|line| line.split_once("recvfrom("));
    let (socket, _) = socket.unwrap().1.split_once(',').unwrap();
    let registrations = ["ADD", "MOD"].map(|it| each(&format!("EPOLL_CTL_{it}, {socket},")));
    let registrations: f64 = registrations.iter().sum();
    let (reads, futexes) = (each("recvfrom("), each("futex("));
    // On a loaded machine a commit may take so long that the socket is asked once more.
    assert!((0.9..2.5).contains(&reads), "{reads} reads");
    assert!(registrations < 0.5, "{registrations} registrations");
    assert!(futexes < 22.0, "{futexes} futex calls");
    proved!("a lone message: {reads} reads, {registrations} epoll_ctl, {futexes} futex");
}
