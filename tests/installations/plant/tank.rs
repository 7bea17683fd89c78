//! A sensor with `firmware-client` that wakes up, sends a reading, takes commands and sleeps again.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use firmware_client::wire::down::Denial;
use firmware_client::{Client, Device, Event, Level, Ram};
use test_support::sensor::Sensor;

use super::gateways::SHARED;
use crate::owner::sees;

const SLEEP: Duration = Duration::from_secs(3);
/// The longest wake, as in the loop of the library's manual.
const WAKE_MS: u64 = 5000;

/// What the sensor itself knows.
#[derive(Clone, Default)]
pub struct Diary {
    /// All of these are acknowledged once the sensor has stopped.
    pub readings: Vec<String>,
    /// The client keeps only its last four events, so this count can be too low.
    pub acknowledged: usize,
    /// Whether the sensor has stopped, with nothing left in its outbox.
    is_done: bool,
    pub commands: Vec<String>,
}

pub struct Tank {
    diary: Arc<Mutex<Diary>>,
    is_stopping: Arc<AtomicBool>,
}

impl Tank {
    /// `key` is in hexadecimal, as `device add` has printed it.
    pub fn start(name: &'static str, key: &str, level: Level) -> Tank {
        let key = u128::from_str_radix(key, 16).unwrap().to_be_bytes();
        let diary = Arc::<Mutex<Diary>>::default();
        let is_stopping = Arc::<AtomicBool>::default();
        thread::spawn({
            let diary = diary.clone();
            let is_stopping = is_stopping.clone();
            move || live(Device { name, key }, level, &diary, &is_stopping)
        });
        Tank { diary, is_stopping }
    }

    pub fn diary(&self) -> Diary {
        self.diary.lock().unwrap().clone()
    }

    /// Ends its readings, and waits until its outbox is empty.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        sees("an empty outbox", || {
            let diary = self.diary();
            let complaint = format!("the last reading is {:?}", diary.readings.last());
            diary.is_done.then_some(()).ok_or(complaint)
        });
    }
}

fn live(device: Device<'_>, level: Level, diary: &Mutex<Diary>, is_stopping: &AtomicBool) {
    let name = device.name;
    let level_topic = format!("dev/{name}/level");
    let valve_topic = format!("dev/{name}/valve");
    let mut sensor = Sensor::new(name);
    sensor.client = Client::with_outbox(device, fastrand::u64(..).to_le_bytes(), Ram::new());
    let topic = sensor.client.topic(&level_topic).unwrap();
    sensor.client.subscribe(&valve_topic).unwrap();
    for number in 0.. {
        if !is_stopping.load(Ordering::Relaxed) {
            let id = format!("id-{name}-{number}");
            let payload = format!(r#"{{"id":"{id}"}}"#);
            let now_ms = sensor.now_ms();
            let client = &mut sensor.client;
            let queued = client.publish(topic, b"", payload.as_bytes(), level, now_ms);
            queued.expect("room in the outbox");
            diary.lock().unwrap().readings.push(id);
        } else if sensor.client.is_empty() {
            diary.lock().unwrap().is_done = true;
            return;
        }
        wake(&mut sensor, diary);
        thread::sleep(SLEEP);
    }
}

fn wake(sensor: &mut Sensor<'_>, diary: &Mutex<Diary>) {
    let gateway = SocketAddr::from((SHARED, 7883));
    sensor.drive(gateway);
    sensor.client.finish();
    let mut end_ms = sensor.now_ms() + WAKE_MS;
    while !sensor.client.is_idle() && sensor.now_ms() < end_ms {
        // A wait for the gateway must not take the CPU that the gateway needs.
        thread::sleep(Duration::from_millis(10));
        sensor.drive(gateway);
        if let Some(command) = sensor.client.command() {
            let payload = String::from_utf8_lossy(command.payload).into_owned();
            diary.lock().unwrap().commands.push(payload);
            sensor.client.command_done();
            end_ms = sensor.now_ms() + WAKE_MS;
        }
    }
    sensor.cut();
    for event in sensor.events.drain(..) {
        match event {
            Event::Reached(..) => diary.lock().unwrap().acknowledged += 1,
            // A gateway whose card hangs is busy, and the sensor tries again at its next wake.
            Event::Opened { refused_filters: 0 } | Event::Denied(Denial::Busy) => {}
            other => panic!("the sensor is told {other:?}"),
        }
    }
}
