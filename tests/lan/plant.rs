//! A site in a network of its own: its gateways can lose power, cables, time and disks.
//!
//! ```text
//! Plant::start ─▶ gateway, recorded by the shim ─▶ cut_power ─▶ an image of its disk ─▶ start
//! ```
//! After [`Plant::cut_power`] a gateway starts on what a disk could hold, and not on the files as
//! the kernel's cache has them. Faults are in `faults`, the comparison of the logs in `ledger`.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::ledger::Ledger;
use crate::watcher::Alone;
use test_support::clock::Clocks;
use test_support::gateway::{Gateway, Setup, program_under};
use test_support::gateways::{AGREED, Referee, found, leads, members};
use test_support::image::{Disk, PAIRS};
use test_support::lan::{CLIENTS, Lan, REFEREE};
use test_support::load::{Load, Plan};
use test_support::machines::{AGE, Machines};
use test_support::recording::{Folder, Recording};
use test_support::settle::{View, settle};
use test_support::shim::{Shim, SyncFaults};
use test_support::{eventually, scratch, wait_until};

/// Small slices, so that a short run makes and drops some.
const STORAGE: &str = "[storage]\nslice_bytes = \"1MiB\"\nwear_gb_per_day = 0\n";

/// The site.
pub struct Plant {
    gateways: BTreeMap<u8, Running>,
    referee: Option<Referee>,
    /// Places of its gateways, running or not.
    pub places: Vec<u8>,
    pub seed: u64,
    pub rng: fastrand::Rng,
    /// Another program that gateways run from their next start on, such as the last release.
    pub program: Option<PathBuf>,
    /// The output of each gateway's processes that have ended.
    said_earlier: BTreeMap<u8, Vec<String>>,
    /// Size of a message.
    pub payload_bytes: usize,
    /// For a [`crate::watcher::Watcher`].
    pub alone: Alone,
    sync_delay: Duration,
    ledger: Ledger,
    settings: String,
    pub lan: Lan,
    machines: Machines,
    folder: tempfile::TempDir,
}

/// A gateway that runs, with all that a fault needs.
struct Running {
    gateway: Gateway,
    /// Its disk before it started.
    before: Folder,
    syncs: SyncFaults,
}

impl Plant {
    /// A site of so many gateways, eight days old; two have a referee. All get the `settings`.
    pub fn new(count: u8, settings: &str) -> Plant {
        Plant::on(Lan::new(count), count, settings)
    }

    /// The same in this network. In `settings`, `{place}` stands for the place of each gateway.
    pub fn on(lan: Lan, count: u8, settings: &str) -> Plant {
        Plant::of_program(None, lan, count, settings)
    }

    /// The same with gateways that run another program, if one is given.
    pub fn of_program(program: Option<PathBuf>, lan: Lan, count: u8, settings: &str) -> Plant {
        let seed = test_support::seed();
        let mut plant = Plant {
            gateways: BTreeMap::new(),
            referee: None,
            places: (1..=count).collect(),
            seed,
            rng: fastrand::Rng::with_seed(seed),
            program,
            said_earlier: BTreeMap::new(),
            payload_bytes: 150,
            alone: Alone::default(),
            sync_delay: Duration::ZERO,
            ledger: Ledger::default(),
            settings: settings.to_owned(),
            lan,
            machines: Machines::new(),
            folder: scratch(),
        };
        if count == 2 {
            plant.start_referee();
        }
        plant.machines.begin_earlier();
        (1..=count).for_each(|place| plant.start(place));
        // A single gateway founds no site.
        if count > 1 {
            found(plant.running().map(|(_, gateway)| gateway));
            plant.wait_until_whole();
        }
        let gateways = plant.running().map(|(_, gateway)| gateway);
        plant.machines.run_for(AGE, gateways);
        if count > 1 {
            plant.wait_until_whole();
        }
        plant
    }

    /// Starts the referee, also again on what it left.
    pub fn start_referee(&mut self) {
        let address = format!("{}:4883", Lan::address(REFEREE));
        let program = program_under(&self.lan.at(REFEREE));
        let data = self.folder.path().join("referee");
        self.referee = Some(Referee::start(program, &address, &data));
    }

    /// Kills it.
    pub fn stop_referee(&mut self) {
        self.referee = None;
    }

    /// Starts a gateway on the disk that it has.
    pub fn start(&mut self, place: u8) {
        let disk = self.disk(place);
        fs::create_dir_all(&disk).unwrap();
        let _ = fs::remove_file(disk.with_extension("trace"));
        let syncs = SyncFaults::new(&disk.with_extension("control"));
        syncs.delay_by(self.sync_delay);
        let shim = Shim::watching(&disk)
            .recording_to(&disk.with_extension("trace"))
            .steered_by(&syncs);
        let before = Folder::read(&disk);
        let mut setup = Setup::on(&disk);
        setup.program.clone_from(&self.program);
        let gateway = setup
            .config(&self.config().replace("{place}", &place.to_string()))
            .listeners("[[mqtt.listener]]\naddress = \":1883\"\nallow_anonymous = \"yes\"")
            .args(&["--admin", "localhost:9883"])
            .shim(&shim)
            .clock(self.clock(place))
            .under(&self.lan.at(place))
            .start();
        let running = Running {
            gateway,
            before,
            syncs,
        };
        self.gateways.insert(place, running);
    }

    fn config(&self) -> String {
        let referee = match &self.referee {
            Some(referee) => format!("referee = \"{}\"\n", referee.address),
            None => String::new(),
        };
        let storage = if self.settings.contains("[storage]") {
            ""
        } else {
            STORAGE
        };
        format!(
            "[site]\nname = \"plant\"\n{referee}{}{storage}",
            self.settings
        )
    }

    /// Cuts the power of a gateway, and puts on its disk what such a cut could leave: bytes that no
    /// sync covered are lost, kept or torn.
    pub fn cut_power(&mut self, place: u8) {
        let running = self.end(place, Signal::KILL);
        self.machines.reboot(place);
        let disk = self.disk(place);
        let recording = Recording::read(running.before, &disk.with_extension("trace"));
        let mut state = Disk::before(&recording, self.rng.u64(..));
        state.advance_to(recording.events.len());
        let (data, names) = PAIRS[self.rng.usize(..PAIRS.len())];
        println!("gw{place} loses power: {data:?}, {names:?}");
        let image = state.image(data, names);
        fs::remove_dir_all(&disk).unwrap();
        image.write(&disk);
    }

    /// Kills a gateway with SIGKILL. Its files keep all that it wrote.
    pub fn kill(&mut self, place: u8) {
        self.end(place, Signal::KILL);
    }

    /// Stops a gateway with SIGTERM, and waits for its end.
    pub fn stop(&mut self, place: u8) {
        self.end(place, Signal::TERM);
    }

    fn end(&mut self, place: u8, signal: Signal) -> Running {
        let mut running = self.gateways.remove(&place).expect("a gateway that runs");
        running.gateway.signal(signal);
        wait_until("the gateway ends", AGREED, || !running.gateway.is_running());
        let said = self.said_earlier.entry(place).or_default();
        said.extend(running.gateway.said());
        said.push(format!("(the test ended this process with {signal:?})"));
        running
    }

    /// The output of a gateway, over all its starts.
    pub fn said(&self, place: u8) -> Vec<String> {
        let mut said = self.said_earlier.get(&place).cloned().unwrap_or_default();
        let running = self.gateways.get(&place);
        said.extend(running.into_iter().flat_map(|one| one.gateway.said()));
        said
    }

    /// Cuts a gateway off from the others and from the referee. Clients still reach it.
    pub fn cut_off(&self, place: u8) {
        for other in self.others_than(place) {
            self.lan.part(place, other);
        }
    }

    /// Ends the cuts of [`Plant::cut_off`].
    pub fn rejoin(&self, place: u8) {
        for other in self.others_than(place) {
            self.lan.join(place, other);
        }
    }

    /// The folder of a gateway's data.
    pub fn disk(&self, place: u8) -> PathBuf {
        self.folder.path().join(name(place))
    }

    /// A gateway that runs.
    pub fn gateway(&self, place: u8) -> &Gateway {
        &self.gateways[&place].gateway
    }

    /// The syncs of a gateway that runs.
    pub fn syncs(&self, place: u8) -> &SyncFaults {
        &self.gateways[&place].syncs
    }

    /// Makes each sync at each gateway take this much longer, also after a start.
    pub fn slow_cards(&mut self, sync_ms: u64) {
        self.sync_delay = Duration::from_millis(sync_ms);
        (self.gateways.values()).for_each(|one| one.syncs.delay_by(self.sync_delay));
    }

    /// The clocks of its machine.
    pub fn clock(&self, place: u8) -> &Clocks {
        self.machines.clocks(place)
    }

    /// All that run.
    pub fn running(&self) -> impl Iterator<Item = (u8, &Gateway)> {
        let all = self.gateways.iter();
        all.map(|(place, running)| (*place, &running.gateway))
    }

    /// The one that leads; waits for it.
    pub fn leader(&self) -> u8 {
        eventually("somebody leads", AGREED, || {
            let leader = self.running().find(|(_, gateway)| leads(gateway));
            leader.map(|(place, _)| place)
        })
    }

    /// Waits until all gateways run, and the site has settled.
    #[track_caller]
    pub fn wait_until_whole(&self) {
        settle(|| self.views());
    }

    /// The same, except for the spools. While devices go on publishing over a link with a long
    /// delay, a spool gets new messages as fast as it loses old ones.
    pub fn wait_until_whole_under_load(&self) {
        settle(|| {
            let mut views = self.views();
            (views.iter_mut().flatten()).for_each(|member| member["spools"] = false.into());
            views
        });
    }

    fn views(&self) -> Vec<View> {
        let view = |place: &u8| match self.gateways.get(place) {
            Some(running) => members(&running.gateway),
            None => View::new(),
        };
        self.places.iter().map(view).collect()
    }

    /// Devices publish at all gateways while `trouble` happens. Afterwards every log is compared
    /// with the others, and with what the devices know.
    pub fn round<T>(&mut self, rate: u32, trouble: impl FnOnce(&mut Plant, &Load) -> T) -> T {
        let plan = Plan {
            clients: 12,
            window: 200,
            payload_bytes: self.payload_bytes,
            rate,
            from: self.ledger.next_round(),
            ..Plan::default()
        };
        let doors = self.places.iter().map(|place| Lan::door(*place));
        let load = Load::start_in(self.lan.entrance(CLIENTS), doors.collect(), plan);
        let said = trouble(self, &load);
        let report = load.wind_down(2 * AGREED);
        let gateways: Vec<_> = self.gateways.values().map(|one| &one.gateway).collect();
        self.ledger.check(&gateways, &report);
        said
    }

    /// A line about the rounds that are over.
    pub fn so_far(&self) -> String {
        self.ledger.to_string()
    }

    /// Compares all that the logs hold, and gives a line about it.
    pub fn finish(&self) -> String {
        let gateways: Vec<_> = self.running().map(|(_, one)| one).collect();
        self.ledger.finish(&gateways);
        self.so_far()
    }
}

/// A failure needs the gateways' own words.
impl Drop for Plant {
    fn drop(&mut self) {
        for (place, gateway) in self.running().filter(|_| std::thread::panicking()) {
            let status = gateway.run(&["site", "status"]).stdout;
            let said = gateway.said();
            let newest = &said[said.len().saturating_sub(40)..];
            println!(
                "gw{place}: {}\n{newest:#?}",
                String::from_utf8_lossy(&status)
            );
        }
    }
}

/// The name of a gateway in its site.
pub fn name(place: u8) -> String {
    format!("gw{place}")
}

/// Cuts the power of the leader under load, and gives the time until the next acknowledgement of a
/// message that was sent later.
pub fn time_without_leader(plant: &mut Plant, load: &Load) -> (u8, Duration) {
    let leader = plant.leader();
    load.await_first_ack();
    let begun = Instant::now();
    plant.cut_power(leader);
    let took = eventually("an acknowledgement", AGREED, || load.first_ack_took());
    assert!(took < begun.elapsed());
    (leader, took)
}
