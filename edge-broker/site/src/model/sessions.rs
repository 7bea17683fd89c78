//! Persistent sessions of devices, which record where in the log each device's pending commands
//! begin. A device is a microcontroller that runs `firmware-client`, and its *commands* are the
//! messages on the MQTT topics that it subscribes to. The sessions of MQTT clients are in
//! `clients`.
//!
//! ```text
//! device/press-7   dev/press-7/set   from (frame 812, mqtt[0], 41) on, last executed: 6
//! device/press-8   dev/press-8/set   from the first frame that is not scanned
//! scanned: all frames before 1204
//! ```
//! A session stores a position in the log instead of the commands themselves. One shared scan of
//! the log finds the commands of all devices. Most devices have none pending and share the position
//! of that scan, called the *mark*, so that a restart does not have to read the log from the oldest
//! position of any device.
//!
//! In a site of several gateways, a session belongs to the gateway to which its device last
//! connected. Each gateway has its own mark, which applies only to its own devices.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::model::committed_frame::LogPosition;

/// The persistent session of a device, which may be offline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The MQTT topic filters that the device subscribes to.
    pub filters: Vec<String>,
    /// The position of the first command that may be pending. `None` means the mark, which is the
    /// first frame that has not been scanned.
    pub place: Option<LogPosition>,
    /// The sequence number of the last command that the device carried out, or 0 if there is none.
    pub done: u32,
}

/// The device sessions in the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sessions {
    /// The sessions by client name, such as `device/press-7`.
    by_client: BTreeMap<String, Session>,
    /// The default mark. All frames before this one have been scanned for pending commands.
    looked_to: u64,
    /// The marks that replace `looked_to` for individual gateways, by store id.
    #[serde(skip)]
    marks: BTreeMap<u64, u64>,
    /// The gateway that has each session. A session without an entry is on all gateways.
    #[serde(skip)]
    gateways: BTreeMap<String, u64>,
    /// See [`Sessions::jumped_at`]. Stored from log level 8 on.
    #[serde(skip)]
    pub(crate) jumps: BTreeMap<String, u64>,
}

impl Sessions {
    /// Returns the session of a client.
    pub fn get(&self, client: &str) -> Option<&Session> {
        self.by_client.get(client)
    }

    /// The first frame that no gateway has scanned for pending commands.
    pub fn looked_to(&self) -> u64 {
        let marks = self.marks.values().copied();
        marks.max().unwrap_or(0).max(self.looked_to)
    }

    /// Returns all sessions, each with its position.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Session, LogPosition)> {
        let sessions = self.by_client.iter();
        sessions.map(|(client, session)| {
            let position = self.position_of(client, session);
            (client.as_str(), session, position)
        })
    }

    /// The position of a client's session.
    pub(crate) fn position(&self, client: &str) -> Option<LogPosition> {
        Some(self.position_of(client, self.get(client)?))
    }

    fn position_of(&self, client: &str, session: &Session) -> LogPosition {
        let mark = || LogPosition::start_of(self.mark_of(self.gateway_of(client)));
        session.place.unwrap_or_else(mark)
    }

    /// The gateway that has a session. 0 means that none has it, or its site has one gateway.
    pub fn gateway_of(&self, client: &str) -> u64 {
        self.gateways.get(client).copied().unwrap_or(0)
    }

    /// The index of the last frame before the log *jumped*, or `None` if it has not jumped since
    /// the session was last stored.
    ///
    /// The log jumps when it continues after losing its newest frames, as after a restore or a disk
    /// failure: all offsets skip ahead. The device may have carried out commands from the lost
    /// frames, which `done` does not count. It has carried out none that were written after the
    /// jump.
    pub fn jumped_at(&self, client: &str) -> Option<u64> {
        self.jumps.get(client).copied()
    }

    /// Records a jump: the log has lost the frames that once followed `index`. A session keeps the
    /// earliest jump until it is stored again.
    pub(crate) fn note_jump(&mut self, index: u64) {
        for client in self.by_client.keys() {
            self.jumps.entry(client.clone()).or_insert(index);
        }
    }

    fn mark_of(&self, gateway: u64) -> u64 {
        let mark = self.marks.get(&gateway).copied();
        mark.unwrap_or(self.looked_to)
    }

    /// Creates or updates a session, which then belongs to `gateway`. `None` ends the session.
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

    /// Records that a gateway has scanned all frames before `to`, and that of its devices only
    /// those in the sorted list `waiting` have pending commands.
    pub fn looked(&mut self, gateway: u64, to: u64, waiting: &[String]) {
        let before = self.mark_of(gateway);
        if to < before {
            // Old frames are scanned again after a restart.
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
            } else if session.place.is_some_and(|position| position.frame < to) {
                session.place = None;
            }
        }
    }
}

impl Sessions {
    /// Transfers the sessions and the mark of a site's only gateway to its new id.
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

    /// The extra data that is stored for a site: the gateways' marks and each session's gateway.
    pub(crate) fn gateways(&self) -> (&BTreeMap<u64, u64>, &BTreeMap<String, u64>) {
        (&self.marks, &self.gateways)
    }

    /// Restores the data that `gateways` returned.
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
    fn sessions_without_pending_commands_follow_the_mark() {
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
    /// A gateway does not scan for the devices of other gateways, so its mark must not move them.
    #[test]
    fn a_mark_does_not_move_the_sessions_of_other_gateways() {
        let mut sessions = Sessions::default();
        sessions.set(1, "a".into(), session(3));
        sessions.looked(2, 50, &[]);
        let place = |sessions: &Sessions| sessions.iter().next().unwrap().2.frame;
        assert_eq!(place(&sessions), 3);
        sessions.looked(1, 40, &[]);
        assert_eq!((place(&sessions), sessions.looked_to()), (40, 50));
    }
}
