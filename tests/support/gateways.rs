//! Sites of real processes: gateways that can find each other, and a referee.
//!
//! Every test has a network of its own: three random numbers behind 127 are one, so the usual ports
//! are free there. Each gateway has a machine of its own, and a site that [`Network`] founds is
//! eight days old when the test gets it.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::gateway::{Gateway, Setup, program};
use crate::load::value;
use crate::machines::Machines;
use crate::mqtt::{Client, Hello};
use crate::process::Process;
use crate::settle::settle;
use crate::{eventually, scratch, scratch_in_memory, wait_until};

/// How long a site may take to agree on something.
pub const AGREED: Duration = Duration::from_secs(60);

/// Settings with which a log has many slices soon.
pub const SMALL: &str = "[storage]\nslice_bytes = \"1MiB\"\nraft_window_bytes = \"16MiB\"\n";
pub const PICTURES: usize = 48;

/// Addresses, folders and machines of one site.
pub struct Network {
    pub machines: Machines,
    addresses: String,
    folder: tempfile::TempDir,
}

/// A running referee. Dropped, it ends.
pub struct Referee {
    _process: Process,
    pub address: String,
}

impl Network {
    #[allow(clippy::new_without_default)]
    pub fn new() -> Network {
        Network::on(scratch())
    }

    /// The same with its folders in memory, for time limits that one slow sync would break.
    pub fn in_memory() -> Network {
        Network::on(scratch_in_memory())
    }

    fn on(folder: tempfile::TempDir) -> Network {
        let (second, third) = (fastrand::u8(1..), fastrand::u8(..));
        Network {
            machines: Machines::new(),
            addresses: format!("127.{second}.{third}"),
            folder,
        }
    }

    /// Starts gateway `number`, also again on what it left.
    pub fn start(&self, number: u8, more: &str) -> Gateway {
        self.setup(number, more).start()
    }

    /// The gateways from 1 on, each of which has run alone for eight days.
    pub fn singles<const N: usize>(&self, settings: &str) -> [Gateway; N] {
        let start = |at| self.start(at as u8 + 1, settings);
        self.machines.aged(|| std::array::from_fn(start))
    }

    /// A site of the gateways that `start` gives for the numbers from 1 on. It is eight days old,
    /// and the first gateway of a pair leads.
    pub fn site<const N: usize>(&self, start: impl Fn(u8) -> Gateway) -> [Gateway; N] {
        let all: [Gateway; N] = self.machines.aged(|| {
            let all = std::array::from_fn(|at| start(at as u8 + 1));
            found(&all);
            settle(|| all.iter().map(members).collect());
            all
        });
        let mut all = Vec::from(all);
        // The jump of the clocks times the links out, and either gateway can win the election that
        // may follow. A gateway that stops transfers its leadership.
        wait_until("the first gateway leads", 2 * AGREED, || {
            settle(|| all.iter().map(members).collect());
            let second_leads = N == 2 && leader_among(&all) == 1;
            if second_leads {
                all.remove(1).stop();
                all.push(start(2));
            }
            !second_leads
        });
        all.try_into().ok().unwrap()
    }

    /// Such a site of two.
    pub fn pair(&self, settings: &str) -> (Gateway, Gateway) {
        self.site(|number| self.start(number, settings)).into()
    }

    /// Everything that gateway `number` needs.
    pub fn setup(&self, number: u8, more: &str) -> Setup {
        let address = format!("{}.{number}", self.addresses);
        let site = format!("[site]\nname = \"plant-north\"\nlisten = \"{address}:4883\"\n{more}");
        let door = format!("[[mqtt.listener]]\naddress = \"{address}:1883\"\n");
        let dir = self.data(number);
        let setup = Setup::on(&dir).config(&site).listeners(&door);
        setup.clock(self.machines.clocks(number))
    }

    /// The data folder of a gateway.
    pub fn data(&self, number: u8) -> PathBuf {
        self.folder.path().join(format!("gw{number}"))
    }

    /// The folders of a gateway's slices, oldest first.
    pub fn slices(&self, number: u8) -> Vec<PathBuf> {
        let slices = fs::read_dir(self.data(number).join("slices")).unwrap();
        let mut slices: Vec<_> = slices.map(|slice| slice.unwrap().path()).collect();
        slices.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
        slices
    }

    /// Removes slices, as a check of the filesystem may.
    pub fn lose_slices(&self, number: u8, places: Range<usize>) {
        for slice in &self.slices(number)[places] {
            fs::remove_dir_all(slice).unwrap();
        }
    }

    /// Gateways of a site with [`PICTURES`] messages: more than raft keeps with [`SMALL`].
    pub fn filled<const N: usize>(&self, settings: &str) -> [Gateway; N] {
        let all: [Gateway; N] = self.site(|number| self.start(number, settings));
        let mut camera = Client::connect(all[0].mqtt(), &Hello::v3("camera"));
        let picture = value(0, 0, 500_000);
        for _ in 0..PICTURES {
            camera.publish_acked("pictures", picture.as_bytes());
        }
        all.iter().for_each(has_all_pictures);
        all
    }

    pub fn referee(&self) -> Referee {
        self.referee_of(program())
    }

    /// The same with another program, such as that of a release.
    pub fn referee_of(&self, program: Command) -> Referee {
        let address = format!("{}.9:4883", self.addresses);
        let data = self.folder.path().join("referee");
        Referee::start(program, &address, &data)
    }
}

impl Referee {
    /// Starts one; `program` is the program, with anything that it is to run under.
    pub fn start(mut program: Command, address: &str, data: &Path) -> Referee {
        program.args(["referee", "--json", "--listen", address]);
        let mut process = Process::start(program.arg("--data").arg(data));
        let line = process.until("the referee listens", |lines| lines.first().cloned());
        assert!(line.contains(address), "{line}");
        Referee {
            _process: process,
            address: address.to_owned(),
        }
    }
}

/// Makes a site of these gateways, which are named `gw1`, `gw2` and so on. The first one leads.
pub fn found<'a>(gateways: impl IntoIterator<Item = &'a Gateway>) {
    let mut gateways = gateways.into_iter();
    let first = gateways.next().unwrap();
    for (number, other) in (2..).zip(gateways) {
        join(other, &invite(first, "gw1"), &format!("gw{number}"), &[]);
    }
}

/// A token of this gateway.
pub fn invite(gateway: &Gateway, name: &str) -> String {
    let said = gateway.ask(&["site", "invite", "--name", name]);
    said.split_whitespace().last().unwrap().to_owned()
}

/// Joins the site of another gateway, and says what the command printed.
pub fn join(gateway: &Gateway, token: &str, name: &str, more: &[&str]) -> String {
    gateway.ask(&[&["site", "join", token, "--name", name], more].concat())
}

/// Publishes one message at QoS 1, as a device that comes and goes.
pub fn publish(gateway: &Gateway, payload: &str) {
    let id = format!("device-{payload}");
    let mut device = Client::connect(gateway.mqtt(), &Hello::v3(&id));
    device.publish_acked("plant/press1/temp", payload.as_bytes());
    device.disconnect();
}

/// Waits until this gateway has these messages, each once, in any order.
pub fn has(gateway: &Gateway, payloads: &[&str]) {
    let mut expected: Vec<String> = payloads.iter().map(|one| (*one).to_owned()).collect();
    expected.sort();
    eventually(&format!("{expected:?}"), AGREED, || {
        let found = gateway.log_now("mqtt")?.into_iter();
        let mut found: Vec<String> = found.map(|one| one.value).collect();
        found.sort();
        (found == expected).then_some(())
    });
}

/// Records that can be read; none while the gateway starts again.
pub fn count(gateway: &Gateway) -> usize {
    let out = gateway.run(&["tail", "mqtt", "--from-beginning", "-e", "--format", "x"]);
    out.stdout.iter().filter(|byte| **byte == b'x').count()
}

/// Waits until this gateway has all that its site was filled with.
pub fn has_all_pictures(gateway: &Gateway) {
    // Up to three damaged gateways copy the log, one after the other.
    wait_until("all pictures", 3 * AGREED, || {
        // Each look reads them all.
        std::thread::sleep(Duration::from_millis(300));
        count(gateway) == PICTURES
    });
}

/// `site status --json`.
pub fn site_status(gateway: &Gateway) -> Value {
    gateway.json("site status")
}

/// The members of the site, as a gateway sees them; none while it starts again.
pub fn members(gateway: &Gateway) -> Vec<Value> {
    let out = gateway.run(&["site", "status", "--json"]);
    let status: Value = serde_json::from_slice(&out.stdout).unwrap_or_default();
    status["members"].as_array().cloned().unwrap_or_default()
}

/// Whether a gateway says that it leads.
pub fn leads(gateway: &Gateway) -> bool {
    let is_it = |one: &Value| one["is_self"] == true && one["leads"] == true;
    members(gateway).iter().any(is_it)
}

/// Waits until one of the gateways leads, and returns its index.
pub fn leader_among<'a>(all: impl IntoIterator<Item = &'a Gateway> + Copy) -> usize {
    eventually("a leader", AGREED, || all.into_iter().position(leads))
}

/// Returns the leader of a pair and then its follower, each with its number. A stalled disk can
/// move the lead away from the first gateway.
pub fn by_role((first, second): (Gateway, Gateway)) -> [(u8, Gateway); 2] {
    let mut pair = [(1, first), (2, second)];
    let leader = leader_among([&pair[0].1, &pair[1].1]);
    pair.swap(0, leader);
    pair
}

/// Waits until two gateways vote. Without a referee they never fail unnoticed.
pub fn both_vote(gateway: &Gateway) {
    all_have(gateway, 2, "votes");
}

/// Waits until each gateway of a site may fail, as this one sees it.
pub fn all_may_fail(gateway: &Gateway, count: usize) {
    all_have(gateway, count, "may_fail");
}

fn all_have(gateway: &Gateway, count: usize, flag: &str) {
    wait_until(&format!("{count} members with {flag}"), AGREED, || {
        let members = members(gateway);
        let all = members.iter().all(|one| one[flag] == true);
        all && members.len() == count
    });
}

/// Waits until a gateway sees this one lead.
pub fn sees_lead(gateway: &Gateway, name: &str) {
    eventually(&format!("{name} leads"), AGREED, || {
        let mut members = members(gateway).into_iter();
        let leader = members.find(|one| one["leads"] == true)?;
        (leader["name"] == name).then_some(())
    });
}

/// Waits until a gateway raises an alarm, and gives it as `status --json` has it.
pub fn raises(gateway: &Gateway, code: &str) -> Value {
    eventually(&format!("the alarm {code}"), AGREED, || {
        let status: Value =
            serde_json::from_slice(&gateway.run(&["status", "--json"]).stdout).ok()?;
        let mut alarms = status["alarms"].as_array()?.iter();
        alarms.find(|alarm| alarm["code"] == code).cloned()
    })
}

/// Runs the commands that the remedy of an alarm names, exactly as they are printed.
pub fn follow_advice(gateway: &Gateway, alarm: &Value) {
    let fix = alarm["fix"].as_str().unwrap();
    let commands: Vec<&str> = fix.split("edge-broker ").skip(1).collect();
    assert!(!commands.is_empty(), "no command in: {fix}");
    for command in commands {
        let words = command.split([',', ';']).next().unwrap();
        gateway.ask(&words.split(' ').collect::<Vec<_>>());
    }
}
