//! The steps of `docs/replication.md` as they are printed, from two `init --tls` to a failover.
//!
//! Each machine is a network namespace with a folder of its own. The test stands in for systemd and
//! ssh, and for keepalived, whose check it runs from the shipped file before it moves the address.

use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use tempfile::TempDir;
use test_support::gateway::program;
use test_support::kafka::Kafka;
use test_support::lan::{CLIENTS, Lan, SWITCH};
use test_support::process::{Process, TIMEOUT};
use test_support::{assert_contains, assert_contains_all, proved, scratch, tools, wait_until};

const PAGE: &str = include_str!("../../docs/replication.md");
const KEEPALIVED: &str = include_str!("../../configs/keepalived.conf");
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 10);
const DATA: &str = "/var/lib/edge-broker";

/// The commands of the numbered steps.
fn commands() -> Vec<String> {
    let steps = PAGE.split("\n## ").nth(1).unwrap();
    let steps = steps.replace("\\\n", "").replace("|\n", "|");
    let blocks = steps.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    blocks.flat_map(str::lines).map(str::to_owned).collect()
}

/// The rest of the line that has these words.
fn after<'t>(text: &'t str, words: &str) -> &'t str {
    text.split_once(words)
        .expect(text)
        .1
        .lines()
        .next()
        .unwrap()
}

struct Machines {
    lan: Lan,
    folder: TempDir,
}

impl Machines {
    fn new() -> Machines {
        let (lan, folder) = (Lan::new(2), scratch());
        let link = folder.path().join("edge-broker");
        std::os::unix::fs::symlink(program().get_program(), link).unwrap();
        lan.enter_switch();
        Machines { lan, folder }
    }

    fn path(&self, name: impl std::fmt::Display) -> PathBuf {
        self.folder.path().join(name.to_string())
    }

    fn start_kafka(&self) -> Kafka {
        let listener = format!("GUARDED://{}:9092,", Lan::address(SWITCH));
        let plain = "listener.security.protocol.map=\
                     CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,RELAY:PLAINTEXT,GUARDED:PLAINTEXT\n";
        let jars = tools::installed("kafka-4.4.0");
        let mut kafka = Kafka::new(&self.path("kafka"), &jars, &listener, plain, &[]);
        kafka.resume();
        kafka
    }

    fn spawn(&self, machine: u8, line: &str) -> Process {
        let line = match line.strip_prefix("ssh 192.168.10.1 ") {
            Some(remote) => remote.replacen(DATA, self.path(1).to_str().unwrap(), 1),
            None => line.to_owned(),
        };
        let line = (line.replace("sudo ", "").replace("192.168.10.", "10.77.0."))
            .replace("kafka.example.com", &Lan::address(SWITCH).to_string())
            .replace(DATA, self.path(machine).to_str().unwrap());
        let (mut shell, home) = (self.lan.command(machine, "bash"), self.folder.path());
        shell
            .args(["-o", "pipefail", "-c", &line])
            .current_dir(home);
        let path = std::env::var("PATH").unwrap();
        shell.env("PATH", format!("{}:{path}", home.display()));
        shell.env("EDGE_BROKER_CONFIG", self.path(format!("{machine}.toml")));
        Process::merged(shell.env("STATE_DIRECTORY", self.path(machine)))
    }

    fn run(&self, machine: u8, line: &str) -> String {
        self.spawn(machine, line).finish().join("\n")
    }

    /// Repeats a command until it succeeds.
    fn retry(&self, machine: u8, line: &str) {
        wait_until(line, TIMEOUT, || {
            !self
                .run(machine, &format!("{line} || echo FAILED"))
                .contains("FAILED")
        });
    }

    fn serve(&self, machine: u8) -> Process {
        let mut gateway = self.spawn(machine, "exec edge-broker serve");
        gateway.until("its start", |said| said.concat().find("ready in"));
        gateway
    }

    fn give_address_to(&self, machine: u8) {
        self.retry(
            machine,
            after(KEEPALIVED, "script \"").trim_end_matches('"'),
        );
        self.lan.take_address(machine, ADDRESS);
    }
}

#[test]
fn a_device_keeps_its_password_and_authority_from_init_to_a_failover() {
    let [
        init,
        _restart,
        invite,
        join,
        status,
        copy,
        certify,
        _,
        _,
        _,
        _,
        publish,
    ] = &commands()[..]
    else {
        panic!("the page has other steps: {:#?}", commands());
    };
    let machines = Machines::new();
    let kafka = machines.start_kafka();
    let [summary, _] = [1, 2].map(|it| machines.run(it, init));
    let [first, _second] = [1, 2].map(|it| machines.serve(it));
    let authority = |machine| fs::read(machines.path(machine).join("tls/ca.crt")).unwrap();
    fs::write(machines.path("ca.crt"), authority(1)).unwrap();
    let publish = publish.replace("PASSWORD", after(&summary, "user sensor, password "));
    let (client, _) = publish.split_once(" -m ").unwrap();
    let subscribe = client.replace("_pub", "_sub") + " -c -i historian";
    let at_first = |line: &str| line.replace("192.168.10.10", "192.168.10.1");
    machines.run(CLIENTS, &at_first(&format!("{subscribe} -E")));
    machines.run(CLIENTS, &at_first(&format!("{client} -m 0")));

    let (invited, own_authority) = (machines.run(1, invite), authority(2));
    let joined = machines.run(2, &join.replace("TOKEN", after(&invited, "site join ")));
    assert_contains_all(
        &joined,
        &["ca.crt and ca.key", "certificate --name ADDRESS"],
    );
    assert_contains(&joined, "will stop working: user admin, user sensor\n");
    assert_eq!(authority(2), own_authority);
    machines.run(2, copy);
    for machine in [1, 2] {
        machines.run(machine, certify);
    }
    let both_may_fail = format!("{status} | grep 'may fail = .* or '");
    machines.retry(2, &both_may_fail);

    let send = |numbers: std::ops::Range<u32>| {
        // A gateway needs a moment to load its new certificate. No message is sent twice for that.
        machines.retry(CLIENTS, &format!("{} -E", client.replace("_pub", "_sub")));
        numbers.for_each(|it| drop(machines.run(CLIENTS, &format!("{client} -m {it}"))));
    };
    machines.give_address_to(1);
    send(1..10);
    drop(first);
    machines.lan.drop_address(1, ADDRESS);
    machines.give_address_to(2);
    send(10..20);
    let at_kafka = || Vec::from_iter(kafka.read("mqtt").into_iter().map(|it| it.payload));
    wait_until("the survivor forwards", TIMEOUT, || {
        kafka.topics().contains(&"mqtt".into()) && at_kafka().contains(&"19".into())
    });
    let stranger = "! mosquitto_pub -h 192.168.10.10 -p 8883 --cafile ca.crt -t a -m 1";
    assert_contains(&machines.run(CLIENTS, stranger), "Connection Refused");

    // On a slow machine, the first gateway may have acknowledged some from its spool.
    let _first = machines.serve(1);
    machines.retry(2, &both_may_fail);
    send(20..21);
    let numbers = |lines: Vec<String>| {
        let mut numbers = Vec::from_iter(lines.iter().map(|it| it.parse::<u32>().expect(it)));
        numbers.sort_unstable();
        numbers
    };
    let received = machines
        .spawn(CLIENTS, &format!("{subscribe} -C 21"))
        .finish();
    assert_eq!(numbers(received), Vec::from_iter(0..21));
    wait_until("all at Kafka", TIMEOUT, || at_kafka().len() >= 21);
    assert_eq!(numbers(at_kafka()), Vec::from_iter(0..21));
    proved!("12 commands lead from init --tls to a failover: each message arrives once");
}
