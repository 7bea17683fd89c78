//! A pump that reports twice a second and answers commands, and what it knows afterwards.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use test_support::mqtt::{Client, End, Hello, Packet};
use test_support::process::TIMEOUT;

const INTERVAL: Duration = Duration::from_millis(500);

/// The temperature leaves the deadband with every fourth reading.
const READINGS_PER_CHANGE: u32 = 4;

/// This reading has a pressure that is higher than the others, but within the deadband.
const PEAK: u32 = 9;
pub const PEAK_BAR: f64 = 1.5;

/// Every so many readings, the pump sends bytes that are neither JSON nor text.
const READINGS_PER_GARBAGE: u32 = 40;

/// What a pump has sent and got.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// The number of acknowledged readings that are JSON.
    pub readings: u64,
    /// The acknowledged payloads that have to become a change, as [`label`] names them.
    pub changes: Vec<String>,
    /// Those that it sent again, because the connection ended before the acknowledgement.
    pub repeated: Vec<String>,
    pub commands: Vec<String>,
    pub connections: u32,
}

/// Dropped, it stops.
pub struct Pump {
    pub name: &'static str,
    pub pressure_bar: f64,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    name: &'static str,
    password: Mutex<String>,
    record: Mutex<Record>,
    is_paused: AtomicBool,
    is_stopped: AtomicBool,
}

/// A text that tells the payloads of one pump apart, before and after the rule `changes`.
pub fn label(payload: &[u8]) -> String {
    match serde_json::from_slice::<serde_json::Value>(payload) {
        Ok(reading) => {
            let number = |field: &str| reading[field].as_f64().unwrap_or(f64::NAN);
            format!(
                "{} C {} bar",
                number("temperature_c"),
                number("pressure_bar")
            )
        }
        Err(_) => payload.escape_ascii().to_string(),
    }
}

impl Pump {
    /// `enter` moves its thread into the network of its site.
    pub fn start(
        name: &'static str,
        password: &str,
        pressure_bar: f64,
        gateway: SocketAddr,
        enter: impl FnOnce() + Send + 'static,
    ) -> Pump {
        let shared = Arc::new(Shared {
            name,
            password: Mutex::new(password.to_owned()),
            record: Mutex::default(),
            is_paused: AtomicBool::new(false),
            is_stopped: AtomicBool::new(false),
        });
        let own = shared.clone();
        let thread = thread::spawn(move || {
            enter();
            own.run(gateway, pressure_bar);
        });
        Pump {
            name,
            pressure_bar,
            shared,
            thread: Some(thread),
        }
    }

    pub fn record(&self) -> Record {
        self.shared.record.lock().unwrap().clone()
    }

    /// It uses this password from its next connection on.
    pub fn set_password(&self, password: &str) {
        password.clone_into(&mut self.shared.password.lock().unwrap());
    }

    /// While it is paused, it begins no further reading.
    pub fn set_paused(&self, is_paused: bool) {
        self.shared.is_paused.store(is_paused, Ordering::Relaxed);
    }

    pub fn stop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap();
    }
}

impl Drop for Pump {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn run(&self, gateway: SocketAddr, pressure_bar: f64) {
        let mut connection = None;
        let mut number = 0;
        while !self.is_stopped.load(Ordering::Relaxed) {
            if self.is_paused.load(Ordering::Relaxed) {
                thread::sleep(INTERVAL / 10);
                continue;
            }
            let Some(mut client) = connection.take().or_else(|| self.connect(gateway)) else {
                thread::sleep(INTERVAL);
                continue;
            };
            if self.report(&mut client, number, pressure_bar).is_err() {
                continue;
            }
            number += 1;
            if self.obey(&mut client) == End::Silent {
                connection = Some(client);
            }
        }
    }

    fn connect(&self, gateway: SocketAddr) -> Option<Client> {
        let password = self.password.lock().unwrap().clone();
        let hello = Hello::v3(self.name).login(self.name, &password);
        let mut hello = hello.persistent();
        // The test skips more time than any keep-alive allows.
        hello.keep_alive_s = 0;
        let mut client = Client::dial(gateway).ok()?;
        let Ok(Packet::Connack {
            code: 0,
            session_present,
            ..
        }) = client.greet(&hello)
        else {
            return None;
        };
        let mut record = self.record.lock().unwrap();
        assert_eq!(session_present, record.connections > 0, "its session");
        if !session_present {
            assert_eq!(client.subscribe(&[(&self.topic("set"), 1)]), [1]);
        }
        record.connections += 1;
        Some(client)
    }

    fn report(&self, client: &mut Client, number: u32, pressure_bar: f64) -> Result<(), End> {
        // The rules skip it, and it stays at the site.
        let is_garbage = (number + 1).is_multiple_of(READINGS_PER_GARBAGE);
        let payload = match is_garbage {
            true => [b"\xff\0 error ", number.to_string().as_bytes()].concat(),
            false => reading(number, pressure_bar).into_bytes(),
        };
        let id = client.publish(&self.topic("state"), &payload, 1, false);
        let answer = client.reason_of(id, TIMEOUT);
        let mut record = self.record.lock().unwrap();
        if let Err(end) = answer {
            record.repeated.push(label(&payload));
            return Err(end);
        }
        record.readings += u64::from(!is_garbage);
        if !is_garbage && number.is_multiple_of(READINGS_PER_CHANGE) {
            record.changes.push(label(&payload));
        }
        Ok(())
    }

    /// Answers commands until the next reading is due, or the connection has ended.
    fn obey(&self, client: &mut Client) -> End {
        loop {
            match client.next(INTERVAL) {
                Ok(Packet::Publish { payload, id, .. }) => {
                    let reply = client.publish(&self.topic("reply"), &payload, 1, false);
                    let command = String::from_utf8(payload).unwrap();
                    self.record.lock().unwrap().commands.push(command);
                    // A command whose answer may be lost has to come again.
                    match client.reason_of(reply, TIMEOUT) {
                        Ok(_) => client.ack(0x40, id),
                        Err(end) => return end,
                    }
                }
                Ok(_) => {}
                Err(end) => return end,
            }
        }
    }

    fn topic(&self, last_level: &str) -> String {
        format!("pumps/{}/{last_level}", self.name)
    }
}

/// No two readings have the same temperature.
fn reading(number: u32, pressure_bar: f64) -> String {
    let step = f64::from(number / READINGS_PER_CHANGE);
    let drift = f64::from(number % READINGS_PER_CHANGE);
    let reading = serde_json::json!({
        "state": "running",
        "temperature_c": 20.0 + 3.0 * step + 0.25 * drift,
        "pressure_bar": if number == PEAK { pressure_bar + PEAK_BAR } else { pressure_bar },
        "flow_l_min": 200 + number % 7,
    });
    reading.to_string()
}
