//! Runs the clients of `controls.py`, and notes each promise about commands and states that the
//! oracle finds broken.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use test_support::control::ACKS_STORED_MS;
use test_support::gateways::AGREED;
use test_support::lan::{CLIENTS, Lan};
use test_support::process::Process;
use test_support::tools;

use super::gateways::SHARED;
use super::promise::{COMMANDS, FAULT, History, WHOLE, line_now};
use crate::owner::sees;

/// The clients that stay at the shared address.
const RESIDENTS: [&str; 5] = ["operator", "display", "flows", "plug", "session-gate"];

/// A persistent session that also comes to a gateway's own address.
const TABLET: &str = "session-tablet";

/// The payload of each topic.
type States = BTreeMap<String, String>;

pub struct Controls {
    residents: Process,
    tablet: Option<Process>,
    /// The clients that have come since the last judgement.
    visitors: Vec<Process>,
    /// The names of the subscribers that run.
    present: BTreeSet<String>,
    visits: usize,
    /// The output of the processes that have ended, and the test's own lines.
    earlier: Vec<String>,
    broken: BTreeSet<String>,
    login: Login,
}

struct Login {
    lan: Arc<Lan>,
    password: String,
    authority: PathBuf,
}

impl Login {
    /// Starts clients at a place. On a gateway's machine, they use that gateway's own address.
    fn start(&self, place: u8, names: &[impl AsRef<str>]) -> Process {
        let host = match place {
            CLIENTS => SHARED,
            _ => Lan::address(place),
        };
        let mut python = self.lan.command(place, tools::python().to_str().unwrap());
        python.args([&super::script("controls.py"), &host.to_string()]);
        python.arg(&self.password).arg(&self.authority);
        Process::start(python.args(names.iter().map(AsRef::as_ref)))
    }

    fn mosquitto(&self, program: &str, host: Ipv4Addr) -> Command {
        let mut client = self.lan.command(CLIENTS, program);
        client.args(["-h", &host.to_string(), "-p", "8883", "-q", "1"]);
        client.args(["-u", "sensor", "-P", &self.password]);
        client.arg("--cafile").arg(&self.authority);
        client
    }
}

impl Controls {
    pub fn start(lan: &Arc<Lan>, password: String, authority: PathBuf) -> Controls {
        let login = Login {
            lan: lan.clone(),
            password,
            authority,
        };
        let subscribers = RESIDENTS[1..].iter().chain([&TABLET]);
        Controls {
            residents: login.start(CLIENTS, &RESIDENTS),
            tablet: Some(login.start(CLIENTS, &[TABLET])),
            visitors: Vec::new(),
            present: subscribers.map(|it| (*it).to_owned()).collect(),
            visits: 0,
            earlier: Vec::new(),
            broken: BTreeSet::new(),
            login,
        }
    }

    pub fn note_fault(&mut self) {
        self.earlier.push(line_now(FAULT));
    }

    /// Starts new subscribers at a place: with an empty id, with a random one, and as a new group.
    pub fn visit(&mut self, place: u8) {
        self.visits += 1;
        let names = ["display", "guest", "group"].map(|kind| format!("{kind}-{}", self.visits));
        self.visitors.push(self.login.start(place, &names));
        self.present.extend(names);
    }

    /// Pauses the commands, and waits until the log knows that the tablet has them all.
    pub fn pause(&self) {
        self.wait_for_tablet(0);
        self.residents.signal(Signal::USR1);
        sleep(Duration::from_millis(ACKS_STORED_MS.unsigned_abs()));
    }

    pub fn resume(&self) {
        self.residents.signal(Signal::USR2);
    }

    /// Switches the tablet off, once it has acknowledged so many further commands.
    pub fn put_tablet_away_after(&mut self, commands: usize) {
        self.wait_for_tablet(commands);
        self.earlier.extend(self.tablet.take().unwrap().printed());
    }

    fn wait_for_tablet(&self, commands: usize) {
        let goal = self.history().sent + commands;
        sees("the tablet's commands", || {
            self.history().has_reached(TABLET, goal)
        });
    }

    pub fn use_tablet_at(&mut self, place: u8) {
        self.tablet = Some(self.login.start(place, &[TABLET]));
    }

    /// Publishes 40 MB that do not compress.
    pub fn send_pictures(&self) {
        let picture = self.login.authority.with_file_name("picture");
        let bytes = Vec::from_iter((0..500_000).map(|_| fastrand::u8(..)));
        std::fs::write(&picture, bytes).unwrap();
        let mut camera = self.login.mosquitto("mosquitto_pub", SHARED);
        camera.args(["-t", "pictures/press1", "--repeat", "80", "-f"]);
        Process::start(camera.arg(picture)).finish();
    }

    /// Judges all that has happened, once a fault is over and no spool is left. The visitors then
    /// leave. `gateways` are the places of the running ones.
    pub fn judge(&mut self, when: &str, is_hot: bool, gateways: &[u8]) {
        let states = States::from([
            ("alarm/oven".to_owned(), is_hot.to_string()),
            ("plant/flows/status".to_owned(), "online".to_owned()),
            ("plant/plug/status".to_owned(), "online".to_owned()),
        ]);
        self.earlier.push(line_now(WHOLE));
        // Whatever the fault has held up arrives before a command that is sent from now on.
        let command = self.history().sent;
        let begun = Instant::now();
        let mut findings = loop {
            sleep(Duration::from_millis(300));
            let mut history = self.history();
            for (topic, payload) in &states {
                history.judge.state_is_set(topic, payload);
            }
            let lacks = |name: &String| history.has_all(name, command).err();
            let mut findings = Vec::from_iter(self.present.iter().filter_map(lacks));
            let is_late = begun.elapsed() > AGREED;
            if findings.is_empty() || is_late {
                let wrong = |place: &u8| self.wrong_retained(*place, &states);
                findings.extend(gateways.iter().filter_map(wrong));
            }
            if findings.is_empty() || is_late {
                break findings;
            }
        };
        findings.extend(self.history().judge.violations());
        findings.retain(|it| !self.broken.contains(it));
        if !findings.is_empty() {
            self.explain(when, &findings);
        }
        self.broken.extend(findings);
        for visitor in self.visitors.drain(..) {
            self.earlier.extend(visitor.printed());
        }
        self.present
            .retain(|name| name == TABLET || RESIDENTS.contains(&name.as_str()));
    }

    /// Fails if a judgement has found something. Returns the number of commands.
    pub fn assert_promise_is_kept(&self) -> usize {
        assert!(self.broken.is_empty(), "{:#?}", self.broken);
        // The oracle excuses commands from a spool, so these must be the exception.
        let History { sent, logged, .. } = self.history();
        assert!(2 * logged > sent, "{logged} of {sent} came from the log");
        sent
    }

    /// Prints the findings at once, because the run goes on, and the last states that clients got.
    fn explain(&self, when: &str, findings: &[String]) {
        for finding in findings {
            println!("broken {when}: {finding}");
        }
        let mut lines = self.residents.printed();
        lines.retain(|line| !line.contains(" operator ") && !line.contains(COMMANDS));
        println!("{}", lines[lines.len().saturating_sub(60)..].join("\n"));
    }

    fn wrong_retained(&self, place: u8, states: &States) -> Option<String> {
        let mut reader = self.login.mosquitto("mosquitto_sub", Lan::address(place));
        reader.args(states.keys().flat_map(|topic| ["-t", topic]));
        reader.args(["-v", "-W", "20", "-C", &states.len().to_string()]);
        let printed = Process::start(&mut reader).all_said();
        let pairs = printed.lines().filter_map(|line| line.split_once(' '));
        let retained = States::from_iter(pairs.map(|(a, b)| (a.to_owned(), b.to_owned())));
        (retained != *states).then(|| format!("gw{place} retains {retained:?}"))
    }

    fn history(&self) -> History {
        let running = self.visitors.iter().chain(&self.tablet);
        let running = running.chain([&self.residents]).flat_map(Process::printed);
        History::of(self.earlier.iter().cloned().chain(running))
    }
}
