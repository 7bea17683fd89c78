//! The installation Fleet: three sites that report to one Kafka.
//!
//! Each site has its own network and a slow link, and one of them begins with the last release.
//! `EDGE_BROKER_OTHER_PROGRAM` names that program. Without it, the test builds the release once.

mod faults;
mod office;
mod pump;
#[path = "../lan/releases.rs"]
mod releases;
mod rows;
mod script;
mod site;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use host::units::show_time;
use tempfile::TempDir;
use test_support::clock::{Clocks, DAY, wall_ms};
use test_support::commands::status_of;
use test_support::gateway::program;
use test_support::lan::{CLIENTS, Lan};
use test_support::{assert_contains, needs_uptime, proved, scratch, seed};

use self::office::Office;
use self::site::Site;
use crate::guide::{self, Guide};
use crate::owner;

const NAMES: [&str; 3] = ["pumps-east", "pumps-west", "pumps-north"];

/// The period of a summary and of a report, and the time for which a command may wait.
const FIVE_MINUTES: Duration = Duration::from_secs(300);

/// The time in which a gateway writes a reading, and what its rules make of that.
const WRITES_END_WITHIN: Duration = Duration::from_millis(1500);

struct Fleet {
    sites: Vec<Site>,
    office: Office,
    /// The site that runs the last release, until it is updated.
    old_site: Option<usize>,
    commands: Vec<Command>,
    deleted_topic: Option<DeletedTopic>,
    guide: Arc<Guide>,
    rng: Rng,
    /// The clocks of the gateways, and those of the office, of which only the date moves.
    clocks: [Clocks; 2],
    _clock_files: TempDir,
}

/// A command that the office gave to the pump `p1` of a site.
struct Command {
    site: usize,
    payload: String,
    /// What its receipt has to say.
    status: &'static str,
}

/// A site's topic of changes, as it was before the office created it again.
struct DeletedTopic {
    site: usize,
    records: Vec<rows::Place>,
    /// A time at the gateways that is later than that of all those records.
    end_ms: i64,
}

impl Fleet {
    /// Follows the steps of the guide, and starts the pumps.
    fn set_up(seed: u64) -> Fleet {
        let release = releases::RELEASED.clone();
        let mut rng = Rng::with_seed(seed);
        let old_site = rng.usize(..NAMES.len());
        let lan = Arc::new(Lan::new(NAMES.len() as u8));
        lan.entrance(CLIENTS)();
        let clock_files = scratch();
        let clocks = [
            Clocks::up_for(&clock_files.path().join("sites"), DAY),
            Clocks::showing(&clock_files.path().join("office"), wall_ms()),
        ];
        let guide = Arc::new(Guide::read("fleet"));
        guide.replace("kafka.example.com", "localhost");
        let mut office = Office::start(&guide, &clocks[1]);
        let mut sites = Vec::new();
        for (index, name) in NAMES.into_iter().enumerate() {
            guide.replace(NAMES[0], name);
            office.try_run(&guide.block("sh", "kafka-acls.sh")).unwrap();
            let mut site = Site::new(name, index as u8 + 1, &lan, &guide, &clocks[0]);
            if index == old_site {
                site.receive_package(&release)
            } else {
                site.receive_package(&this_version())
            }
            site.receive_folder(&office);
            site.machine.follow("uplink check");
            site.machine.follow("mosquitto_pub");
            site.start_pumps();
            sites.push(site);
            // The connector has to find the topics of the other sites by itself.
            if index == 0 {
                office.machine.follow("CREATE DATABASE");
                office.start_connect(&guide.block("sh", "connect-standalone.sh"));
            }
        }
        Fleet {
            sites,
            office,
            old_site: Some(old_site),
            commands: Vec::new(),
            deleted_topic: None,
            guide,
            rng,
            clocks,
            _clock_files: clock_files,
        }
    }

    /// From now on, the commands of the guide are about this site.
    fn turn_to(&self, site: usize) {
        self.guide.replace(NAMES[0], NAMES[site]);
    }

    /// Lets time pass while the pumps pause, because a write that spans it would seem to hang.
    fn pass(&self, time: Duration) {
        let pumps = || self.sites.iter().flat_map(|site| &site.pumps);
        pumps().for_each(|pump| pump.set_paused(true));
        std::thread::sleep(WRITES_END_WITHIN);
        let [sites, office] = &self.clocks;
        sites.pass(time);
        office.step(sites.true_ms() - wall_ms());
        pumps().for_each(|pump| pump.set_paused(false));
    }

    fn give_command(&mut self, site: usize, status: &'static str) {
        let payload = format!("{{\"rpm\":{}}}", 1000 + self.commands.len());
        self.turn_to(site);
        self.guide.replace("{\"rpm\":900}", &payload);
        self.office.machine.follow("-H mqtt.topic");
        self.commands.push(Command {
            site,
            payload,
            status,
        });
    }

    /// Waits until each command has its one receipt, and each pump has obeyed and answered those
    /// that were meant for it. No pump may have got any other.
    fn settle_commands(&self) {
        for (index, site) in self.sites.iter().enumerate() {
            let given = Vec::from_iter(self.commands.iter().filter(|it| it.site == index));
            let statuses = Vec::from_iter(given.iter().map(|it| it.status));
            let stored = given.iter().filter(|it| it.status == "stored");
            let payloads = Vec::from_iter(stored.map(|it| it.payload.as_str()));
            self.turn_to(index);
            let read_replies = self.guide.block("sh", ".replies");
            owner::sees(&format!("the replies of {}", site.name), || {
                let replies = self.office.try_run(&read_replies)?;
                let receipts = replies.lines().filter(|line| line.contains("\"status\""));
                let has_receipts = Vec::from_iter(receipts.map(status_of)) == statuses;
                let has_answers = payloads.iter().all(|it| replies.contains(it));
                if has_receipts && has_answers {
                    Ok(())
                } else {
                    Err(format!("not {statuses:?} and {payloads:?}: {replies}"))
                }
            });
            let mut obeyed = site.pumps[0].record().commands;
            // QoS 1 may repeat a command over a new connection.
            if site.connections()[0] > 1 {
                obeyed.dedup();
            }
            assert_eq!(obeyed, payloads, "p1 at {}", site.name);
            assert_eq!(site.pumps[1].record().commands, [""; 0], "{}", site.name);
        }
    }

    /// Waits until every site takes commands, and is OK.
    fn recover(&mut self) {
        for site in 0..NAMES.len() {
            self.give_command(site, "stored");
        }
        self.settle_commands();
        for site in &self.sites {
            owner::is_clean(&site.machine, "status");
        }
    }

    /// What the guide's `fleet` prints, as an error if it does not exit with 0.
    fn list(&self) -> Result<String, String> {
        self.turn_to(0);
        self.office.try_run(&self.guide.block("sh", "--expect"))
    }

    fn check_rows(&mut self) {
        for site in &mut self.sites {
            site.pumps.iter_mut().for_each(pump::Pump::stop);
        }
        // The last period ends, and its summaries then wait for the link as usual.
        self.pass(FIVE_MINUTES);
        for (index, site) in self.sites.iter().enumerate() {
            for (pump, by_hand) in site.pumps.iter().zip([1, 0]) {
                rows::have_the_summaries(&self.office, site.name, pump, by_hand);
                rows::have_the_changes(&self.office, site.name, pump);
            }
            let deleted = self.deleted_topic.as_ref().filter(|it| it.site == index);
            let deleted = deleted.map_or(&[][..], |it| &it.records);
            for (kind, deleted) in [("pumps", deleted), ("pumps-summaries", &[])] {
                rows::match_the_topic(&self.office, &format!("{}.{kind}", site.name), deleted);
            }
        }
        let topics = self.office.kafka.topics();
        assert!(!topics.iter().any(|it| it.ends_with("raw")), "{topics:?}");
        let printed = self.office.machine.follow("ORDER BY time");
        println!("{printed}");
        assert_contains(&printed, "(4 rows)");
    }

    fn check_health(&mut self) {
        for (index, site) in self.sites.iter_mut().enumerate() {
            let deleted = self.deleted_topic.as_ref().filter(|it| it.site == index);
            let since = deleted.map_or("2h".to_owned(), |it| show_time(it.end_ms));
            (self.guide).replace("--since 2h", &format!("--since {since}"));
            let verdict = site.machine.follow("verify --since");
            assert_contains(&verdict, "missing 0, twice 0");
            assert!(!verdict.contains("once 0,"), "{verdict}");
            owner::is_clean(&site.machine, "status");
            owner::doctor_is_content(&site.machine);
            owner::ledger_is_empty(&site.machine, &[]);
            site.machine.gateway().assert_no_panic();
        }
        let list = owner::sees("fleet", || self.list());
        println!("{list}");
        assert_contains(&list, "3 gateways");
        let version = format!(" {}", env!("CARGO_PKG_VERSION"));
        assert_eq!(list.matches(&version).count(), NAMES.len(), "{list}");
    }
}

fn this_version() -> PathBuf {
    program().get_program().into()
}

#[test]
fn the_settings_are_the_recipes_of_the_manual() {
    let paid_link = guide::read("configs/paid-link.toml");
    let (_, from_routes) = paid_link.split_once("name = \"pumps-east\"\n").unwrap();
    // Only the address of Kafka and the lines for several sites differ.
    for part in from_routes.split("bootstrap = [\"kafka.example.com:9092\"]") {
        guide::assert_has_recipe("examples/fleet/pumps.toml", part);
    }
}

#[test]
fn three_sites_lose_nothing_on_their_way_to_postgresql() {
    needs_uptime!();
    let seed = seed();
    let mut fleet = Fleet::set_up(seed);
    fleet.recover();
    for fault in owner::drawn(seed, &faults::ALL) {
        println!("{fault:?}");
        fleet.go_through(fault);
        fleet.recover();
    }
    fleet.check_rows();
    fleet.settle_commands();
    fleet.check_health();
    // The sites have no SSH server.
    fleet.guide.assert_all_ran(&["rsync"]);
    let pumps = fleet.sites.iter().flat_map(|site| &site.pumps);
    let readings: u64 = pumps.map(|pump| pump.record().readings).sum();
    proved!(
        "Fleet: the rows in PostgreSQL account for all {readings} readings of three sites, and \
         each of {} commands has its receipt",
        fleet.commands.len()
    );
}
