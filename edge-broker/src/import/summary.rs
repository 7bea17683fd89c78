//! The account of what came over from another broker, and of what did not.

use admin::api::TakenOver;
use host::table::{cell, counted};
use serde::Serialize;

/// Things that can come over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// The last message of a topic.
    Retained,
    /// Session of a client that may come back.
    Session,
    /// A message that a client has not got.
    Waiting,
}

/// Counts of what came over, and the rest by cause.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    /// Retained messages that came over.
    pub retained: u64,
    /// Sessions that came over.
    pub sessions: u64,
    /// Messages that came over for clients that they waited for.
    pub waiting: u64,
    /// Everything else.
    pub left_out: Vec<LeftOut>,
}

/// Things that did not come over for one cause.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    /// The kind of thing.
    pub kind: Kind,
    /// The cause.
    pub why: String,
    /// How many there are.
    pub count: u64,
    /// The topic or client id of the first one.
    pub example: String,
}

impl Kind {
    fn counted(self, count: u64) -> String {
        let noun = match self {
            Kind::Retained => "retained message",
            Kind::Session => "session",
            Kind::Waiting => "waiting message",
        };
        counted(count, noun)
    }
}

impl Summary {
    /// Counts something by its outcome; `name` is its topic or client id.
    pub fn note(&mut self, kind: Kind, name: &str, outcome: &TakenOver) {
        let why = match outcome {
            TakenOver::Done => {
                let count = match kind {
                    Kind::Retained => &mut self.retained,
                    Kind::Session => &mut self.sessions,
                    Kind::Waiting => &mut self.waiting,
                };
                *count += 1;
                return;
            }
            TakenOver::Known => "the gateway has one already, which stays",
            TakenOver::Refused(why) => why,
        };
        self.leave_out(kind, name, why);
    }

    /// Counts something that does not come over.
    pub fn leave_out(&mut self, kind: Kind, name: &str, why: &str) {
        let mut known = self.left_out.iter_mut();
        match known.find(|one| one.kind == kind && one.why == why) {
            Some(known) => known.count += 1,
            None => self.left_out.push(LeftOut {
                kind,
                why: why.to_owned(),
                count: 1,
                example: name.to_owned(),
            }),
        }
    }

    /// Returns the summary as human-readable text.
    pub fn text(&self) -> String {
        let mut text = format!(
            "taken over: {}, {}, {}\n",
            Kind::Retained.counted(self.retained),
            Kind::Session.counted(self.sessions),
            Kind::Waiting.counted(self.waiting),
        );
        for one in &self.left_out {
            let counted = one.kind.counted(one.count);
            // Whole, but on one line: it may name a filter of the file.
            let why = door::escape(&one.why);
            let example = cell(&one.example);
            text += &format!("left out: {counted} ({example}): {why}\n");
        }
        text
    }
}
