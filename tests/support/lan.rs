//! A network of its own for a test: gateways, clients and a referee in namespaces of the kernel.
//!
//! ```text
//!  gateway 1 ──┐                  ┌── CLIENTS
//!  gateway 2 ──┼── switch ────────┤
//!  gateway 3 ──┘   (a bridge)     └── REFEREE
//!        └── ✂ ──▶ gateway 1   a cut has a direction: the other way is open
//! ```
//! A cut is silent, as that of a cable: packets leave for a network card that does not exist. Needs
//! root and `ip`. Used by the groups `lan` and `kafka`, and by the benchmarks.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::{process, tools};

/// Place of MQTT clients.
pub const CLIENTS: u8 = 100;
/// Place of a referee.
pub const REFEREE: u8 = 101;
/// Place of the switch.
pub const SWITCH: u8 = 254;

/// The folder of `ip netns`.
const NAMESPACES: &str = "/run/netns";
/// Hardware address that nobody has.
const NOBODY: &str = "02:00:00:00:00:01";

/// The network. Dropped, it is gone, with all that runs in it.
pub struct Lan {
    /// Begins the names of its namespaces.
    name: String,
}

impl Lan {
    /// A network for so many gateways. Their places are numbers from 1 on.
    pub fn new(gateways: u8) -> Lan {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        remove_orphans();
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let lan = Lan {
            name: format!("edge{}-{number}-", std::process::id()),
        };
        ip(&format!("netns add {}", lan.namespace(SWITCH)));
        lan.ip(SWITCH, "link add switch type bridge");
        lan.ip(SWITCH, "link set switch up");
        (1..=gateways)
            .chain([CLIENTS, REFEREE])
            .for_each(|place| lan.connect(place));
        lan
    }

    fn connect(&self, place: u8) {
        let (switch, own) = (self.namespace(SWITCH), self.namespace(place));
        ip(&format!("netns add {own}"));
        ip(&format!(
            "link add eth0 netns {own} type veth peer name port{place} netns {switch}"
        ));
        self.ip(SWITCH, &format!("link set port{place} master switch up"));
        // Cuts are for IPv4: there must be no other way.
        self.ip(place, "link set eth0 addrgenmode none");
        let address = Lan::address(place);
        self.ip(place, &format!("address add {address}/24 dev eth0"));
        self.ip(place, "link set eth0 up");
        self.ip(place, "link set lo up");
    }

    /// Moves this thread to the switch for good. From there it reaches each place by one cable.
    pub fn enter_switch(&self) {
        let address = Lan::address(SWITCH);
        self.ip(SWITCH, &format!("address add {address}/24 dev switch"));
        self.ip(SWITCH, "link set lo up");
        self.entrance(SWITCH)();
    }

    /// Pulls the cable of a place out of the switch, or plugs it in again.
    pub fn set_plugged(&self, place: u8, is_plugged: bool) {
        let state = if is_plugged { "up" } else { "down" };
        self.ip(SWITCH, &format!("link set port{place} {state}"));
    }

    /// Stops or resumes forwarding at the switch port of a place. Its link stays up, as it does
    /// while spanning tree listens on a port.
    pub fn set_forwarding(&self, place: u8, forwards: bool) {
        let bridge = if forwards {
            "master switch"
        } else {
            "nomaster"
        };
        self.ip(SWITCH, &format!("link set port{place} {bridge}"));
    }

    /// Bytes that passed the cable of a place so far, both ways, with the headers of Ethernet.
    pub fn passed(&self, place: u8) -> u64 {
        let read = || std::fs::read_to_string("/proc/thread-self/net/dev");
        let text = self.run_at(place, read).unwrap();
        let (_, line) = text.split_once("eth0:").expect("its card");
        // The first number of each half: received, and sent.
        let numbers = line.split_whitespace().step_by(8).take(2);
        numbers.map(|bytes| bytes.parse::<u64>().unwrap()).sum()
    }

    /// The address of a place.
    pub fn address(place: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, place)
    }

    /// The MQTT door of a gateway.
    pub fn door(place: u8) -> SocketAddr {
        SocketAddr::from((Lan::address(place), 1883))
    }

    /// The words before a command that is to run at a place.
    pub fn at(&self, place: u8) -> Vec<String> {
        let namespace = self.namespace(place);
        ["ip", "netns", "exec", &namespace]
            .map(str::to_owned)
            .into()
    }

    /// A program that is to run at a place.
    pub fn command(&self, place: u8, program: &str) -> Command {
        process::under(&self.at(place), program)
    }

    /// Moves the thread that calls the result to a place. Sockets that it has keep theirs.
    pub fn entrance(&self, place: u8) -> impl FnOnce() + Send + use<> {
        let namespace = File::open(Path::new(NAMESPACES).join(self.namespace(place)));
        let namespace = namespace.expect("a namespace");
        move || {
            let network = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(namespace.as_fd(), network).expect("root may enter it");
        }
    }

    /// Runs something at a place, on a thread of its own.
    pub fn run_at<T: Send>(&self, place: u8, run: impl FnOnce() -> T + Send) -> T {
        let enter = self.entrance(place);
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                enter();
                run()
            });
            thread
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// From now on nothing that one place sends reaches the other. The way back stays.
    pub fn cut(&self, from: u8, to: u8) {
        let to = Lan::address(to);
        self.ip(
            from,
            &format!("neigh replace {to} lladdr {NOBODY} nud permanent dev eth0"),
        );
    }

    /// Ends a cut.
    pub fn heal(&self, from: u8, to: u8) {
        self.ip(from, &format!("neigh del {} dev eth0", Lan::address(to)));
    }

    /// Cuts both ways.
    pub fn part(&self, one: u8, other: u8) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Ends cuts both ways.
    pub fn join(&self, one: u8, other: u8) {
        self.heal(one, other);
        self.heal(other, one);
    }

    /// From now on so many of a hundred UDP packets for a place get lost. Needs `nft`.
    pub fn lose(&self, place: u8, percent: u8) {
        let rules = match percent {
            0 => "flush ruleset".to_owned(),
            _ => format!(
                "add table ip loss; add chain ip loss in {{ type filter hook input priority 0; }}; \
                 add rule ip loss in ip protocol udp numgen random mod 100 < {percent} drop"
            ),
        };
        tools::stdout_of(self.command(place, "nft").arg(rules));
    }

    /// Limits what the other gateways can send to a place, in kilobytes a second.
    pub fn throttle(&self, place: u8, rate: Option<u32>) {
        let rules = match rate {
            None => "flush ruleset".to_owned(),
            Some(rate) => format!(
                "add table ip slow; add chain ip slow in {{ type filter hook input priority 0; }}; \
                 add rule ip slow in ip protocol udp limit rate over {rate} kbytes/second drop"
            ),
        };
        tools::stdout_of(self.command(place, "nft").arg(rules));
    }

    /// Gives a gateway one more address, and tells everybody (gratuitous ARP).
    pub fn take_address(&self, place: u8, address: Ipv4Addr) {
        self.ip(place, &format!("address add {address}/24 dev eth0"));
        let tell = format!("-q -U -c 1 -I eth0 {address}");
        tools::stdout_of(self.command(place, "arping").args(tell.split(' ')));
    }

    /// Takes that address away.
    pub fn drop_address(&self, place: u8, address: Ipv4Addr) {
        self.ip(place, &format!("address del {address}/24 dev eth0"));
    }

    fn namespace(&self, place: u8) -> String {
        format!("{}{place}", self.name)
    }

    fn ip(&self, place: u8, words: &str) {
        ip(&format!("-n {} {words}", self.namespace(place)));
    }
}

impl Drop for Lan {
    fn drop(&mut self) {
        remove(|name| name.starts_with(&self.name));
    }
}

/// Removes networks of tests that were killed.
fn remove_orphans() {
    remove(|name| {
        let process = name
            .strip_prefix("edge")
            .and_then(|rest| rest.split_once('-'));
        process.is_some_and(|(id, _)| !Path::new("/proc").join(id).exists())
    });
}

fn remove(is_to_go: impl Fn(&str) -> bool) {
    let names = std::fs::read_dir(NAMESPACES)
        .into_iter()
        .flatten()
        .flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    for name in names.filter(|name| is_to_go(name)) {
        // Another test may have removed it just now.
        let _ = Command::new("ip").args(["netns", "del", &name]).output();
    }
}

fn ip(words: &str) {
    tools::stdout_of(Command::new("ip").args(words.split(' ')));
}
