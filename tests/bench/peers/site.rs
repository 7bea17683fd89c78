//! A site of this project's gateways, each on a machine of its own. They join as people have them
//! join, and a pair has its referee on a third machine.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use edge_site::referee::Line;
use serde_json::Value;
use tempfile::TempDir;
use test_support::gateways::Referee;
use test_support::lan::{Lan, REFEREE};
use test_support::settle::settle;
use test_support::{tools, wait_until};

use super::gateway::{self, Gateway, Setup, data};
use crate::Options;
use crate::syncs::Syncs;

/// A site agrees on something within this time, also on slow disks.
const AGREED_MAX: Duration = Duration::from_secs(120);
/// Bytes of the SHA-256 at the end of a referee's file.
const SUM_BYTES: usize = 32;

/// A running site.
pub struct Site<'o> {
    options: &'o Options,
    syncs: Syncs,
    /// The gateways, each none while it is dead. Gateway 1 is at place 1, and so on.
    gateways: Vec<(Option<Gateway>, TempDir)>,
    referee: Option<(Referee, TempDir)>,
    pub lan: Lan,
}

impl Site<'_> {
    /// A site of so many, two or three.
    pub fn of<'o>(options: &'o Options, gateways: u8, syncs: &Syncs) -> io::Result<Site<'o>> {
        let site = Site::begun(options, gateways, syncs)?;
        for number in 2..=gateways {
            site.join(number);
        }
        site.wait_whole();
        Ok(site)
    }

    /// The same while only the first one belongs to it. The others wait for [`Site::join`].
    pub fn begun<'o>(options: &'o Options, gateways: u8, syncs: &Syncs) -> io::Result<Site<'o>> {
        let (lan, folder) = (Lan::new(gateways), super::folder(options, "referee")?);
        lan.enter_switch();
        let referee = (gateways == 2).then(|| {
            let program = test_support::process::under(&lan.at(REFEREE), &options.program);
            let address = format!("{}:4883", Lan::address(REFEREE));
            (Referee::start(program, &address, folder.path()), folder)
        });
        let mut site = Site {
            options,
            syncs: syncs.clone(),
            gateways: Vec::new(),
            referee,
            lan,
        };
        for number in 1..=gateways {
            site.gateways.push((None, super::folder(options, "site")?));
            site.start(number)?;
        }
        Ok(site)
    }

    /// Starts a gateway, also again on what it left.
    pub fn start(&mut self, number: u8) -> io::Result<()> {
        self.lan.set_plugged(number, true);
        let ip = Lan::address(number);
        let referee = self.referee.as_ref();
        let referee = referee.map_or(String::new(), |it| {
            format!("referee = {:?}\n", it.0.address)
        });
        let setup = Setup {
            config: &format!("[site]\nname = \"bench\"\nlisten = \"{ip}:4883\"\n{referee}"),
            syncs: self.syncs.clone(),
            ip,
            ..Setup::default()
        };
        let (gateway, folder) = &mut self.gateways[usize::from(number) - 1];
        let start = || gateway::start(self.options, folder, &setup);
        *gateway = Some(self.lan.run_at(number, start)?);
        Ok(())
    }

    /// Takes a gateway in: it copies the log, and decides with the others when this returns.
    pub fn join(&self, number: u8) {
        let said = self.command(1, &["invite", "--name", "gw1"]);
        let token = said.split_whitespace().last().unwrap_or_default();
        self.command(number, &["join", token, "--name", &format!("gw{number}")]);
    }

    /// `edge-broker site …` at a gateway.
    fn command(&self, number: u8, words: &[&str]) -> String {
        let data = data(self.gateways[usize::from(number) - 1].1.path());
        let mut command = Command::new(&self.options.program);
        tools::stdout_of(command.arg("site").args(words).args(["--data", &data]))
    }

    /// A gateway that runs.
    pub fn gateway(&self, number: u8) -> io::Result<&Gateway> {
        let place = &self.gateways[usize::from(number) - 1];
        let dead = || io::Error::other(format!("gateway {number} is dead"));
        place.0.as_ref().ok_or_else(dead)
    }

    /// The gateway that leads, as it says itself, and one that does not.
    pub fn roles(&self) -> io::Result<(u8, u8)> {
        let leads = |number: &u8| {
            let members = self.members(*number);
            let mut own = members.iter().filter(|one| one["is_self"] == true);
            own.any(|one| one["leads"] == true)
        };
        let leader = (1..=self.gateways.len() as u8).find(leads);
        let leader = leader.ok_or_else(|| io::Error::other("nobody leads"))?;
        Ok((leader, if leader == 1 { 2 } else { 1 }))
    }

    /// The site as one gateway sees it; nobody if that one is dead.
    fn members(&self, number: u8) -> Vec<Value> {
        let status = self.gateway(number).and_then(Gateway::status);
        let status = status.unwrap_or_default();
        status["members"].as_array().cloned().unwrap_or_default()
    }

    /// Waits until the site has settled, and its referee knows that. Then any gateway may die.
    pub fn wait_whole(&self) {
        let numbers = 1..=self.gateways.len() as u8;
        settle(|| numbers.clone().map(|it| self.members(it)).collect());
        if let Some((_, folder)) = &self.referee {
            let is_known = || knows_both(folder.path());
            wait_until("the referee knows both", AGREED_MAX, is_known);
        }
    }

    /// Ends a gateway with everything on its machine: nothing more comes from there, not even the
    /// end of a connection.
    pub fn kill(&mut self, number: u8) {
        self.lan.set_plugged(number, false);
        self.gateways[usize::from(number) - 1].0 = None; // SIGKILL
    }
}

/// Whether the referee of this folder would let any of the two go on alone.
fn knows_both(folder: &Path) -> bool {
    let paths = fs::read_dir(folder)
        .unwrap()
        .flatten()
        .map(|file| file.path());
    let mut lines = paths.filter(|path| path.extension().is_some_and(|name| name == "line"));
    let has_both = |path: PathBuf| line_of(&path).is_some_and(|line| line.alone.is_none());
    lines.next().is_none_or(has_both)
}

/// The line that a referee keeps for a site, without a look at its sum.
fn line_of(path: &Path) -> Option<Line> {
    let bytes = fs::read(path).ok()?;
    let content = bytes.get(..bytes.len().checked_sub(SUM_BYTES)?)?;
    let (_, _, line) = postcard::from_bytes::<(u8, u128, Line)>(content).ok()?;
    Some(line)
}
