//! Which gateway of a pair has the shared address, under real keepalived with the shipped file.
//!
//! At first gw1 has the address, and gw2 leads. The standby thus has the higher IP address, with
//! which it wins a tie in VRRP.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;
use test_support::gateways::{AGREED, all_may_fail, raises};
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, Hello};
use test_support::process::Process;
use test_support::{proved, scratch, tools, wait_until};

use crate::plant::Plant;
use crate::releases::RELEASED;

pub const SHIPPED_FILE: &str = include_str!("../../configs/keepalived.conf");
const RELEASED_FILE: &str = include_str!("keepalived/released.conf");

pub const SHARED: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 10);
const HOLDER: u8 = 1;
const STANDBY: u8 = 2;

/// The longest time for a move of the address, and for a PUBACK.
const LIMIT: Duration = Duration::from_secs(15);

const FAN: &str = r#"
[[rule]]
name = "fan"
from = "mqtt"
where = "topic = 'oven/temp'"
publish = "'cmnd/fan/POWER'"
payload = "'ON'"
expiry_s = 60
"#;

/// Starts keepalived at a gateway with the text of a `keepalived.conf`. Its files go to `folder`.
pub fn keepalived_at(lan: &Lan, place: u8, file: &str, folder: &Path) -> Process {
    let path = |kind: &str| folder.join(format!("gw{place}.{kind}"));
    let text = file.replace("192.168.10.", "10.77.0.");
    fs::write(path("conf"), text).unwrap();
    let mut command = lan.command(place, "keepalived");
    command.args(["--dont-fork", "--log-console", "--no-syslog", "--vrrp"]);
    command.arg("--use-file").arg(path("conf"));
    command.arg("--pid").arg(path("pid"));
    command.arg("--vrrp_pid").arg(path("vrrp"));
    command.env("no_proxy", "*");
    Process::merged(&mut command)
}

struct Pair {
    keepalived: BTreeMap<u8, Process>,
    /// The `keepalived.conf` of each gateway, from the next start of its keepalived on.
    files: BTreeMap<u8, &'static str>,
    plant: Plant,
    folder: TempDir,
}

impl Pair {
    fn new() -> Pair {
        Pair::of(None, SHIPPED_FILE)
    }

    /// A pair of this program, whose standby has this file.
    fn of(program: Option<PathBuf>, standby_file: &'static str) -> Pair {
        let mut pair = Pair {
            keepalived: BTreeMap::new(),
            files: [(HOLDER, SHIPPED_FILE), (STANDBY, standby_file)].into(),
            plant: Plant::of_program(program, Lan::new(2), 2, FAN),
            folder: scratch(),
        };
        // Like many controllers, the clients keep a hardware address for minutes.
        let cache = "ntable change name arp_cache dev eth0 base_reachable 1200000";
        tools::stdout_of(pair.plant.lan.command(CLIENTS, "ip").args(cache.split(' ')));
        pair.let_standby_lead();
        pair.start_keepalived(HOLDER);
        wait_until("the address", AGREED, || pair.has_address(HOLDER));
        pair.start_keepalived(STANDBY);
        pair.wait_until_whole();
        pair
    }

    fn start_keepalived(&mut self, place: u8) {
        let (lan, file) = (&self.plant.lan, self.files[&place]);
        let process = keepalived_at(lan, place, file, self.folder.path());
        self.keepalived.insert(place, process);
    }

    fn stop_keepalived(&mut self, place: u8) {
        self.keepalived.remove(&place).unwrap().stop(Signal::TERM);
    }

    fn wait_until_whole(&self) {
        let gateways = self.plant.running();
        gateways.for_each(|(_, gateway)| all_may_fail(gateway, 2));
    }

    fn has_address(&self, place: u8) -> bool {
        let mut ip = self.plant.lan.command(place, "ip");
        tools::stdout_of(ip.arg("address")).contains(&format!("inet {SHARED}/"))
    }

    fn wait_for_move_to(&self, place: u8) {
        wait_until(&format!("only gw{place} has the address"), LIMIT, || {
            sleep(Duration::from_millis(200));
            self.has_address(place) && !self.has_address(3 - place)
        });
    }

    /// Fails unless a gateway has the address all through `trouble`, and for as long afterwards as
    /// a move may take.
    fn keeps_address(&mut self, place: u8, trouble: impl FnOnce(&mut Pair)) {
        let changes = |pair: &Pair| {
            let mut lines = pair.keepalived[&place].printed();
            lines.retain(|line| line.contains("Entering"));
            lines
        };
        let before = changes(self);
        trouble(self);
        sleep(LIMIT);
        assert_eq!(changes(self), before, "the states of gw{place}");
        assert!(self.has_address(place) && !self.has_address(3 - place));
    }

    fn let_standby_lead(&mut self) {
        wait_until("the standby leads", AGREED, || {
            self.wait_until_whole();
            let standby_leads = self.plant.leader() == STANDBY;
            if !standby_leads {
                self.plant.stop(HOLDER);
                self.plant.start(HOLDER);
            }
            standby_leads
        });
    }

    /// Reboots the standby. Its switch port forwards only `delay` after the start.
    fn reboot_standby(&mut self, delay: Duration) {
        self.plant.lan.set_forwarding(STANDBY, false);
        self.plant.kill(STANDBY);
        self.stop_keepalived(STANDBY);
        self.plant.start(STANDBY);
        self.start_keepalived(STANDBY);
        sleep(delay);
        self.plant.lan.set_forwarding(STANDBY, true);
        self.wait_until_whole();
    }

    /// Changes the firewall of a gateway.
    fn nft(&self, place: u8, rules: &str) {
        tools::stdout_of(self.plant.lan.command(place, "nft").arg(rules));
    }

    /// Makes the firewall of a gateway drop what its partner sends to the site's port.
    fn block_partner_at(&self, place: u8) {
        let partner = Lan::address(3 - place);
        let rules = format!(
            "add table ip wall; add chain ip wall in {{ type filter hook input priority 0; }}; \
             add rule ip wall in ip saddr {partner} udp dport 4883 drop"
        );
        self.nft(place, &rules);
    }

    fn connect(&self, id: &str) -> Client {
        let connect = || Client::connect((SHARED, 1883).into(), &Hello::v3(id));
        self.plant.lan.run_at(CLIENTS, connect)
    }

    fn assert_rule_switches_fan(&self) {
        let mut fan = self.connect("fan");
        fan.subscribe(&[("cmnd/fan/POWER", 1)]);
        self.connect("oven").publish_acked("oven/temp", b"85");
        fan.expect_message("cmnd/fan/POWER", b"ON", false);
    }

    /// Publishes at the shared address during `trouble`, and fails if a PUBACK takes too long.
    fn acknowledges_during(&mut self, trouble: impl FnOnce(&mut Pair) + Send) {
        let mut press = self.plant.lan.command(CLIENTS, "timeout");
        press.args(["3", "mosquitto_pub", "-q", "1", "-t", "press", "-m", "1"]);
        press.args(["-h", &SHARED.to_string()]);
        let mut publish = || {
            wait_until("a PUBACK", LIMIT, || {
                sleep(Duration::from_millis(250));
                press.output().unwrap().status.success()
            });
        };
        publish();
        thread::scope(|scope| {
            let trouble = scope.spawn(|| trouble(self));
            while !trouble.is_finished() {
                publish();
            }
        });
        publish();
    }
}

/// Twelve seconds and a fraction, which decides whose advertisement passes the port first.
fn port_delay(round: u64, rounds: u64) -> Duration {
    Duration::from_millis(12_000 + 1000 * round / rounds)
}

/// The standby leads, so its reboot also causes an election.
#[test]
fn a_standby_whose_switch_port_forwards_late_does_not_take_the_address() {
    let mut pair = Pair::new();
    let delay = port_delay(pair.plant.rng.u64(..1000), 1000);
    pair.acknowledges_during(|pair| {
        pair.keeps_address(HOLDER, |pair| pair.reboot_standby(delay));
    });
    proved!("a standby that reboots behind a slow switch port leaves the address where it is");
}

/// That file gives the standby the full priority although it has no leader, so it wins the tie.
#[test]
fn clients_are_told_when_a_standby_with_the_released_file_takes_the_address() {
    const ROUNDS: u64 = 4;
    let mut pair = Pair::of(None, RELEASED_FILE);
    for round in 0..ROUNDS {
        pair.acknowledges_during(|pair| {
            pair.reboot_standby(port_delay(round, ROUNDS));
            pair.wait_for_move_to(STANDBY);
        });
        pair.stop_keepalived(STANDBY);
        pair.wait_for_move_to(HOLDER);
        pair.start_keepalived(STANDBY);
    }
}

#[test]
fn the_address_leaves_a_spooling_gateway_for_one_that_leads() {
    let mut pair = Pair::new();
    let blocked_at = Instant::now();
    pair.block_partner_at(STANDBY);
    pair.wait_for_move_to(STANDBY);
    let took_s = blocked_at.elapsed().as_secs();
    pair.assert_rule_switches_fan();
    // The gateway that has lost the address is still ready for its own clients.
    let mut curl = pair.plant.lan.command(HOLDER, "curl");
    curl.args(["--silent", "--noproxy", "*", "http://localhost:9883/ready"]);
    assert_eq!(tools::stdout_of(&mut curl), "ok\n");

    pair.keeps_address(STANDBY, |pair| {
        pair.nft(STANDBY, "flush ruleset");
        pair.wait_until_whole();
    });
    proved!("a firewall parts a pair: after {took_s} s the address is where the rules run");
}

#[test]
fn a_spooling_gateway_keeps_the_address_if_no_other_has_a_leader() {
    let mut pair = Pair::new();
    pair.acknowledges_during(|pair| {
        pair.keeps_address(HOLDER, |pair| {
            pair.plant.stop_referee();
            pair.plant.lan.part(HOLDER, STANDBY);
            raises(pair.plant.gateway(HOLDER), "site.spooling");
        });
        // Both find a leader again, while the spool of gw1 enters the log.
        pair.keeps_address(HOLDER, |pair| {
            pair.plant.start_referee();
            pair.plant.lan.join(HOLDER, STANDBY);
            pair.wait_until_whole();
        });
    });
    pair.assert_rule_switches_fan();
}

#[test]
fn long_the_shipped_file_works_with_the_last_release() {
    let mut pair = Pair::of(Some(RELEASED.clone()), RELEASED_FILE);
    pair.acknowledges_during(|pair| {
        pair.keeps_address(HOLDER, |pair| {
            pair.plant.program = None;
            pair.files.insert(STANDBY, SHIPPED_FILE);
            pair.reboot_standby(port_delay(0, 1));
        });
        pair.plant.kill(HOLDER);
        pair.wait_for_move_to(STANDBY);
    });
    pair.assert_rule_switches_fan();
}
