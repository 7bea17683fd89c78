//! Hellos: signs of life between the gateways of a site, and how each of them stands.
//!
//! They go to every member three times a second, also without raft: a gateway that copies the log
//! and a leader that dropped it have nothing else to say to each other. Times are by this gateway's
//! own clock.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::{TopicPartition, Usage};
use serde::{Deserialize, Serialize};

use super::{Output, PeerMessage, SiteCore};
use crate::model::{ApplyError, Level, Member, Now, Reached};

const HELLO_MS: u64 = 250;

/// A hello shares a packet with raft's heartbeat, or the answer. It waits so long for the next.
const RIDE_MS: u64 = 330;

/// A gateway is told this often what its log cannot bring it.
const HELP_MS: u64 = 1000;

/// A gateway that was not heard for so long is away.
pub const AWAY_MS: u64 = 1000;

/// A sign of life.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The entries that its program reads.
    pub level: Level,
    /// Its last index on disk.
    pub durable_index: u64,
    /// Its last index applied.
    pub applied_index: u64,
    /// Its disk takes nothing more.
    pub is_full: bool,
    /// How large the log may be there.
    pub room: Room,
    /// The first entry that raft can bring to others from there.
    pub first_index: u64,
    /// Somebody copies the log from there.
    pub serves_copy: bool,
    /// It keeps messages that the log does not have yet.
    pub spools: bool,
    /// It takes nothing: its disk has not for long, or its log has stopped.
    pub is_stuck: bool,
    /// Its disk has all old records, as far as it knows.
    pub is_whole: bool,
    /// The highest generation of the referee's line that it knows.
    pub generation: u64,
    /// So often a person named the leader, as far as its log knows.
    pub reign: u64,
    /// How far it is; none if its disk cannot keep that.
    pub reached: Option<Reached>,
    /// How far the gateway that hears this was, as far as it knows.
    pub known: Option<Reached>,
}

/// How large a log a disk takes, and how much more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// By its own limit.
    pub bytes_max: u64,
    /// At the moment, beside the files of other programs.
    pub now_bytes_max: u64,
    /// Bytes that may still be appended; 0 = full.
    pub append_bytes_left: u64,
    /// The same by its own limit alone.
    pub own_bytes_left: u64,
}

impl Room {
    fn of(usage: &Usage) -> Room {
        if usage.bytes_max == 0 {
            // Before the first report nothing is known.
            return Room {
                bytes_max: u64::MAX,
                now_bytes_max: u64::MAX,
                append_bytes_left: u64::MAX,
                own_bytes_left: u64::MAX,
            };
        }
        let taken_by_others = usage.own_bytes_left.saturating_sub(usage.append_bytes_left);
        Room {
            bytes_max: usage.bytes_max,
            now_bytes_max: usage.bytes_max.saturating_sub(taken_by_others),
            append_bytes_left: usage.append_bytes_left,
            own_bytes_left: usage.own_bytes_left,
        }
    }

    /// The least of both.
    pub(super) fn min(self, other: Room) -> Room {
        Room {
            bytes_max: self.bytes_max.min(other.bytes_max),
            now_bytes_max: self.now_bytes_max.min(other.now_bytes_max),
            append_bytes_left: self.append_bytes_left.min(other.append_bytes_left),
            own_bytes_left: self.own_bytes_left.min(other.own_bytes_left),
        }
    }
}

/// The last hello of a gateway.
#[derive(Clone, Debug)]
pub struct Heard {
    /// When it came: milliseconds since the boot.
    pub at_ms: u64,
    /// Its words.
    pub hello: Hello,
    /// The same moment, counted in time that this process lived.
    pub(super) lived_ms: u64,
}

#[derive(Default)]
pub(super) struct Hellos {
    pub(super) heard: BTreeMap<u64, Heard>,
    /// How far the others said to be.
    pub(super) reached: BTreeMap<u64, Reached>,
    /// When the log was told the last time how far all are.
    pub(super) written_ms: u64,
    /// When another one was told what its log cannot bring.
    helped_ms: u64,
    /// The gateways by the word of another one, with the index of the last change.
    gateways: (u64, BTreeMap<u64, Member>),
    due_ms: u64,
    /// A heartbeat or its answer is about to leave.
    pub(super) has_ride: bool,
}

impl<T> SiteCore<T> {
    /// Says hello to all others when it is time to.
    pub(super) fn say_hello(&mut self, now: Now) {
        let rides = std::mem::take(&mut self.hellos.has_ride);
        if now.mono_ms < self.hellos.due_ms && !rides || self.raw.is_none() {
            return;
        }
        self.hellos.due_ms = now.mono_ms + if rides { RIDE_MS } else { HELLO_MS };
        self.write_reached(now);
        let hello = self.hello(now);
        // Also to those who came while this gateway was away: its log has not heard of them.
        let heard = self.hellos.heard.iter();
        let heard = heard.filter(|(_, heard)| now.mono_ms < heard.at_ms + AWAY_MS);
        let (voters, learners) = self.newest_members();
        let others = voters.into_iter().chain(learners);
        let others: BTreeSet<u64> = others.chain(heard.map(|(id, _)| *id)).collect();
        for id in others.into_iter().filter(|id| *id != self.store_id) {
            let known = self.known_of(id);
            let hello = Hello {
                known,
                ..hello.clone()
            };
            self.out
                .push_back(Output::Send(id, PeerMessage::Hello(hello)));
        }
    }

    /// A hello for everybody.
    fn hello(&self, now: Now) -> Hello {
        Hello {
            level: self.config.site.level,
            durable_index: self.durable_index,
            applied_index: self.state.applied_index,
            is_full: self.disk.no_room(),
            room: Room::of(&self.disk.usage),
            first_index: self.first_index(),
            serves_copy: self.serves_copy(now),
            spools: self.spools(),
            is_stuck: self.disk_is_stuck(now) || self.halted.is_some(),
            is_whole: self.is_whole(),
            generation: self.generation(),
            reign: self.state.members.line.reign(),
            reached: self.reached(),
            known: None,
        }
    }

    pub(super) fn handle_hello(&mut self, now: Now, from: u64, hello: Hello) {
        let is_overruled = hello.reign > self.state.members.line.reign() && self.is_alone();
        let (reached, known) = (hello.reached, hello.known);
        let heard = Heard {
            at_ms: now.mono_ms,
            hello,
            lived_ms: self.elections.lived_ms,
        };
        self.hellos.heard.insert(from, heard);
        if is_overruled && self.halted.is_none() {
            return self.halt(ApplyError::Overruled, now);
        }
        if let Some(known) = known {
            self.compare_with(now, known);
        }
        if let Some(reached) = reached {
            self.note_reached(from, reached);
        }
        self.help_out(now, from);
        self.raise_level(now);
    }

    /// Tells a member what its log cannot bring it: who is in the site, as it would turn a leader
    /// away that it does not know; and what may go, if it has no room for more.
    fn help_out(&mut self, now: Now, to: u64) {
        let (members, heard) = (&self.state.members, self.hellos.heard.get(&to));
        let is_due = now.mono_ms >= self.hellos.helped_ms + HELP_MS;
        let heard = heard.filter(|_| is_due && members.list.contains_key(&to));
        let Some(Heard { hello, .. }) = heard else {
            return;
        };
        let lacks_members = hello.applied_index < members.changed_index;
        let gateways = lacks_members.then(|| PeerMessage::Gateways {
            changed_index: members.changed_index,
            list: members.list.clone(),
        });
        let starts = hello
            .is_full
            .then(|| PeerMessage::Starts(self.state.starts()));
        for message in gateways.into_iter().chain(starts) {
            self.hellos.helped_ms = now.mono_ms;
            self.out.push_back(Output::Send(to, message));
        }
    }

    /// Another member says what may go, and this disk is full.
    pub(super) fn handle_starts(&mut self, others: &BTreeMap<TopicPartition, i64>) {
        if self.disk.no_room() && !self.leads {
            let mut starts = self.state.starts();
            for (tp, start) in &mut starts {
                *start = others.get(tp).copied().unwrap_or(0).max(*start);
            }
            self.out.push_back(Output::Starts(starts));
        }
    }

    /// Another member says who is in the site.
    pub(super) fn handle_gateways(&mut self, changed_index: u64, list: BTreeMap<u64, Member>) {
        if changed_index > self.hellos.gateways.0 {
            self.hellos.gateways = (changed_index, list);
            self.out.push_back(Output::Members);
        }
    }

    /// The gateways of the site, by this log or by the word of a member that knows more.
    pub fn gateways(&self) -> &BTreeMap<u64, Member> {
        let (members, (changed_index, list)) = (&self.state.members, &self.hellos.gateways);
        match *changed_index > members.changed_index {
            true => list,
            false => &members.list,
        }
    }

    /// The last hello of a gateway.
    pub fn heard(&self, id: u64) -> Option<&Heard> {
        self.hellos.heard.get(&id)
    }

    /// The last index of this log that another member said to have.
    pub fn copied_index(&self) -> u64 {
        let members = &self.state.members;
        let hellos = members.list.keys().filter_map(|id| self.heard(*id));
        // After a person's word another gateway may have other entries at the same indexes.
        let same = hellos.filter(|heard| heard.hello.reign == members.line.reign());
        same.map(|heard| heard.hello.applied_index)
            .max()
            .unwrap_or(0)
    }

    /// Time since the last hello of a gateway. Time in which this process stood still does not
    /// count: it could have heard nobody.
    pub(super) fn silent_ms(&self, id: u64) -> u64 {
        let heard_ms = self.heard(id).map_or(0, |heard| heard.lived_ms);
        self.elections.lived_ms - heard_ms
    }

    /// Once all gateways read the entries of a level, the leader may write them.
    fn raise_level(&mut self, now: Now) {
        if !self.leads || self.state.level >= self.config.site.level {
            return;
        }
        let others = self
            .state
            .members
            .list
            .keys()
            .filter(|id| **id != self.store_id);
        // One that is away may come back with an older program.
        let heard = others.map(|id| self.heard(*id).filter(|_| self.silent_ms(*id) < AWAY_MS));
        let levels = heard.map(|heard| heard.map(|heard| heard.hello.level));
        let lowest = levels.min().flatten();
        if let Some(lowest) = lowest {
            self.handle_level(now, lowest.min(self.config.site.level));
        }
    }
}
