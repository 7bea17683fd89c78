//! A greenhouse whose setpoint and permits change rarely, and the oracle of their last values.
//!
//! They are in a topic that retention and floods empty. `edge-broker last` and a rule with `latest`
//! must still give the newest message of each, or nothing once that has expired.

use std::net::SocketAddr;

use fastrand::Rng;
use test_support::gateway::Gateway;
use test_support::mqtt::{Hello, Packet, SOON};

use crate::clients::connect;
use crate::oracle::Time;

pub const CONFIG: &str = r#"
[[route]]
filter = "green/#"
topic = "green"
forward = false
[[rule]]
name = "green"
from = "actions"
where = "topic = 'oven/question'"
publish = "'oven/answer/' || payload.name"
payload = "coalesce(latest('green/' || payload.name), 'nothing')"
expiry_s = 0
"#;

const HOUR_S: u32 = 3600;
/// Each name below `green/`, whether it is retained, and the expiry intervals of its messages.
const TOPICS: [(&str, bool, &[Option<u32>]); 3] = [
    ("setpoint", false, &[None]),
    ("permit", true, &[Some(6 * HOUR_S), Some(480 * HOUR_S)]),
    (
        "pass",
        false,
        &[None, Some(72 * HOUR_S), Some(960 * HOUR_S)],
    ),
];
/// A topic changes in one of so many rounds.
const ROUNDS_PER_CHANGE: u8 = 12;
/// A busy machine may take so long to store a message, or to answer.
const UNSURE_MS: i64 = 120_000;

struct Sent {
    payload: String,
    at: Time,
    expiry_s: Option<u32>,
    /// Whether all dates have been right since. Otherwise it may expire early or late.
    is_dated: bool,
}

impl Sent {
    fn allows(&self, value: Option<&str>, now: Time) -> bool {
        let left_ms = |expiry_s| i64::from(expiry_s) * 1000 - (now.true_ms - self.at.true_ms);
        match (value, self.expiry_s.map(left_ms)) {
            (Some(payload), _) if payload != self.payload => false,
            (_, None) => value.is_some(),
            (Some(_), Some(left_ms)) => left_ms > -UNSURE_MS || !self.is_dated,
            (None, Some(left_ms)) => left_ms < UNSURE_MS || !self.is_dated,
        }
    }
}

pub struct Greenhouse {
    rng: Rng,
    /// For each topic, the last acknowledged message and those after it.
    sent: [Vec<Sent>; 3],
    count: usize,
    /// How often a value was older than the retention of its topic, and how often it had expired.
    outlasted: usize,
    expired: usize,
}

impl Greenhouse {
    pub fn new(seed: u64) -> Greenhouse {
        Greenhouse {
            rng: Rng::with_seed(seed),
            sent: Default::default(),
            count: 0,
            outlasted: 0,
            expired: 0,
        }
    }

    pub fn note_wrong_date(&mut self) {
        (self.sent.iter_mut().flatten()).for_each(|it| it.is_dated = false);
    }

    /// Publishes on some of the topics.
    pub fn change(&mut self, address: SocketAddr, now: Time) -> Result<(), String> {
        let (mut client, _) = connect(address, &Hello::v5("greenhouse"))?;
        for ((name, retain, expiries), sent) in TOPICS.into_iter().zip(&mut self.sent) {
            if self.rng.u8(..ROUNDS_PER_CHANGE) > 0 && !sent.is_empty() {
                continue;
            }
            self.count += 1;
            let one = Sent {
                payload: format!("value{}", self.count),
                at: now,
                expiry_s: expiries[self.rng.usize(..expiries.len())],
                is_dated: true,
            };
            let (topic, payload) = (format!("green/{name}"), one.payload.as_bytes());
            let id = client.publish_expiring(&topic, payload, retain, one.expiry_s);
            sent.push(one);
            match client.reason_of(id, SOON) {
                Ok(..0x80) => _ = sent.drain(..sent.len() - 1),
                Ok(_) => _ = sent.pop(),
                Err(end) => return Err(format!("the greenhouse has no answer: {end:?}")),
            }
        }
        Ok(())
    }

    /// Asks both readers at a gateway.
    pub fn judge(&mut self, gateway: &Gateway, now: Time) -> Result<(), String> {
        let printed = gateway.run(&["last", "green/#"]).stdout;
        let printed = String::from_utf8(printed).unwrap();
        for ((name, ..), sent) in TOPICS.into_iter().zip(&self.sent) {
            let topic = format!(" green/{name} ");
            let last = printed
                .lines()
                .find_map(|it| Some(it.split_once(&topic)?.1));
            let mut answers = vec![("last", last)];
            let latest = ask_rule(gateway.mqtt(), name)?;
            answers
                .extend((latest.as_deref()).map(|it| ("latest", (it != "nothing").then_some(it))));
            for (reader, value) in answers {
                if !sent.iter().any(|it| it.allows(value, now)) {
                    let due =
                        Vec::from_iter(sent.iter().map(|it| (&it.payload, it.at, it.expiry_s)));
                    return Err(format!("{reader} gives {value:?} for{topic}after {due:?}"));
                }
            }
            let is_old = sent
                .iter()
                .all(|it| now.ran_ms - it.at.ran_ms > 8 * 86_400_000);
            self.outlasted += usize::from(last.is_some() && is_old);
            self.expired += usize::from(last.is_none());
        }
        Ok(())
    }

    pub fn summary(&self) -> String {
        let (outlasted, expired) = (self.outlasted, self.expired);
        assert!(
            outlasted > 0 && expired > 0,
            "the year has not tried last values"
        );
        format!("{outlasted} last values beyond retention, {expired} expired ones")
    }
}

/// The rule's answer, or `None` if a full log refuses the question.
fn ask_rule(address: SocketAddr, name: &str) -> Result<Option<String>, String> {
    let (mut client, _) = connect(address, &Hello::v5("gardener"))?;
    client.subscribe(&[(&format!("oven/answer/{name}"), 0)]);
    let question = format!(r#"{{"name":"{name}"}}"#);
    client.publish("oven/question", question.as_bytes(), 1, false);
    loop {
        match client.next(SOON) {
            Ok(Packet::Publish { payload, .. }) => return Ok(String::from_utf8(payload).ok()),
            Ok(packet) if packet.is_taken() => {}
            Ok(_) => return Ok(None),
            Err(end) => return Err(format!("the rule has no answer for {name}: {end:?}")),
        }
    }
}
