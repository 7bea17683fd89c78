//! The devices of the house, which publish in rounds on a thread of their own and obey commands.
//!
//! Each reading has the number of its round as its value. So it differs from every other, and
//! passes the deadbands. The devices have no keep-alive, because the test skips days.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::json;
use test_support::gateway::get;
use test_support::lan::Lan;
use test_support::mqtt::{Client, End, Hello, Packet};
use test_support::picture;
use test_support::process::TIMEOUT;

use super::setup::PLACE;

const BETWEEN_ROUNDS: Duration = Duration::from_millis(250);

/// The password of each user.
#[derive(Clone)]
pub struct Logins(BTreeMap<String, String>);

impl Logins {
    /// Finds them in the output of `init` and `user add`.
    pub fn printed_in(text: &str) -> Logins {
        let is_password = |word: &str| word.len() == 26 && word.chars().all(char::is_alphanumeric);
        // Each password is repeated in an example.
        let lines = Vec::from_iter(text.lines().filter(|line| !line.contains("-P ")));
        let words = lines.iter().flat_map(|line| line.split_whitespace());
        let passwords = Vec::from_iter(words.filter(|it| is_password(it)));
        let users = ["sensor", "admin", "zigbee", "tasmota", "frigate", "weather"];
        assert_eq!(passwords.len(), users.len(), "{text}");
        let pairs = users.iter().zip(passwords);
        Logins(BTreeMap::from_iter(pairs.map(|(user, password)| {
            (user.to_string(), password.to_owned())
        })))
    }

    pub fn of(&self, user: &str) -> &str {
        &self.0[user]
    }

    pub fn hello(&self, user: &str, id: &str) -> Hello {
        let mut hello = Hello::v3(id).login(user, self.of(user));
        hello.keep_alive_s = 0;
        hello
    }
}

struct Connections {
    zigbee: Client,
    tasmota: Client,
    oven: Client,
    camera: Client,
    /// A display on the wall, which shows the pictures.
    display: Client,
}

pub struct Devices {
    pub logins: Logins,
    /// The temperature that the oven reports. Without one, its thermometer is silent.
    pub oven: Option<u32>,
    /// The readings that were acknowledged, each as its MQTT topic and its number.
    pub acknowledged: Vec<String>,
    /// The readings at QoS 0 since the gateway last started.
    pub unacknowledged: Vec<String>,
    /// The commands that each actuator got, by MQTT topic.
    pub commands: BTreeMap<String, Vec<String>>,
    /// Whether the gateway is about to stop, so that a broken connection is no surprise.
    pub expect_stop: bool,
    /// Whether the card takes nothing or is about to, so that no reading is expected to be stored.
    pub is_card_faulty: bool,
    /// Why a connection broke although the gateway ran.
    pub complaint: Option<String>,
    pub rounds: u32,
    is_lamp_on: bool,
    connections: Option<Connections>,
}

impl Devices {
    /// Connects them. They publish until the result is dropped.
    pub fn start(logins: Logins) -> Arc<Mutex<Devices>> {
        let mut devices = Devices {
            logins,
            oven: None,
            acknowledged: Vec::new(),
            unacknowledged: Vec::new(),
            commands: BTreeMap::new(),
            expect_stop: false,
            is_card_faulty: false,
            complaint: None,
            rounds: 0,
            is_lamp_on: false,
            connections: None,
        };
        devices.connect();
        let shared = Arc::new(Mutex::new(devices));
        let weak = Arc::downgrade(&shared);
        thread::spawn(move || {
            while let Some(devices) = weak.upgrade() {
                if let Ok(mut devices) = devices.lock() {
                    devices.do_round();
                }
                thread::sleep(BETWEEN_ROUNDS);
            }
        });
        shared
    }

    /// Connects them to a gateway that has just started, with the first messages of the real ones.
    pub fn connect(&mut self) {
        let connect = |hello: Hello| Client::connect(Lan::door(PLACE), &hello);
        let hello = |user: &str, id: &str| self.logins.hello(user, id);

        let state = "zigbee2mqtt/bridge/state";
        let offline = r#"{"state":"offline"}"#;
        let mut zigbee = connect(hello("zigbee", "zigbee2mqtt").will(state, offline, 1, true));
        assert_eq!(zigbee.subscribe(&[("zigbee2mqtt/#", 0)]), [0]);
        zigbee.publish(state, br#"{"state":"online"}"#, 0, true);
        let device = json!({ "type": "EndDevice", "definition": "exposes ".repeat(500) });
        let list = json!(vec![device; 80]).to_string();
        zigbee.publish("zigbee2mqtt/bridge/devices", list.as_bytes(), 0, true);

        let will = "tele/boiler/LWT";
        let mut tasmota = connect(hello("tasmota", "DVES_4A21F0").will(will, "Offline", 1, true));
        tasmota.publish(will, b"Online", 0, true);
        tasmota.publish("cmnd/boiler/POWER", b"", 0, false);
        assert_eq!(tasmota.subscribe(&[("cmnd/#", 0)]), [0]);
        let discovery = br#"{"ip":"192.168.1.41","dn":"Boiler","t":"boiler","rl":[1,0,0,0]}"#;
        tasmota.publish("tasmota/discovery/A4CF124A21F0/config", discovery, 0, true);

        let mut display = connect(hello("frigate", "display"));
        assert_eq!(display.subscribe(&[("frigate/+/+/snapshot", 0)]), [0]);
        self.connections = Some(Connections {
            zigbee,
            tasmota,
            oven: connect(hello("sensor", "oven")),
            camera: connect(hello("frigate", "frigate")),
            display,
        });
        self.unacknowledged.clear();
        self.expect_stop = false;
    }

    /// Lets Zigbee2MQTT publish the state of one of its devices.
    pub fn report(&mut self, device: &str, state: &str) {
        let zigbee = &mut self.connections.as_mut().expect("a connection").zigbee;
        zigbee.publish(&format!("zigbee2mqtt/{device}"), state.as_bytes(), 0, false);
    }

    fn do_round(&mut self) {
        let Some(mut connections) = self.connections.take() else {
            return;
        };
        self.rounds += 1;
        match self.publish_and_obey(&mut connections) {
            Ok(()) => self.connections = Some(connections),
            Err(_) if self.expect_stop => {}
            Err(complaint) => self.complaint = Some(complaint),
        }
    }

    fn publish_and_obey(&mut self, to: &mut Connections) -> Result<(), String> {
        let n = self.rounds;
        let snapshot = picture(150_000 + n as usize);
        let camera = format!(
            "frigate/{}/person/snapshot",
            ["door", "yard"][n as usize % 2]
        );
        to.camera.publish(&camera, &snapshot, 0, true);

        let air = json!({ "temperature": n, "humidity": 70.2, "linkquality": 96, "battery": 88 });
        self.send_at_qos0(&mut to.zigbee, "zigbee2mqtt/attic", &air.to_string());
        let sensor = json!({ "Time": "2026-03-02T10:00:00", "DS18B20": { "Temperature": n } });
        self.send_at_qos0(&mut to.tasmota, "tele/boiler/SENSOR", &sensor.to_string());

        if let Some(temp) = self.oven {
            let reading = json!({ "temp": temp, "n": n }).to_string();
            let id = to
                .oven
                .publish("plant/oven/temp", reading.as_bytes(), 1, false);
            match to.oven.reason_of(id, TIMEOUT) {
                Ok(0) if self.is_card_faulty => {}
                Ok(0) => self.acknowledged.push(format!("plant/oven/temp {n}")),
                other => return Err(format!("the oven got {other:?}")),
            }
        }
        self.report_weather()?;

        match to.display.next(TIMEOUT) {
            Ok(Packet::Publish { payload, .. }) if payload == snapshot => {}
            other => {
                return Err(format!(
                    "the display got {:?}",
                    other.map(|_| "another one")
                ));
            }
        }
        for (topic, command) in received(&mut to.zigbee)? {
            if topic.contains("/set") {
                self.commands.entry(topic).or_default().push(command);
            }
        }
        for (topic, command) in received(&mut to.tasmota)? {
            self.switch_plug(&mut to.tasmota, topic, command);
        }
        Ok(())
    }

    fn send_at_qos0(&mut self, client: &mut Client, topic: &str, payload: &str) {
        client.publish(topic, payload.as_bytes(), 0, false);
        if !self.is_card_faulty {
            self.unacknowledged.push(format!("{topic} {}", self.rounds));
        }
    }

    fn report_weather(&mut self) -> Result<(), String> {
        let n = self.rounds;
        let password = self.logins.of("weather");
        let request = format!(
            "/publish/weather?ID=weather&PASSWORD={password}&action=updateraw&dateutc=now\
             &tempf={n}&humidity=81&windspeedmph=3.4&baromin=29.92&softwaretype=EasyWeatherV1.6.4"
        );
        match get(SocketAddr::from((Lan::address(PLACE), 8080)), &request) {
            Ok((200 | 503, _)) if self.is_card_faulty => {}
            Ok((200, _)) => self.acknowledged.push(format!("weather {n}")),
            other => return Err(format!("the weather station got {other:?}")),
        }
        Ok(())
    }

    fn switch_plug(&mut self, tasmota: &mut Client, topic: String, command: String) {
        // An empty command only asks for the state.
        if command.is_empty() {
            return;
        }
        let mut state = command.as_str();
        if command == "TOGGLE" {
            self.is_lamp_on = !self.is_lamp_on;
            state = if self.is_lamp_on { "ON" } else { "OFF" };
        }
        let answer = topic.replace("cmnd/", "stat/");
        let result = json!({ "POWER": state }).to_string();
        tasmota.publish(
            &answer.replace("POWER", "RESULT"),
            result.as_bytes(),
            0,
            false,
        );
        tasmota.publish(&answer, state.as_bytes(), 0, false);
        self.commands.entry(topic).or_default().push(command);
    }
}

/// The topics and payloads that have arrived for a client.
fn received(client: &mut Client) -> Result<Vec<(String, String)>, String> {
    let mut messages = Vec::new();
    loop {
        match client.next(Duration::ZERO) {
            Ok(Packet::Publish { topic, payload, .. }) => {
                messages.push((topic, String::from_utf8_lossy(&payload).into_owned()));
            }
            Err(End::Silent) => return Ok(messages),
            other => return Err(format!("an actuator got {other:?}")),
        }
    }
}
