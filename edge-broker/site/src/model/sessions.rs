//! Sessions: clients that may be away, and where the messages that wait for them begin.
//!
//! ```text
//! device/press-7   dev/press-7/set   from (frame 812, mqtt[0], 41) on, 6 carried out
//! device/press-8   dev/press-8/set   from the frame that was looked at last
//! looked at: all frames before 1204
//! ```
//! A place in the log is kept, never a message. Most clients have nothing waiting: they share one
//! mark, so that a start does not have to read the log from the oldest place of them all.
//!
//! In a site of several gateways the one that a client came to last has its session. Each has a
//! mark of its own, which says nothing about the clients of others.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::committed_frame::LogPosition;

/// A client that may be away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The MQTT topics that it wants messages of.
    pub filters: Vec<String>,
    /// The first message that may wait for it. `None` means the first that nobody looked at.
    pub place: Option<LogPosition>,
    /// Number of the last message that it carried out. 0 means none.
    pub done: u32,
}

/// Part of the state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sessions {
    by_client: BTreeMap<String, Session>,
    /// All frames before this one were looked at…
    looked_to: u64,
    /// …but by these gateways, which have marks of their own.
    #[serde(skip)]
    marks: BTreeMap<u64, u64>,
    /// The gateway that has each session. A session without an entry is on all gateways.
    #[serde(skip)]
    gateways: BTreeMap<String, u64>,
    /// See [`Sessions::jumped_at`]; kept from level 8 on.
    #[serde(skip)]
    pub(crate) jumps: BTreeMap<String, u64>,
}

impl Sessions {
    /// Returns the session of a client.
    pub fn get(&self, client: &str) -> Option<&Session> {
        self.by_client.get(client)
    }

    /// The first frame that nobody looked at.
    pub fn looked_to(&self) -> u64 {
        let marks = self.marks.values().copied();
        marks.max().unwrap_or(0).max(self.looked_to)
    }

    /// Returns all sessions, each with its position.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Session, LogPosition)> {
        let sessions = self.by_client.iter();
        sessions.map(|(client, session)| {
            let mark = || LogPosition::start_of(self.mark_of(self.gateway_of(client)));
            (client.as_str(), session, session.place.unwrap_or_else(mark))
        })
    }

    /// The gateway that has a session. 0 means that none has it, or its site has one gateway.
    pub fn gateway_of(&self, client: &str) -> u64 {
        self.gateways.get(client).copied().unwrap_or(0)
    }

    /// The last frame before the log lost its end, if the session has not been stored since. Its
    /// client may have carried out messages that are in no frame, but none of a later frame.
    pub fn jumped_at(&self, client: &str) -> Option<u64> {
        self.jumps.get(client).copied()
    }

    /// The log goes on after this frame without what once followed it.
    pub(crate) fn note_jump(&mut self, index: u64) {
        for client in self.by_client.keys() {
            self.jumps.entry(client.clone()).or_insert(index);
        }
    }

    fn mark_of(&self, gateway: u64) -> u64 {
        let mark = self.marks.get(&gateway).copied();
        mark.unwrap_or(self.looked_to)
    }

    /// A session begins, moves on, or ends; a gateway says so, which has it from here on.
    pub fn set(&mut self, gateway: u64, client: String, session: Option<Session>) {
        self.gateways.remove(&client);
        self.jumps.remove(&client);
        match session {
            Some(session) => {
                if gateway != 0 {
                    self.gateways.insert(client.clone(), gateway);
                }
                self.by_client.insert(client, session);
            }
            None => drop(self.by_client.remove(&client)),
        }
    }

    /// A gateway looked at all frames before this one, and of its clients only these have something
    /// waiting.
    pub fn looked(&mut self, gateway: u64, to: u64, waiting: &[String]) {
        let before = self.mark_of(gateway);
        if to < before {
            // After a start somebody looks at old frames again.
            return;
        }
        match gateway {
            0 => self.looked_to = to,
            _ => drop(self.marks.insert(gateway, to)),
        }
        let before = LogPosition::start_of(before);
        for (client, session) in &mut self.by_client {
            if self.gateways.get(client).copied().unwrap_or(0) != gateway {
                continue;
            }
            if waiting.binary_search(client).is_ok() {
                session.place.get_or_insert(before);
            } else if session.place.is_some_and(|place| place.frame < to) {
                session.place = None;
            }
        }
    }
}

impl Sessions {
    /// The only gateway has this name from here on: it has all sessions of the other name.
    pub(crate) fn rename_gateway(&mut self, from: u64, to: u64) {
        let mark = self.mark_of(from);
        self.marks.remove(&from);
        self.marks.insert(to, mark);
        for client in self.by_client.keys() {
            let gateway = self.gateways.get(client).copied().unwrap_or(0);
            if gateway == from {
                self.gateways.insert(client.clone(), to);
            }
        }
    }

    /// The part of the stored form that belongs to sites: marks, and who has which session.
    pub(crate) fn gateways(&self) -> (&BTreeMap<u64, u64>, &BTreeMap<String, u64>) {
        (&self.marks, &self.gateways)
    }

    /// Takes that part back.
    pub(crate) fn set_gateways(
        &mut self,
        marks: BTreeMap<u64, u64>,
        gateways: BTreeMap<String, u64>,
    ) {
        (self.marks, self.gateways) = (marks, gateways);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn session(frame: u64) -> Option<Session> {
        Some(Session {
            place: Some(LogPosition::start_of(frame)),
            ..Session::default()
        })
    }

    #[test]
    fn who_has_nothing_waiting_moves_on_with_the_others() {
        let mut sessions = Sessions::default();
        for (client, frame) in [("a", 3), ("b", 4), ("c", 9)] {
            sessions.set(0, client.into(), session(frame));
        }
        sessions.looked(0, 8, &["b".into()]);
        let frames = |sessions: &Sessions| {
            let places = sessions.iter().map(|(_, _, place)| place.frame);
            places.collect::<Vec<_>>()
        };
        assert_eq!(frames(&sessions), [8, 4, 9]);
        sessions.looked(0, 20, &[]);
        assert_eq!(frames(&sessions), [20, 20, 20]);
        sessions.looked(0, 30, &["a".into()]);
        assert_eq!(frames(&sessions), [20, 30, 30], "a message came for it");
        sessions.looked(0, 25, &[]);
        assert_eq!(frames(&sessions), [20, 30, 30], "somebody looks again");
        sessions.set(0, "b".into(), None);
        assert!(sessions.get("b").is_none() && sessions.get("a").is_some());
    }
    /// A gateway that knows nothing of a device said that nothing waits for it.
    #[test]
    fn a_gateway_says_nothing_about_devices_of_others() {
        let mut sessions = Sessions::default();
        sessions.set(1, "a".into(), session(3));
        sessions.looked(2, 50, &[]);
        let place = |sessions: &Sessions| sessions.iter().next().unwrap().2.frame;
        assert_eq!(place(&sessions), 3);
        sessions.looked(1, 40, &[]);
        assert_eq!((place(&sessions), sessions.looked_to()), (40, 50));
    }
}
