//! What one client has sent and got, and what it is told to do. Its thread shares it with the test.

use std::collections::BTreeMap;
use std::time::Instant;

use super::cast::Profile;
use crate::sessions::history::time_of_day;

pub struct Journal {
    pub profile: Profile,
    pub orders: Orders,
    pub events: Vec<Event>,
    /// The messages that it has published, in their order.
    pub messages: Vec<Message>,
    /// The last payload that it got on each topic. A clean session starts without any.
    pub ends: BTreeMap<String, String>,
    /// The first SUBACK of its present session.
    pub subscribed_at: Option<Instant>,
    /// The gateway and the start of each connection that may hold its will. Those are the last one
    /// that was accepted, and the unanswered ones around it, whose claims can win in the log.
    pub last_visits: Vec<(u8, Instant)>,
    /// The start of the last connection that was accepted.
    pub accepted_at: Option<Instant>,
    /// Whether it is connected, and has all the answers that it waits for.
    pub is_idle: bool,
    pub is_dead: bool,
    /// By then the gateways have noticed the end of each connection that had a will.
    pub wills_due_at: Instant,
}

pub struct Orders {
    pub round: u32,
    /// Whether a restless client drops its connections now.
    pub is_busy: bool,
    /// The topics that have not fallen silent yet.
    pub speaking: Vec<Speaking>,
    pub dies_at: Option<Instant>,
}

pub struct Speaking {
    pub topic: String,
    /// When its next message is due. One that is due while the client is away is sent afterwards.
    pub next_at: Instant,
    pub silent_at: Instant,
}

pub struct Message {
    pub topic: String,
    /// No other message of the topic has the same one.
    pub payload: String,
    pub first_sent_at: Instant,
    pub is_acknowledged: bool,
    /// The gateway and the end of each connection on which it was sent and got no PUBACK.
    pub unanswered: Vec<(u8, Instant)>,
}

pub struct Event {
    pub at: Instant,
    pub time_of_day: String,
    pub what: What,
}

pub enum What {
    /// Something has happened to a connection.
    Connection(String),
    /// A gateway has refused something, or has lost a session.
    Wrong(String),
    /// A PUBLISH was sent, or its PUBACK came.
    Exchange {
        topic: String,
        payload: String,
        packet: &'static str,
    },
    Delivery {
        topic: String,
        payload: String,
        qos: u8,
        dup: bool,
        retain: bool,
    },
}

impl Journal {
    pub fn new(profile: Profile, round: u32) -> Journal {
        Journal {
            profile,
            orders: Orders {
                round,
                is_busy: false,
                speaking: Vec::new(),
                dies_at: None,
            },
            events: Vec::new(),
            messages: Vec::new(),
            ends: BTreeMap::new(),
            subscribed_at: None,
            last_visits: Vec::new(),
            accepted_at: None,
            is_idle: false,
            is_dead: false,
            wills_due_at: Instant::now(),
        }
    }

    pub fn note(&mut self, what: What) {
        self.events.push(Event {
            at: Instant::now(),
            time_of_day: time_of_day(),
            what,
        });
    }

    /// Notes a packet that belongs to one of its own messages.
    pub fn note_exchange(&mut self, index: usize, packet: &'static str) {
        let Message { topic, payload, .. } = &self.messages[index];
        let (topic, payload) = (topic.clone(), payload.clone());
        self.note(What::Exchange {
            topic,
            payload,
            packet,
        });
    }

    /// Writes down the next message of a topic, and returns its index.
    pub fn add_message(&mut self, topic: String, word: &str) -> usize {
        let index = self.messages.len();
        self.messages.push(Message {
            topic,
            payload: format!("{word} {index} of round {}", self.orders.round),
            first_sent_at: Instant::now(),
            is_acknowledged: false,
            unanswered: Vec::new(),
        });
        self.is_idle = false;
        index
    }

    pub fn events_since(&self, moment: Instant) -> &[Event] {
        &self.events[self.events.partition_point(|event| event.at < moment)..]
    }

    /// Whether it will do nothing more by itself.
    pub fn is_at_rest(&self) -> bool {
        let Orders {
            speaking, dies_at, ..
        } = &self.orders;
        self.is_dead || (self.is_idle && speaking.is_empty() && dies_at.is_none())
    }
}

impl What {
    /// The topic and the payload of the message that it is about.
    pub fn message(&self) -> Option<(&str, &str)> {
        match self {
            What::Connection(_) | What::Wrong(_) => None,
            What::Exchange { topic, payload, .. } | What::Delivery { topic, payload, .. } => {
                Some((topic, payload))
            }
        }
    }
}
