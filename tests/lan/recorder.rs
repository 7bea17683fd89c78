//! A subscriber that acknowledges in a thread of its own, and remembers all that it gets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use test_support::gateways::AGREED;
use test_support::lan::{CLIENTS, Lan};
use test_support::mqtt::{Client, End, Hello, Packet};

use crate::plant::Plant;

/// A repeat comes within this time of the message that calls for it.
pub const REPEATED_WITHIN: Duration = Duration::from_secs(2);

/// The payloads of each topic, in their order.
pub type Messages = BTreeMap<String, Vec<String>>;

/// Dropped, it ends its connection.
pub struct Recorder(Arc<Mutex<Messages>>);

impl Recorder {
    pub fn start(plant: &Plant, place: u8, mut hello: Hello, filter: (&str, u8)) -> Recorder {
        hello.keep_alive_s = 0;
        let connect = || Client::connect(Lan::door(place), &hello);
        Recorder::of(plant.lan.run_at(CLIENTS, connect), filter)
    }

    pub fn of(mut client: Client, filter: (&str, u8)) -> Recorder {
        assert_eq!(client.subscribe(&[filter]), [filter.1]);
        let messages = Arc::new(Mutex::default());
        let shared = messages.clone();
        spawn(move || {
            while Arc::strong_count(&shared) > 1 {
                match client.next(Duration::from_millis(200)) {
                    Ok(packet) => handle(&mut client, packet, &mut shared.lock().unwrap()),
                    Err(End::Silent) => {}
                    Err(End::Closed) => return,
                }
            }
        });
        Recorder(messages)
    }

    pub fn messages(&self) -> Messages {
        self.0.lock().unwrap().clone()
    }

    pub fn payloads(&self, topic: &str) -> Vec<String> {
        self.messages().remove(topic).unwrap_or_default()
    }

    /// The payloads of a topic, once it has had this many and no repeat has come for some time.
    #[track_caller]
    pub fn settled(&self, topic: &str, count: usize) -> Vec<String> {
        let begun = Instant::now();
        loop {
            let before = self.payloads(topic);
            sleep(REPEATED_WITHIN);
            if before.len() >= count && self.payloads(topic) == before {
                return before;
            }
            assert!(begun.elapsed() < AGREED / 2, "{topic} has only {before:?}");
        }
    }
}

fn handle(client: &mut Client, packet: Packet, messages: &mut Messages) {
    match packet {
        Packet::Publish {
            topic,
            payload,
            qos,
            id,
            ..
        } => {
            let payload = String::from_utf8(payload).unwrap();
            messages.entry(topic).or_default().push(payload);
            match qos {
                1 => client.ack(0x40, id),
                2 => client.ack(0x50, id),
                _ => {}
            }
        }
        Packet::Pubrel { id } => client.ack(0x70, id),
        _ => {}
    }
}
