//! A network of its own for a test: gateways, clients and a referee in namespaces of the kernel.
//!
//! ```text
//!  gateway 1 ──┐                  ┌── CLIENTS
//!  gateway 2 ──┼── switch ────────┤
//!  gateway 3 ──┘   (a bridge)     └── REFEREE
//!        └── ✂ ──▶ gateway 1   a cut has a direction: the other way is open
//! ```
//! A cut is silent, as that of a cable: packets leave for a network card that does not exist. Needs
//! root and `ip`. Used by the group `site`.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Place of MQTT clients.
pub const CLIENTS: u8 = 100;
/// Place of a referee.
pub const REFEREE: u8 = 101;

/// The folder of `ip netns`.
const NAMESPACES: &str = "/run/netns";
/// Hardware address that nobody has.
const NOBODY: &str = "02:00:00:00:00:01";

/// The network. Dropped, it is gone, with all that runs in it.
pub struct Lan {
    /// Begins the names of its namespaces.
    name: String,
    places: Vec<u8>,
}

impl Lan {
    /// A network for so many gateways. Their places are numbers from 1 on.
    pub fn new(gateways: u8) -> Lan {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        remove_orphans();
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let lan = Lan {
            name: format!("edge{}-{number}-", std::process::id()),
            places: (1..=gateways).chain([CLIENTS, REFEREE]).collect(),
        };
        let switch = lan.switch();
        ip(&["netns", "add", &switch]);
        ip(&["-n", &switch, "link", "add", "switch", "type", "bridge"]);
        ip(&["-n", &switch, "link", "set", "switch", "up"]);
        lan.places.iter().for_each(|place| lan.connect(*place));
        lan
    }

    fn connect(&self, place: u8) {
        let (switch, own) = (self.switch(), self.namespace(place));
        let port = format!("port{place}");
        ip(&["netns", "add", &own]);
        let here = ["link", "add", "eth0", "netns", &own, "type", "veth"];
        ip(&[&here[..], &["peer", "name", &port, "netns", &switch]].concat());
        ip(&[
            "-n", &switch, "link", "set", &port, "master", "switch", "up",
        ]);
        // Cuts are for IPv4: there must be no other way.
        ip(&["-n", &own, "link", "set", "eth0", "addrgenmode", "none"]);
        let address = format!("{}/24", Lan::address(place));
        ip(&["-n", &own, "address", "add", &address, "dev", "eth0"]);
        ip(&["-n", &own, "link", "set", "eth0", "up"]);
        ip(&["-n", &own, "link", "set", "lo", "up"]);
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
        let to = Lan::address(to).to_string();
        let nowhere = ["replace", &to, "lladdr", NOBODY, "nud", "permanent"];
        self.neighbour(from, &nowhere);
    }

    /// Ends a cut.
    pub fn heal(&self, from: u8, to: u8) {
        self.neighbour(from, &["del", &Lan::address(to).to_string()]);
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
        ip(&["netns", "exec", &self.namespace(place), "nft", &rules]);
    }

    fn neighbour(&self, place: u8, words: &[&str]) {
        let own = self.namespace(place);
        ip(&[&["-n", &own, "neigh"], words, &["dev", "eth0"]].concat());
    }

    /// Gives a gateway one more address, and tells everybody (gratuitous ARP).
    pub fn take_address(&self, place: u8, address: Ipv4Addr) {
        let (own, address) = (self.namespace(place), address.to_string());
        let with_mask = format!("{address}/24");
        ip(&["-n", &own, "address", "add", &with_mask, "dev", "eth0"]);
        let tell = ["arping", "-q", "-U", "-c", "1", "-I", "eth0", &address];
        ip(&[&["netns", "exec", &own], &tell[..]].concat());
    }

    /// Takes that address away.
    pub fn drop_address(&self, place: u8, address: Ipv4Addr) {
        let (own, address) = (self.namespace(place), format!("{address}/24"));
        ip(&["-n", &own, "address", "del", &address, "dev", "eth0"]);
    }

    fn namespace(&self, place: u8) -> String {
        format!("{}{place}", self.name)
    }

    fn switch(&self) -> String {
        format!("{}switch", self.name)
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

fn ip(words: &[&str]) {
    let out = Command::new("ip").args(words).output().expect("iproute2");
    let said = String::from_utf8_lossy(&out.stderr);
    assert!(out.status.success(), "ip {}: {said}", words.join(" "));
}
