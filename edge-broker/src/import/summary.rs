//! Counts what was imported from another broker, and what was skipped.

use admin::api::TakenOver;
use host::table::{cell, counted};
use serde::Serialize;

/// The kinds of items that can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A retained message.
    Retained,
    /// A persistent session.
    Session,
    /// An undelivered message.
    Waiting,
}

/// The numbers of imported items, and of skipped items by cause.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    /// The number of retained messages imported.
    pub retained: u64,
    /// The number of sessions imported.
    pub sessions: u64,
    /// The number of undelivered messages imported.
    pub waiting: u64,
    /// The items that were skipped.
    pub left_out: Vec<LeftOut>,
}

/// Items of one kind that were skipped for the same reason.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    /// The kind of the items.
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
    /// Counts an item by its outcome. `name` is its topic or client id.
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

    /// Counts a skipped item.
    pub fn leave_out(&mut self, kind: Kind, name: &str, why: &str) {
        let mut existing = self.left_out.iter_mut();
        match existing.find(|one| one.kind == kind && one.why == why) {
            Some(existing) => existing.count += 1,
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
            // The reason may quote a filter from the file, so it is escaped, but not truncated.
            let why = base::escape(&one.why);
            let example = cell(&one.example);
            text += &format!("left out: {counted} ({example}): {why}\n");
        }
        text
    }
}
