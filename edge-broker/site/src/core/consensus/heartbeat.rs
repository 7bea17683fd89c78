//! Sends and tracks hellos ([`Hello`]), the heartbeats in which each gateway reports its state to
//! the others.
//!
//! Hellos go to every member three times a second. They are independent of Raft, so they still flow
//! while a gateway is copying the log and exchanges no Raft messages with the leader. All times are
//! measured by this gateway's own clock.
//!
//! Only a hello counts as a sign of life. So one is also sent at once when a link opens or the
//! leader changes, or a gateway that is back would seem absent until its next one.
//!
//! A hello includes the sender's *reign*: the number of times, according to its log, that an
//! operator has promoted a gateway. A gateway with a lower reign than another has missed a
//! promotion.

use std::collections::{BTreeMap, BTreeSet};

use edge_log::TopicPartition;

use super::{Consensus, LocalState};
use crate::core::{Disk, Hello, Outbox, Output, PeerMessage, Replica, Room};
use crate::model::collect::CollectTree;
use crate::model::{Control, Level, Member, Now, Reached};

const HELLO_MS: u64 = 250;

/// How long a hello waits to share a packet with Raft's next heartbeat or heartbeat response.
const PIGGYBACK_MS: u64 = 330;

/// The minimum interval between the messages of `send_recovery_hints`.
const HINT_INTERVAL_MS: u64 = 1000;

/// A gateway that has sent no hello for this long is considered away.
pub const AWAY_MS: u64 = 1000;

/// After a silence of this length, a gateway's link may deliver old messages for as long again.
const SILENCE_MS: u64 = 2000;

/// The last hello of a gateway.
#[derive(Clone, Debug)]
pub struct Heard {
    /// When the hello arrived, in milliseconds since boot.
    pub at_ms: u64,
    /// The hello that was received.
    pub hello: Hello,
    /// When the hello arrived, counting only time in which this process was running.
    pub(super) uptime_ms: u64,
    /// When the first hello after a long silence arrived, in milliseconds since boot.
    back_at_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Heartbeats {
    pub(super) heard: BTreeMap<u64, Heard>,
    /// The progress that the other gateways reported.
    pub(super) reached: BTreeMap<u64, Reached>,
    /// When the progress of all gateways was last due to be written to the log.
    pub(super) written_ms: u64,
    /// When `send_recovery_hints` last sent a message.
    hinted_at_ms: u64,
    /// The member list as reported by another gateway, with the index of its last change.
    gateways: (u64, BTreeMap<u64, Member>),
    /// When the next hello is due.
    due_ms: u64,
    /// The last leader that this gateway knew when it sent a hello, with its term.
    greeted_leader: Option<(u64, u64)>,
    /// When a working leader was last seen, counting only time in which this process was running.
    leader_seen_ms: u64,
    /// Whether a Raft heartbeat or its response is about to be sent, so that a hello can share its
    /// packet.
    pub(super) can_piggyback: bool,
}

impl Consensus {
    /// Makes a hello due now.
    pub fn hasten_hello(&mut self) {
        self.heartbeats.due_ms = 0;
    }

    /// Sends a hello to all other gateways if one is due. Returns control entries for the log.
    pub fn send_hellos<T>(
        &mut self,
        now: Now,
        local: LocalState,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) -> Vec<Control> {
        if let Some(leader) = self.leader()
            && self.heartbeats.greeted_leader.replace(leader) != Some(leader)
        {
            self.hasten_hello();
        }
        let piggybacks = std::mem::take(&mut self.heartbeats.can_piggyback);
        if now.mono_ms < self.heartbeats.due_ms && !piggybacks || self.raw.is_none() {
            return Vec::new();
        }
        self.heartbeats.due_ms = now.mono_ms + if piggybacks { PIGGYBACK_MS } else { HELLO_MS };
        let notes = self.progress_entries(now, local, replica, disk);
        let mut hello = self.hello(now, local, replica, disk);
        // Include gateways that joined while this one was away, and so are not in its log yet.
        let heard = self.present(now);
        let (voters, learners) = self.newest_members(replica);
        let others = voters.into_iter().chain(learners);
        let others: BTreeSet<u64> = others.chain(heard.map(|(id, _)| id)).collect_tree();
        for id in others.into_iter().filter(|id| *id != self.id) {
            hello.known = self.known_progress(id, replica);
            out.send_to(id, PeerMessage::Hello(hello.clone()));
        }
        notes
    }

    /// Builds the part of a hello that is the same for all recipients.
    fn hello(&self, now: Now, local: LocalState, replica: &Replica, disk: &Disk) -> Hello {
        Hello {
            level: replica.config.site.level,
            durable_index: disk.durable_index(),
            applied_index: replica.state.applied_index,
            is_full: disk.no_space(),
            room: Room::of(disk.usage()),
            first_index: self.first_index(),
            serves_copy: self.serves_copy(now),
            spools: local.spools,
            is_stuck: local.is_stuck || replica.halted.is_some(),
            is_whole: disk.is_checked() && self.damage.is_none(),
            generation: self.generation(replica),
            reign: replica.state.members.line.reign(),
            reached: self.reached(replica, disk),
            known: None,
        }
    }

    /// Stores a received hello. Returns whether this gateway must halt, because an operator has
    /// promoted another one.
    pub fn handle_hello(&mut self, now: Now, from: u64, hello: Hello, replica: &Replica) -> bool {
        let is_deposed = hello.reign > replica.state.members.line.reign() && self.is_alone(replica);
        let back_at_ms = self.heard(from).and_then(|last| {
            let was_silent = now.mono_ms > last.at_ms + SILENCE_MS;
            was_silent.then_some(now.mono_ms).or(last.back_at_ms)
        });
        let heard = Heard {
            back_at_ms,
            at_ms: now.mono_ms,
            hello,
            uptime_ms: self.elections.uptime_ms,
        };
        self.heartbeats.heard.insert(from, heard);
        is_deposed && replica.halted.is_none()
    }

    /// Sends a member information that it cannot get through the log. If its member list is
    /// outdated, it gets the current one, because it would reject an unknown leader. If its disk is
    /// full, it gets the partitions' start offsets, so that it can free space.
    pub fn send_recovery_hints<T>(
        &mut self,
        now: Now,
        to: u64,
        replica: &Replica,
        out: &mut Outbox<T>,
    ) {
        let (members, heard) = (&replica.state.members, self.heartbeats.heard.get(&to));
        let is_due = now.mono_ms >= self.heartbeats.hinted_at_ms + HINT_INTERVAL_MS;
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
            .then(|| PeerMessage::Starts(replica.state.starts()));
        for message in gateways.into_iter().chain(starts) {
            self.heartbeats.hinted_at_ms = now.mono_ms;
            out.send_to(to, message);
        }
    }

    /// Handles the partition start offsets from another member. If the disk is full, the records
    /// below them are deleted.
    pub fn handle_starts<T>(
        &self,
        peer_starts: &BTreeMap<TopicPartition, i64>,
        replica: &Replica,
        disk: &Disk,
        out: &mut Outbox<T>,
    ) {
        if disk.no_space() {
            let mut starts = replica.state.starts();
            for (tp, start) in &mut starts {
                *start = peer_starts.get(tp).copied().unwrap_or(0).max(*start);
            }
            out.push(Output::Starts(starts));
        }
    }

    /// Handles another member's list of the site's gateways.
    pub fn handle_gateways<T>(
        &mut self,
        changed_index: u64,
        list: BTreeMap<u64, Member>,
        out: &mut Outbox<T>,
    ) {
        if changed_index > self.heartbeats.gateways.0 {
            self.heartbeats.gateways = (changed_index, list);
            out.push(Output::Members);
        }
    }

    /// The gateways of the site according to this log, or to another member if its list is newer.
    pub fn gateways<'a>(&'a self, replica: &'a Replica) -> &'a BTreeMap<u64, Member> {
        let (members, (changed_index, list)) = (&replica.state.members, &self.heartbeats.gateways);
        match *changed_index > members.changed_index {
            true => list,
            false => &members.list,
        }
    }

    /// The last hello of a gateway.
    pub fn heard(&self, id: u64) -> Option<&Heard> {
        self.heartbeats.heard.get(&id)
    }

    /// The last index of this log that another member reported having.
    pub fn copied_index(&self, replica: &Replica) -> u64 {
        let members = &replica.state.members;
        let heard = members.list.keys().filter_map(|id| self.heard(*id));
        // After a manual promotion, another gateway may have different entries at the same indexes.
        let same_reign = heard.filter(|heard| heard.hello.reign == members.line.reign());
        same_reign
            .map(|heard| heard.hello.applied_index)
            .max()
            .unwrap_or(0)
    }

    /// The time since a gateway's last hello. Time in which this process was not running does not
    /// count, because it could not have received any.
    pub fn silent_ms(&self, id: u64) -> u64 {
        let heard_ms = self.heard(id).map_or(0, |heard| heard.uptime_ms);
        self.elections.uptime_ms - heard_ms
    }

    /// The highest format level that all other gateways support. Returns `None` if one of them is
    /// away, or the site is already at this program's level.
    pub fn common_level(&self, replica: &Replica) -> Option<Level> {
        if replica.state.level >= replica.config.site.level {
            return None;
        }
        let members = replica.state.members.list.keys();
        let others = members.filter(|id| **id != self.id);
        // A gateway that is away may come back with an older version.
        let heard = others.map(|id| self.heard(*id).filter(|_| self.silent_ms(*id) < AWAY_MS));
        let levels = heard.map(|heard| heard.map(|heard| heard.hello.level));
        levels.min().flatten()
    }

    /// Whether a gateway's link is just coming back after a long silence.
    pub fn is_returning(&self, now: Now, id: u64) -> bool {
        self.heard(id).is_some_and(|heard| {
            let is_just_back = |at_ms: u64| now.mono_ms < at_ms + SILENCE_MS;
            now.mono_ms > heard.at_ms + SILENCE_MS || heard.back_at_ms.is_some_and(is_just_back)
        })
    }

    /// The gateways that were heard within the last second.
    pub(super) fn present(&self, now: Now) -> impl Iterator<Item = (u64, &Hello)> {
        let heard = self.heartbeats.heard.iter();
        let present = heard.filter(move |(_, heard)| now.mono_ms < heard.at_ms + AWAY_MS);
        present.map(|(id, heard)| (*id, &heard.hello))
    }

    /// The disk space of each gateway that was heard within the last second.
    pub fn peer_space(&self, now: Now) -> impl Iterator<Item = Room> {
        self.present(now).map(|(_, hello)| hello.room)
    }

    /// The smallest `storage.bytes_max` of the other members. One that is away counts as well,
    /// because the log has to fit on its disk when it returns.
    pub fn peer_bytes_max(&self, replica: &Replica) -> Option<u64> {
        let members = replica.state.members.list.keys();
        let heard = members.filter_map(|id| self.heard(*id));
        heard.map(|heard| heard.hello.room.bytes_max).min()
    }

    /// How long this gateway has been without a leader that is able to commit.
    pub fn leaderless_ms(&self) -> u64 {
        self.elections.uptime_ms - self.heartbeats.leader_seen_ms
    }

    /// Updates the time at which a leader able to commit was last seen. A follower uses the
    /// leader's last hello, and the leader uses the hellos of a majority of voters.
    pub fn check_leader(&mut self, replica: &Replica) {
        let silent_ms = |id: u64| match id == self.id {
            true => 0,
            false => self.silent_ms(id),
        };
        let silent_ms = match self.leader() {
            _ if self.is_alone(replica) => 0,
            Some((leader, _)) if leader != self.id => silent_ms(leader),
            Some(_) => {
                let (voters, _) = self.newest_members(replica);
                let mut silences: Vec<u64> = voters.into_iter().map(silent_ms).collect();
                silences.sort_unstable();
                silences.get(silences.len() / 2).copied().unwrap_or(0)
            }
            None => return,
        };
        let at_ms = self.elections.uptime_ms - silent_ms;
        self.heartbeats.leader_seen_ms = at_ms.max(self.heartbeats.leader_seen_ms);
    }
}
