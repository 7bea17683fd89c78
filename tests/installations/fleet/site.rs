//! One pump station: its gateway, its pumps, and its slow link to the office.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;

use test_support::clock::Clocks;
use test_support::lan::{CLIENTS, Lan};
use test_support::relay::{Link, Relay};
use test_support::tools;

use super::office::{Office, SITES_PORT};
use super::pump::Pump;
use crate::guide::Guide;
use crate::machine::{CONFIG, Machine};
use crate::owner;

/// The rate of GPRS.
const LINK_BYTES_PER_S: u32 = 4_000;

/// A package is a link to its program here. The real one restarts the service, too.
const APT: &str = "#!/bin/sh\nln -sf \"$(readlink \"$2\")\" \"$(dirname \"$0\")/edge-broker\"\n\
                   exec systemctl restart edge-broker\n";

pub struct Site {
    pub name: &'static str,
    pub pumps: Vec<Pump>,
    pub machine: Machine,
    link: Option<Relay>,
    lan: Arc<Lan>,
    place: u8,
}

impl Site {
    /// A gateway on which nothing runs yet.
    pub fn new(
        name: &'static str,
        place: u8,
        lan: &Arc<Lan>,
        guide: &Arc<Guide>,
        clocks: &Clocks,
    ) -> Site {
        let mut machine = Machine::new(guide, &lan.at(place));
        machine.environment = clocks.environment();
        machine.add_program("apt", APT);
        // No machine boots in this test, so there is nothing to enable.
        let systemctl = fs::read_to_string(machine.path("/bin/systemctl")).unwrap();
        let systemctl = systemctl.replacen('\n', "\n[ \"$1\" != enable ] || exit 0\n", 1);
        machine.add_program("systemctl", &systemctl);
        fs::write(machine.path(CONFIG), "").unwrap();
        let mut site = Site {
            name,
            pumps: Vec::new(),
            machine,
            link: None,
            lan: lan.clone(),
            place,
        };
        site.link_up();
        site
    }

    /// Brings the link up, unless it is.
    pub fn link_up(&mut self) -> &Relay {
        let near = SocketAddr::from(([127, 0, 0, 1], SITES_PORT));
        let far = SocketAddr::from((Lan::address(CLIENTS), SITES_PORT));
        let start = || Relay::start(near, far, Link::Modem(LINK_BYTES_PER_S));
        self.link
            .get_or_insert_with(|| self.lan.run_at(self.place, start))
    }

    /// Ends all connections and frees the port. A relay that accepted a connection and then closed
    /// it would look like a server that refuses TLS.
    pub fn link_down(&mut self) {
        if let Some(relay) = self.link.take() {
            relay.stop();
        }
    }

    /// Copies a package with this program to the gateway.
    pub fn receive_package(&self, program: &Path) {
        let package = self.machine.path("/home/edge-broker_1_amd64.deb");
        let _ = fs::remove_file(&package);
        symlink(program, package).unwrap();
    }

    /// Copies the site's folder from the office to the gateway.
    pub fn receive_folder(&self, office: &Office) {
        let sites = self.machine.path("/home/sites");
        fs::create_dir_all(&sites).unwrap();
        let folder = office.machine.path("/home/sites").join(self.name);
        tools::copy_folder(&folder, &sites);
    }

    pub fn door(&self) -> SocketAddr {
        Lan::door(self.place)
    }

    pub fn password_of(&self, pump: &str) -> String {
        let file = format!("/home/sites/{}/passwords/{pump}", self.name);
        let line = fs::read_to_string(self.machine.path(&file)).unwrap();
        line.trim().to_owned()
    }

    /// `p1` sends the same payloads at every site, and the pressure of `p2` tells the site.
    pub fn start_pumps(&mut self) {
        for (name, pressure_bar) in [("p1", 4.0), ("p2", 4.0 + f64::from(self.place))] {
            let password = self.password_of(name);
            let enter = self.lan.entrance(self.place);
            let pump = Pump::start(name, &password, pressure_bar, self.door(), enter);
            self.pumps.push(pump);
        }
    }

    /// Waits until the gateway has acknowledged so many more readings of each pump.
    pub fn wait_for_readings(&self, count: u64) {
        let before = Vec::from_iter(self.pumps.iter().map(|pump| pump.record().readings));
        for (pump, before) in self.pumps.iter().zip(before) {
            owner::sees("more readings", || {
                let record = pump.record();
                match record.readings >= before + count {
                    true => Ok(()),
                    false => Err(format!("{} {}: {record:?}", self.name, pump.name)),
                }
            });
        }
    }

    /// How often each pump has connected.
    pub fn connections(&self) -> Vec<u32> {
        let records = self.pumps.iter().map(Pump::record);
        records.map(|record| record.connections).collect()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        self.link_down();
    }
}
