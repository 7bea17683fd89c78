//! An MQTT client that behaves as real ones do, on a thread of its own.
//!
//! It reconnects for ever, repeats unanswered packets (PUBLISH with DUP, and PUBREL), and remembers
//! the ids of QoS 2 messages until their release. If it has a will, it retains `online N` on each
//! connection N, whose will is `offline N`. This file has the test's side, `connection` the thread.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use super::connection::Connector;
use super::history::History;
use crate::plant::Plant;
use test_support::gateways::AGREED;
use test_support::lan::CLIENTS;
use test_support::notebook::Notebook;
use test_support::wait_until;

/// The way a device chooses its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conduct {
    /// It only returns to the gateway that it was sent to.
    Stays,
    /// It tries the next gateway when a connection fails.
    FailsOver,
    /// It also moves for no reason, and often gives up on a CONNECT within milliseconds.
    Roams,
}

/// The settings of a device.
#[derive(Clone, Debug)]
pub struct Profile {
    /// The client id.
    pub name: String,
    /// 4 = MQTT 3.1.1, 5 = MQTT 5.
    pub version: u8,
    pub keeps_session: bool,
    pub has_will: bool,
    /// It subscribes to this once, and relies on its session from then on.
    pub filter: Option<String>,
    /// The QoS of its subscription and of its numbered messages.
    pub qos: u8,
    /// The time between its numbered messages, if it publishes any by itself.
    pub period: Option<Duration>,
    pub conduct: Conduct,
}

impl Profile {
    /// An MQTT 3.1.1 client with a persistent session, at QoS 2, that does nothing by itself.
    pub fn new(name: &str) -> Profile {
        Profile {
            name: name.to_owned(),
            version: 4,
            keeps_session: true,
            has_will: false,
            filter: None,
            qos: 2,
            period: None,
            conduct: Conduct::Stays,
        }
    }

    /// The same with a subscription.
    pub fn subscriber(name: &str, filter: &str) -> Profile {
        Profile {
            filter: Some(filter.to_owned()),
            ..Profile::new(name)
        }
    }

    /// The topic of its will.
    pub fn status_topic(&self) -> String {
        format!("status/{}", self.name)
    }
}

/// An instruction of the test, which ends the current connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Close the socket without a DISCONNECT, and connect to this gateway.
    GoTo(u8),
    /// Send a CONNECT to `first`, give up after `timeout`, and connect to `then`.
    Try {
        first: u8,
        timeout: Duration,
        then: u8,
    },
    /// Send a DISCONNECT, and stay away.
    Leave,
    /// Close the socket without a DISCONNECT, and end the thread.
    Die,
}

/// A message that was not sent yet.
pub struct Message {
    pub topic: String,
    pub payload: String,
    pub qos: u8,
    pub retain: bool,
}

/// The knowledge of a device, shared between its thread and the test.
#[derive(Default)]
pub struct State {
    pub order: Option<Order>,
    /// The gateway that has accepted the current connection.
    pub connected_to: Option<u8>,
    /// While this is set, it publishes its numbered messages, and roams if that is its conduct.
    pub is_busy: bool,
    pub awaits_suback: bool,
    /// The number of QoS 2 messages that it has received and that were not released yet.
    pub unreleased: usize,
    pub queue: VecDeque<Message>,
    pub notebook: Notebook,
    /// The number of CONNECT packets that it has sent.
    pub connects: u32,
    /// A line for each CONNACK that denied a session which the device had.
    pub sessions_gone: Vec<String>,
    /// A line for each message or subscription that was refused.
    pub refusals: Vec<String>,
    pub history: History,
}

impl State {
    /// Whether it is connected, and no exchange is unfinished.
    pub fn is_idle(&self) -> bool {
        let in_flight = self.queue.len() + self.notebook.in_flight() + self.unreleased;
        self.connected_to.is_some() && self.order.is_none() && !self.awaits_suback && in_flight == 0
    }

    /// The payloads that it has received, in their order.
    pub fn received(&self) -> Vec<String> {
        let all = self.notebook.received.iter();
        all.map(|one| text(&one.payload)).collect()
    }
}

/// A device that runs. Dropped, it dies without a DISCONNECT.
pub struct Device {
    pub profile: Profile,
    state: Arc<Mutex<State>>,
    thread: Option<JoinHandle<()>>,
}

impl Device {
    /// Starts a device that connects to the gateway at `place`.
    pub fn start(plant: &mut Plant, profile: Profile, place: u8) -> Device {
        let state = Arc::new(Mutex::new(State {
            order: Some(Order::GoTo(place)),
            notebook: Notebook::new(profile.version),
            ..State::default()
        }));
        let gateways = plant.places.len() as u8;
        let connector = Connector::new(profile.clone(), state.clone(), gateways, plant.rng.fork());
        let enter = plant.lan.entrance(CLIENTS);
        let thread = Some(std::thread::spawn(move || {
            enter();
            connector.run();
        }));
        Device {
            profile,
            state,
            thread,
        }
    }

    /// Starts one, and waits until it is connected, subscribed and announced.
    pub fn ready(plant: &mut Plant, profile: Profile, place: u8) -> Device {
        let device = Device::start(plant, profile, place);
        device.wait_until_idle();
        device
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn order(&self, order: Order) {
        self.state().order = Some(order);
    }

    /// Sends a DISCONNECT, and waits until the connection is closed.
    pub fn leave(&self) {
        self.order(Order::Leave);
        self.wait_until("has left", |state| state.order.is_none());
    }

    /// Queues a message at the QoS of the profile.
    pub fn publish(&self, topic: &str, payload: &str) {
        self.queue(topic, payload, self.profile.qos, false);
    }

    /// Retains a message at QoS 1, and waits for its PUBACK.
    pub fn retain(&self, topic: &str, payload: &str) {
        self.queue(topic, payload, 1, true);
        self.wait_until_idle();
    }

    fn queue(&self, topic: &str, payload: &str, qos: u8, retain: bool) {
        self.state().queue.push_back(Message {
            topic: topic.to_owned(),
            payload: payload.to_owned(),
            qos,
            retain,
        });
    }

    pub fn wait_until_idle(&self) {
        self.wait_until("is connected and has all its answers", State::is_idle);
    }

    /// Waits until it has received a message with this payload.
    pub fn wait_for(&self, payload: &str) {
        self.wait_until(&format!("receives {payload:?}"), |state| {
            let mut received = state.notebook.received.iter();
            received.any(|one| one.payload == payload.as_bytes())
        });
    }

    pub fn wait_until(&self, what: &str, is_so: impl Fn(&State) -> bool) {
        let what = format!("{} {what}", self.profile.name);
        wait_until(&what, AGREED, || is_so(&self.state()));
    }

    /// Its last connections and the packets of one message, for the text of a failure.
    pub fn story(&self, message: &str) -> String {
        let excerpt = self.state().history.excerpt(message);
        format!("history of {}:\n{excerpt}", self.profile.name)
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        self.order(Order::Die);
        let ended = self.thread.take().map(JoinHandle::join);
        let has_failed = ended.is_some_and(|ended| ended.is_err());
        assert!(!has_failed || std::thread::panicking(), "a device failed");
    }
}

pub fn text(payload: &[u8]) -> String {
    String::from_utf8_lossy(payload).into_owned()
}
