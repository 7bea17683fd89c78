//! Writes the log of a plant that sends ten messages a second.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use edge_site::{Compression, Record};
use tempfile::TempDir;
use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::Hello;
use test_support::raw_kafka::topics::{batch_of, record};

use crate::peers::{self, gateway};
use crate::scenarios::NEVER_WAIT;
use crate::table::Table;
use crate::{Options, threads};

pub const SENSORS: i64 = 1000;
pub const RETAINED: i64 = 1000;
pub const HOUR_MESSAGES: i64 = 36_000;
pub const HOURLY: &str = "plant/door";
/// The topics for which a persistent session is away, each with its number of messages.
pub const QUEUES: [(&str, i64); 2] = [("orders/few", 200), ("orders/many", 1000)];

const GAP_MS: i64 = 100;
/// The MQTT messages in every slice have the time of the run, which must not be the last hour.
const AHEAD_MS: i64 = 3 * 3_600_000;
const LISTENERS: &str = "[[mqtt.listener]]\naddress = '127.0.0.1:0'\n\
                         [[mqtt.listener]]\naddress = '127.0.0.1:0'\nhttp = true";

pub struct Plant {
    pub messages: i64,
    end_ms: i64,
    setup: Setup,
    folder: TempDir,
}

pub fn sensor_topic(number: i64) -> String {
    format!("plant/sensor{}/climate", number % SENSORS)
}

/// The order of the names is not that of the log.
pub fn retained_topic(number: i64) -> String {
    format!("config/device{}", number * 7919 % RETAINED)
}

pub fn payload(number: i64) -> String {
    let (temp, humidity) = (number * 7919 % 997, number * 104_729 % 89);
    format!(r#"{{"temp":{temp}.5,"humidity":{humidity},"seq":{number}}}"#)
}

impl Plant {
    /// Stores the messages through the Kafka door, which takes times of the past.
    pub fn write(options: &Options, messages: i64, in_a_commit: i64) -> io::Result<Plant> {
        eprintln!("   storing {messages} messages, {in_a_commit} in each commit");
        let folder = peers::folder(options, "history")?;
        let setup = gateway::starter(options, &folder).config(NEVER_WAIT);
        let plant = Plant {
            messages,
            end_ms: base::wall_ms() + AHEAD_MS,
            setup: setup.listeners(LISTENERS),
            folder,
        };
        let gateway = plant.start();
        for (topic, _) in QUEUES {
            (gateway.subscriber(&Hello::v3(topic).persistent(), topic, 1)).leave();
        }
        let (mut kafka, mut device) = (gateway.kafka(), gateway.connect(&Hello::v3("device")));
        let mut records = Vec::new();
        for number in 0..messages {
            // The number of an event that happens `count` times, if it is its turn.
            let turn = |count: i64| {
                let nth = number * count / messages;
                (nth != (number + 1) * count / messages).then_some(nth)
            };
            if let Some(nth) = turn(RETAINED) {
                device.retain_acked(&retained_topic(nth), payload(number).as_bytes());
            }
            for (topic, _) in QUEUES.iter().filter(|(_, count)| turn(*count).is_some()) {
                device.publish_acked(topic, payload(number).as_bytes());
            }
            let hourly = (number % HOUR_MESSAGES == 0).then(|| HOURLY.to_owned());
            for topic in hourly.into_iter().chain([sensor_topic(number)]) {
                records.push(Record {
                    timestamp_ms: plant.time_ms(number),
                    key: Some(topic.into()),
                    ..record(payload(number))
                });
            }
            if (number + 1) % in_a_commit == 0 {
                let batch = batch_of(Compression::None, &std::mem::take(&mut records));
                kafka.produce("mqtt", &batch).unwrap();
            }
        }
        gateway.stop();
        Ok(plant)
    }

    pub fn time_ms(&self, number: i64) -> i64 {
        self.end_ms - (self.messages - number) * GAP_MS
    }

    /// Starts a gateway on the log, and waits until it is idle.
    pub fn start(&self) -> Gateway {
        let gateway = self.setup.start();
        await_idle(&gateway, Duration::from_millis(500));
        gateway
    }

    /// Has the indexes made anew, and reports what they cost.
    pub fn index(&self, table: &mut Table) {
        for file in self.index_files() {
            std::fs::remove_file(file).unwrap();
        }
        // Indexing can begin before a start has ended, so a second start is subtracted.
        let [with, without] = [(); 2].map(|()| {
            let gateway = self.start();
            await_idle(&gateway, Duration::from_secs(10));
            threads::cpu(&gateway)
        });
        let cpu = with.saturating_sub(without);
        let each_us = cpu.as_secs_f64() * 1e6 / self.messages as f64;
        let more = format!("{cpu:.1?} in all");
        table.row("indexing, for each message", each_us, "µs", more);
        let bytes = |file: &PathBuf| file.metadata().unwrap().len();
        let indexes: u64 = self.index_files().iter().map(bytes).sum();
        let all = crate::scenarios::lone::folder_bytes(self.folder.path());
        let share = 100.0 * indexes as f64 / all as f64;
        let more = format!("of {} MB", all / 1_000_000);
        table.row("share of the indexes in the folder", share, "%", more);
    }

    fn index_files(&self) -> Vec<PathBuf> {
        let slices = Path::new(&gateway::data(self.folder.path())).join("slices");
        let slices = slices.read_dir().unwrap().flatten();
        let files = slices.map(|slice| slice.path().join("history"));
        files.filter(|file| file.exists()).collect()
    }
}

/// Waits until the gateway has taken less than a hundredth of a core for some time.
fn await_idle(gateway: &Gateway, time: Duration) {
    loop {
        let before = threads::cpu(gateway);
        std::thread::sleep(time);
        if threads::cpu(gateway) - before < time / 100 {
            return;
        }
    }
}
