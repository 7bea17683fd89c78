//! Where the clients connect: to each gateway in turn, or to the address that keepalived moves.

use std::fs;
use std::net::SocketAddr;

use tempfile::TempDir;
use test_support::lan::Lan;
use test_support::process::Process;
use test_support::{scratch, tools};

use crate::keepalived::{SHARED, SHIPPED_FILE, keepalived_at};
use crate::plant::Plant;

#[derive(Clone)]
pub enum Servers {
    /// The addresses of so many gateways.
    List(u8),
    /// The shared address. These are the hardware addresses of the gateways, in their order.
    Shared(Vec<String>),
}

impl Servers {
    /// The server for a client's attempt with this number.
    pub fn address(&self, attempt: usize) -> SocketAddr {
        match self {
            Servers::List(count) => Lan::door(place_in_turn(*count, attempt)),
            Servers::Shared(_) => (SHARED, 1883).into(),
        }
    }

    /// The gateway that this attempt has just reached, or 0 if that is unknown. The caller has to
    /// be in the network of the clients.
    pub fn place(&self, attempt: usize) -> u8 {
        match self {
            Servers::List(count) => place_in_turn(*count, attempt),
            Servers::Shared(cards) => holder(cards).unwrap_or(0),
        }
    }
}

fn place_in_turn(count: u8, attempt: usize) -> u8 {
    (attempt % usize::from(count)) as u8 + 1
}

fn holder(cards: &[String]) -> Option<u8> {
    let neighbours = fs::read_to_string("/proc/thread-self/net/arp").ok()?;
    let start = format!("{SHARED} ");
    let line = neighbours.lines().find(|line| line.starts_with(&start))?;
    let index = cards.iter().position(|card| line.contains(card))?;
    Some(index as u8 + 1)
}

/// keepalived with the shipped file at each gateway.
pub struct Keepalived {
    processes: Vec<Process>,
    _folder: TempDir,
}

impl Keepalived {
    pub fn start(plant: &Plant) -> (Keepalived, Servers) {
        let folder = scratch();
        let start = |place: &u8| keepalived_at(&plant.lan, *place, SHIPPED_FILE, folder.path());
        let card = |place: &u8| {
            let mut cat = plant.lan.command(*place, "cat");
            let text = tools::stdout_of(cat.arg("/sys/class/net/eth0/address"));
            text.trim().to_owned()
        };
        let keepalived = Keepalived {
            processes: plant.places.iter().map(start).collect(),
            _folder: folder,
        };
        let cards = plant.places.iter().map(card).collect();
        (keepalived, Servers::Shared(cards))
    }

    /// The changes of its state that keepalived has printed at a gateway.
    pub fn changes(&self, place: u8) -> Vec<String> {
        let mut lines = self.processes[usize::from(place) - 1].printed();
        lines.retain(|line| line.contains("Entering") || line.contains("effective priority"));
        lines
    }
}
