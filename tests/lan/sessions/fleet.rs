//! A site with publishers, subscribers, a shared group and wills, and the checks of what they see.
//!
//! Between two rounds of faults the devices stop publishing and moving. Then the site has to
//! deliver all that it owes, and to retain every connected device as online.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use super::device::{Conduct, Device, Order, Profile, text};
use super::schedule::Faults;
use super::site::{flush, retained, save_evidence, wait_until_ready};
use super::tally::{Finding, Kind, LOG, Tally, parse};
use crate::plant::Plant;
use test_support::gateways::AGREED;
use test_support::setting;

const GROUP: &str = "$share/workers/data/#";
/// A gateway that starts waits two minutes for its clients before it sends their wills.
const WILLS_MAX: Duration = Duration::from_secs(150);

/// The devices of a run. Those that do not stay at their gateway have the conduct `moving`.
fn profiles(moving: Conduct) -> Vec<Profile> {
    let period = Duration::from_millis(setting("EDGE_PERIOD_MS", 100));
    let device = |name: &str, version, qos, conduct| Profile {
        version,
        qos,
        conduct,
        has_will: true,
        ..Profile::new(name)
    };
    let publisher = |name, version, qos, conduct| Profile {
        period: Some(period),
        ..device(name, version, qos, conduct)
    };
    let subscriber = |name, version, qos, conduct, filter: &str| Profile {
        filter: Some(filter.to_owned()),
        has_will: version == 5,
        ..device(name, version, qos, conduct)
    };
    let clean = |name, version, conduct| Profile {
        keeps_session: false,
        ..device(name, version, 1, conduct)
    };
    vec![
        publisher("press-a", 4, 2, Conduct::Stays),
        publisher("press-b", 5, 2, Conduct::Stays),
        publisher("robot-a", 4, 2, moving),
        publisher("robot-b", 5, 2, moving),
        publisher("meter-a", 4, 1, moving),
        publisher("meter-b", 5, 1, Conduct::Stays),
        subscriber("panel-a", 4, 2, Conduct::Stays, "data/#"),
        subscriber("tablet-a", 4, 2, moving, "data/#"),
        subscriber("tablet-b", 5, 2, moving, "data/#"),
        subscriber("archive", 4, 1, moving, "data/#"),
        subscriber("worker-a", 4, 1, moving, GROUP),
        subscriber("worker-b", 5, 1, Conduct::FailsOver, GROUP),
        clean("sensor-a", 4, Conduct::Stays),
        clean("sensor-b", 5, moving),
    ]
}

/// The site, its devices, and all that is known of their messages.
pub struct Fleet {
    pub plant: Plant,
    pub faults: Faults,
    devices: Vec<Device>,
    /// Devices that died without a DISCONNECT.
    dead: Vec<Device>,
    tally: Tally,
    /// The offset up to which the logs were compared and counted.
    next_offset: i64,
}

impl Fleet {
    /// Connects the devices, spread over the gateways.
    pub fn start(mut plant: Plant, moving: Conduct) -> Fleet {
        wait_until_ready(&mut plant);
        let mut tally = Tally::default();
        tally.add_reader(LOG, true);
        let mut devices = Vec::new();
        let places = plant.places.clone().into_iter().cycle();
        for (profile, place) in profiles(moving).into_iter().zip(places) {
            if profile.filter.is_some() {
                tally.add_reader(reader(&profile), profile.qos == 2);
            }
            devices.push(Device::start(&mut plant, profile, place));
        }
        devices.iter().for_each(Device::wait_until_idle);
        flush(&mut plant);
        Fleet {
            plant,
            faults: Faults::default(),
            devices,
            dead: Vec::new(),
            tally,
            next_offset: 0,
        }
    }

    /// Lets the devices publish and roam, or ends that.
    pub fn set_busy(&self, is_busy: bool) {
        for device in &self.devices {
            device.state().is_busy = is_busy;
        }
    }

    /// Sends about half of the roaming devices to a gateway.
    pub fn send_some_to(&mut self, place: u8) {
        for device in &self.devices {
            if device.profile.conduct == Conduct::Roams && self.plant.rng.bool() {
                device.order(Order::GoTo(place));
            }
        }
    }

    /// Connects a device with a will, for [`Fleet::bury`].
    pub fn start_mortal(&mut self) -> Device {
        let profile = Profile {
            has_will: true,
            keeps_session: self.plant.rng.bool(),
            conduct: Conduct::FailsOver,
            ..Profile::new(&format!("mortal-{}", self.dead.len()))
        };
        let place = self.plant.rng.u8(1..=self.plant.places.len() as u8);
        Device::ready(&mut self.plant, profile, place)
    }

    /// Lets a device die. Its will is owed from now on.
    pub fn bury(&mut self, mortal: Device) {
        mortal.order(Order::Die);
        self.dead.push(mortal);
    }

    /// Waits until every publisher has so many more messages acknowledged.
    pub fn wait_for_each(&self, more: usize) {
        let publishers = self.devices.iter();
        let publishers = publishers.filter(|one| one.profile.period.is_some());
        let count = |one: &Device| one.state().notebook.acknowledged.len();
        let wanted: Vec<_> = publishers.map(|one| (one, count(one) + more)).collect();
        for (publisher, wanted) in wanted {
            publisher.wait_until("has its messages acknowledged", |state| {
                state.notebook.acknowledged.len() >= wanted
            });
        }
    }

    /// Calms the devices, waits until the site owes nothing, and gives the broken promises.
    pub fn settle(&mut self) -> Vec<Finding> {
        self.set_busy(false);
        self.faults.note("the devices stop publishing and roaming");
        let stuck = patiently(AGREED, || self.stuck());
        flush(&mut self.plant);
        let timeout = Duration::from_secs(setting("EDGE_PATIENCE_S", 30));
        let owed = patiently(timeout, || self.owed());
        [std::mem::take(&mut self.tally.findings), stuck, owed].concat()
    }

    fn stuck(&self) -> Vec<Finding> {
        let stuck = self.devices.iter().filter_map(|device| {
            let state = device.state();
            let detail = state.notebook.oldest_in_flight().map(text);
            let detail = detail.unwrap_or("no connection, SUBACK or PUBREL".to_owned());
            (!state.is_idle()).then(|| Finding::new(Kind::Stuck, &device.profile.name, &detail))
        });
        stuck.collect()
    }

    /// The findings that the site can still undo.
    fn owed(&mut self) -> Vec<Finding> {
        self.count_devices();
        let differences = self.count_log();
        let wills = self.status_is_not("online", &self.devices, Kind::WrongWill);
        [differences, self.tally.missing(), wills].concat()
    }

    fn count_devices(&mut self) {
        for device in &self.devices {
            let (mut state, name) = (device.state(), &device.profile.name);
            for payload in state.notebook.acknowledged.drain(..) {
                self.tally.handle_acknowledged(&text(&payload));
            }
            for message in state.notebook.received.drain(..) {
                let reader = reader(&device.profile);
                self.tally.handle_received(reader, &text(&message.payload));
            }
            let findings = &mut self.tally.findings;
            let gone = state.sessions_gone.drain(..);
            findings.extend(gone.map(|line| Finding::new(Kind::SessionGone, name, &line)));
            let refusals = state.refusals.drain(..);
            findings.extend(refusals.map(|line| Finding::new(Kind::Refused, name, &line)));
        }
    }

    /// Counts the new records, if all gateways have the same ones.
    fn count_log(&mut self) -> Vec<Finding> {
        let gateways = self.plant.running();
        let logs = gateways.map(|(_, gateway)| gateway.log_from("mqtt", self.next_offset));
        let logs: Vec<_> = logs.collect();
        let Some(log) = logs[0]
            .as_ref()
            .filter(|_| logs.iter().all(|it| *it == logs[0]))
        else {
            let lengths: Vec<_> = logs.iter().map(|it| it.as_ref().map(Vec::len)).collect();
            let detail = format!("from offset {} on: {lengths:?} records", self.next_offset);
            return vec![Finding::new(Kind::LogsDiffer, LOG, &detail)];
        };
        for record in log {
            self.tally.handle_received(LOG, &record.value);
            self.next_offset = record.offset + 1;
        }
        Vec::new()
    }

    /// Finds the devices whose retained status at some gateway does not begin with `word`.
    fn status_is_not(&self, word: &str, devices: &[Device], kind: Kind) -> Vec<Finding> {
        let has_will = |device: &&Device| device.profile.has_will;
        let topics = self.devices.iter().filter(has_will).count() + self.dead.len();
        let mut findings = Vec::new();
        for place in &self.plant.places {
            let all = retained(&self.plant, *place, "status/+", topics);
            for Device { profile, .. } in devices.iter().filter(has_will) {
                let status = all.get(&profile.status_topic());
                if !status.is_some_and(|status| status.starts_with(word)) {
                    let detail = format!("gw{place} retains {status:?}");
                    findings.push(Finding::new(kind, &profile.name, &detail));
                }
            }
        }
        findings
    }

    /// Waits for the wills of the dead, which can take minutes, and gives those that never came.
    pub fn missing_wills(&self) -> Vec<Finding> {
        patiently(WILLS_MAX, || {
            self.status_is_not("offline", &self.dead, Kind::NoWill)
        })
    }

    /// Fails the test if there are findings, with the story of the first of each kind.
    pub fn insist(&self, findings: &[Finding]) {
        let mut groups: BTreeMap<(Kind, &str), Vec<&str>> = BTreeMap::new();
        for one in findings {
            let group = groups.entry((one.kind, &one.reader)).or_default();
            group.push(&one.detail);
        }
        let (mut summary, mut told) = (String::new(), None);
        for ((kind, reader), details) in groups {
            let (count, some) = (details.len(), &details[..details.len().min(4)]);
            summary += &format!("\n  {kind:?} at {reader}: {count}, such as {some:?}");
            if told.replace(kind) != Some(kind) {
                println!("--- {kind:?} at {reader}: {}", details[0]);
                self.tell_story(reader, details[0]);
            }
        }
        assert!(findings.is_empty(), "broken promises:{summary}");
    }

    /// Prints the history of a reader, and that of the publisher of a message.
    fn tell_story(&self, name: &str, message: &str) {
        let publisher = parse(message).map(|(_, publisher, _)| publisher);
        for device in self.devices.iter().chain(&self.dead) {
            let own = device.profile.name.as_str();
            if [own, reader(&device.profile)].contains(&name) || publisher == Some(own) {
                println!("{}", device.story(message));
            }
        }
    }

    /// A line about the run so far.
    pub fn so_far(&self) -> String {
        let connects: u32 = self.devices.iter().map(|one| one.state().connects).sum();
        let acknowledged = self.tally.acknowledged;
        format!("{connects} connects, {acknowledged} messages")
    }
}

/// A failure needs the seed, the faults, and the files with everything else.
impl Drop for Fleet {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let folder = save_evidence(&self.plant, self.devices.iter().chain(&self.dead));
        let record = &self.faults.record;
        fs::write(folder.join("faults.txt"), record.join("\n")).unwrap();
        for (place, gateway) in self.plant.running() {
            // A frozen gateway would not answer.
            gateway.signal(rustix::process::Signal::CONT);
            let format = r"%o %k %s\n";
            let log = gateway.run(&["tail", "mqtt", "--from-beginning", "-e", "--format", format]);
            fs::write(folder.join(format!("gw{place}.records")), log.stdout).unwrap();
        }
        let last = record[record.len().saturating_sub(30)..].join("\n");
        println!(
            "--- EDGE_SEED={}; the last faults:\n{last}",
            self.plant.seed
        );
        let folder = folder.display();
        println!("--- the gateways' output and records, and all histories: {folder}");
    }
}

/// The name under which a device's messages count. A shared group is one reader.
fn reader(profile: &Profile) -> &str {
    match profile.filter.as_deref() {
        Some(GROUP) => GROUP,
        _ => &profile.name,
    }
}

/// Looks until there are no findings, and gives those that remain after `time`.
fn patiently(time: Duration, mut look: impl FnMut() -> Vec<Finding>) -> Vec<Finding> {
    let (until, mut pause) = (Instant::now() + time, Duration::from_millis(100));
    loop {
        let findings = look();
        if findings.is_empty() || Instant::now() > until {
            return findings;
        }
        std::thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_secs(2));
    }
}
