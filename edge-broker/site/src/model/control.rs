//! Control entries, which are the state changes that a frame carries alongside its batches.
//!
//! An entry is stored as one byte with the format level needed to read it, followed by its postcard
//! encoding. Variants and fields are append-only. An unreadable entry is never skipped. Applying
//! stops there, because an older program must not guess what a newer one meant.
//!
//! Gateways therefore write no entry above the site's level, which is part of the state:
//!
//! ```text
//! three gateways, one updated   they read 2 1 1   the site stays at 1: no entry of level 2
//! all three updated                       2 2 2   the leader writes `Level 2`, then others of it
//! one gateway                             2       it writes `Level 2` by itself
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use edge_log::{TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::model::age::Moment;
use crate::model::arrival::Late;
use crate::model::clients::ClientChange;
use crate::model::clock::ClockTrust;
use crate::model::coordinated::Decision;
use crate::model::cursor::{
    CENTRAL, CursorChange, CursorConfig, CursorMove, PartitionPlan, join_marks,
};
use crate::model::ledger::LossCause;
pub use crate::model::level::Level;
use crate::model::link_usage::LinkUse;
use crate::model::members::{Member, Reached, Role};
use crate::model::omission::LeftOut;
use crate::model::referee::Line;
use crate::model::resend::ResendChange;
use crate::model::sessions::Session;
use crate::model::topics::TopicConfig;

/// One change of the state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Control {
    /// Creates a topic.
    TopicCreated {
        /// The topic's id, which the proposer chooses and which is never reused.
        id: TopicId,
        /// The topic's name, which is unique among existing topics.
        name: String,
        /// The number of partitions.
        partitions: u32,
        /// All settings.
        config: TopicConfig,
    },
    /// Changes a topic's settings or adds partitions.
    TopicAltered {
        /// The topic's id.
        id: TopicId,
        /// The number of partitions, which never decreases.
        partitions: u32,
        /// All settings.
        config: TopicConfig,
    },
    /// Deletes a topic. Its unforwarded records are counted in the ledger.
    TopicDeleted {
        /// The topic's id.
        id: TopicId,
        /// The cause under which unforwarded records count as lost, if they do.
        loss: Option<LossCause>,
    },
    /// Records below the new starts are gone.
    StartsMoved {
        /// New start of each partition.
        starts: Vec<(TopicPartition, i64)>,
        /// The cause under which unforwarded records count as lost, or `None` if nothing needs
        /// them.
        loss: Option<LossCause>,
    },
    /// Central has everything below these offsets.
    Forwarded {
        /// First offset that central does not have, of each partition.
        progress: Vec<(TopicPartition, i64)>,
    },
    /// Records were discarded before they got offsets.
    Shed {
        /// Why they were discarded.
        cause: LossCause,
        /// The affected topic, if any.
        topic: Option<TopicId>,
        /// How many records.
        count: u64,
    },
    /// A store that lost frames continues under a new id. The next offset of every partition jumps
    /// by 2³².
    Incarnation {
        /// The new store id.
        store_id: u64,
        /// Records known to be lost: partition and offsets `from..to`.
        lost: Vec<(TopicPartition, i64, i64)>,
    },
    /// The state of the proposing gateway's clock. It is written once per boot and after each clock
    /// step.
    Clock {
        /// The time since the boot that the frame's header names.
        boot_ms: u64,
        /// Wall clock at the moment of that boot, as this clock counts.
        offset_ms: i64,
        /// How far the clock can be trusted.
        trust: ClockTrust,
    },
    /// Bytes went over the link to central.
    Link {
        /// The traffic since the previous `Link` entry.
        used: LinkUse,
    },
    /// The disk lost records.
    Lost {
        /// Partition and offsets `from..to`.
        lost: Vec<(TopicPartition, i64, i64)>,
    },
    /// All gateways of the site read entries up to this level.
    Level {
        /// The site's new level, which never decreases.
        level: Level,
    },
    /// The sequence numbers of a device's records in this frame.
    Numbered {
        /// The device that sent the records.
        device: String,
        /// The device's boot. Numbering restarts with each boot.
        boot: u64,
        /// The sequence number of the first record.
        from: i64,
        /// The sequence number after the last record.
        to: i64,
        /// The records' partitions, in order, except for those that the table of writers has
        /// already.
        partitions: Vec<TopicPartition>,
    },
    /// Creates, updates or ends the persistent session in which commands wait for a device. MQTT
    /// sessions use `Client`.
    Session {
        /// The client, identified by its door and its name at that door.
        client: String,
        /// The session's new state. `None` means that the session has ended.
        session: Option<Session>,
    },
    /// The log has been scanned for commands to the sessions of devices.
    Looked {
        /// The first frame that has not been scanned.
        to: u64,
        /// The clients that have pending messages before that frame, in order.
        waiting: Vec<String>,
    },
    /// The session of an MQTT client changed.
    Client {
        /// The client id.
        client: String,
        /// The changes, in the order in which they apply.
        changes: Vec<ClientChange>,
    },
    /// The delivery progress of MQTT sessions.
    Delivered {
        /// Sessions without their own position have received all messages before this frame.
        to: u64,
        /// The changed positions of clients that lag behind `to`. `None` means that a client has
        /// caught up.
        places: Vec<(String, Option<u64>)>,
    },
    /// The frame holds a proposal that was built earlier or by another gateway.
    HandedIn {
        /// When the leader proposed it, by the leader's clock.
        at: Moment,
    },
    /// The first frame of a term.
    Resumed {
        /// How long the new leader has been running since it saw the previous frame.
        idle_ms: u64,
    },
    /// The parts of a proposal that were left out of its frame.
    LeftOut {
        /// The omitted parts, in the order of the proposal.
        parts: Vec<LeftOut>,
    },
    /// Founds a site, so that other gateways can join.
    Founded {
        /// The site's id, which only members know.
        site_id: u128,
        /// The site's display name.
        name: String,
    },
    /// A gateway joins the site, changes its role, or leaves.
    Member {
        /// The gateway's store id.
        id: u64,
        /// The gateway's role and details, or `None` if it leaves.
        member: Option<(Role, Member)>,
    },
    /// The referee's record for a site of two gateways, as the leader knows it.
    Line {
        /// The record.
        line: Line,
        /// Whether the record exists only in the log, because no referee stores it.
        held: bool,
    },
    /// Records a gateway's progress, so that an older image of its disk can be rejected.
    Reached {
        /// The gateway's store id.
        id: u64,
        /// The progress that the gateway is known to have made.
        reached: Reached,
    },
    /// The settings that were set explicitly for a topic. This entry follows the one that creates
    /// or alters the topic.
    TopicSettings {
        /// The topic's id.
        id: TopicId,
        /// The values, by setting name.
        given: BTreeMap<String, String>,
    },
    /// The coordinator decided something about a group or a transaction.
    Decided {
        /// The site's running time at the decision.
        at_ms: u64,
        /// The decision.
        decision: Decision,
    },
    /// Messages were dropped after they had been acknowledged to their senders.
    Dropped {
        /// Why they were dropped.
        cause: LossCause,
        /// The affected topic, if any.
        topic: Option<TopicId>,
        /// The number of messages. Each counts once for every reader that misses it.
        count: u64,
    },
    /// The records below the new start offsets were deleted early, because the store was full.
    Overwritten {
        /// New start of each partition.
        starts: Vec<(TopicPartition, i64)>,
        /// The cause under which unforwarded records count as lost, if they do.
        loss: Option<LossCause>,
        /// Whether central or the readers of a compacted topic still needed the lost records.
        is_awaited: bool,
    },
    /// The uplinks of the leader's configuration. Cursors that it does not name stay.
    CursorsDeclared {
        /// New cursors, and the settings of those that exist.
        cursors: Vec<CursorConfig>,
    },
    /// A cursor other than `central` changed.
    Cursor {
        /// The cursor's name.
        name: String,
        /// The change.
        change: CursorChange,
    },
    /// An uplink is about to send batches.
    Planned {
        /// The name of its cursor.
        cursor: String,
        /// The term in which the plans were made. The entry has no effect in a frame of another
        /// term.
        term: u64,
        /// The first offset of each partition that the uplink has not delivered.
        marks: Vec<(TopicPartition, i64)>,
        /// Each plan replaces the partition's last one; `None` removes it.
        plans: Vec<(TopicPartition, Option<PartitionPlan>)>,
    },
    /// A local cursor has delivered the records of this frame.
    Moved(CursorMove),
    /// The site time was ahead, and goes back to that of this frame.
    SetBack {
        /// How far the site time goes back.
        by_ms: i64,
    },
    /// Changes the uplinks' selections or the records that are to be sent again.
    Resend(ResendChange),
    /// The frame's requests were accepted earlier. This entry precedes their changes.
    Late(Late),
    /// The records below the new start offsets were deleted early, because the filesystem was full.
    /// Those that wait for sessions stay in their frames, until another entry moves a start over
    /// them.
    Thinned {
        /// New start of each partition.
        starts: Vec<(TopicPartition, i64)>,
        /// The cause under which unforwarded records count as lost, if they do.
        loss: Option<LossCause>,
    },
    /// Like [`Overwritten`](Control::Overwritten), but messages that wait for sessions stay in
    /// their frames, as after [`Thinned`](Control::Thinned).
    OverwrittenAround {
        /// New start of each partition.
        starts: Vec<(TopicPartition, i64)>,
        /// The cause under which unforwarded records count as lost, if they do.
        loss: Option<LossCause>,
        /// Whether central or the readers of a compacted topic still needed the lost records.
        is_awaited: bool,
    },
}

impl Control {
    /// The format level that is needed to read the entry.
    pub fn level(&self) -> Level {
        match self {
            Control::TopicCreated { .. } | Control::TopicAltered { .. } => Level::FIRST,
            Control::TopicDeleted { .. } | Control::StartsMoved { .. } => Level::FIRST,
            Control::Forwarded { .. } | Control::Lost { .. } => Level::FIRST,
            Control::Shed { cause, .. } => cause.level(),
            Control::Incarnation { .. } | Control::Clock { .. } => Level::FIRST,
            Control::Link { .. } => Level::FIRST,
            Control::Level { .. } | Control::Numbered { .. } => Level::SECOND,
            Control::Session { .. } | Control::Looked { .. } => Level::SECOND,
            Control::Client { changes, .. } => {
                let levels = changes.iter().map(ClientChange::level);
                levels.max().unwrap_or(Level::THIRD)
            }
            Control::Delivered { .. } => Level::THIRD,
            Control::HandedIn { .. } | Control::Resumed { .. } => Level::FOURTH,
            Control::LeftOut { .. } => Level::FOURTH,
            Control::Founded { .. } | Control::Member { .. } => Level::FOURTH,
            Control::Line { .. } => Level::FOURTH,
            Control::Reached { .. } => Level::FIFTH,
            Control::TopicSettings { .. } => Level::SIXTH,
            Control::Decided { decision, .. } => decision.level(),
            Control::Dropped {
                cause: cause @ LossCause::WithheldCopy,
                ..
            } => cause.level(),
            Control::Dropped { .. } | Control::Overwritten { .. } => Level::SEVENTH,
            Control::CursorsDeclared { cursors } => {
                let levels = cursors.iter().map(|cursor| cursor.kind.level());
                levels.max().unwrap_or(Level::EIGHTH)
            }
            Control::Cursor { .. } | Control::Planned { .. } => Level::EIGHTH,
            Control::Moved(_) => Level::NINTH,
            Control::SetBack { .. } => Level::TENTH,
            Control::Resend(_) => Level::TENTH,
            Control::Late(_) | Control::Thinned { .. } => Level::DELIVERIES,
            Control::OverwrittenAround { .. } => Level::TWELFTH,
        }
    }

    /// The name of a cursor and its new offsets, if the entry records progress.
    pub(crate) fn progress(&self) -> Option<(&str, &[(TopicPartition, i64)])> {
        match self {
            Control::Forwarded { progress } => Some((CENTRAL, progress)),
            Control::Cursor {
                name,
                change: CursorChange::Progress(progress),
            } => Some((name, progress)),
            _ => None,
        }
    }

    /// Whether this is a count with a cause that a site at `level` does not know.
    pub(crate) fn is_count_beyond(&self, level: Level) -> bool {
        matches!(self, Control::Dropped { .. }) && self.level() > level.max(Level::WRITTEN_MIN)
    }

    /// Converts an entry into a form that a site at `level` can read: a session loses its newer
    /// changes, and a count with a newer cause is left out. Returns `None` if nothing is left.
    pub(crate) fn downgraded_to(mut self, level: Level) -> Option<Control> {
        if self.is_count_beyond(level) {
            return None;
        }
        if level < Level::NEWEST
            && let Control::Client { changes, .. } = &mut self
        {
            changes.retain(|change| change.level() <= level.max(Level::WRITTEN_MIN));
            changes.first()?;
        }
        Some(self)
    }

    /// Merges a later entry into this one. Returns false if they cannot be merged.
    pub(crate) fn join(&mut self, other: &Control) -> bool {
        match (self, other) {
            (Control::Forwarded { progress }, Control::Forwarded { progress: more }) => {
                join_marks(progress, more);
            }
            (Control::Link { used }, Control::Link { used: more }) => return used.join(more),
            (
                Control::Numbered {
                    device,
                    boot,
                    to,
                    partitions,
                    ..
                },
                Control::Numbered {
                    device: other_key,
                    boot: other_boot,
                    from,
                    to: other_to,
                    partitions: more,
                },
            ) if (&*device, *boot, *to) == (other_key, *other_boot, *from) => {
                *to = *other_to;
                partitions.extend(more);
                partitions.sort_unstable();
                partitions.dedup();
            }
            (
                Control::Looked { to, waiting },
                Control::Looked {
                    to: further,
                    waiting: new_waiting,
                },
            ) => (*to, *waiting) = (*further, new_waiting.clone()),
            (
                Control::Client { client, changes },
                Control::Client {
                    client: other_key,
                    changes: more,
                },
            ) if client == other_key && !changes.iter().chain(more).any(ClientChange::moves) => {
                more.iter().for_each(|change| change.add_to(changes));
            }
            (
                Control::Delivered { to, places },
                Control::Delivered {
                    to: further,
                    places: more,
                },
            ) => {
                *to = *further;
                merge_positions(places, more);
            }
            (
                Control::Reached { id, reached },
                Control::Reached {
                    id: other_key,
                    reached: further,
                },
            ) if id == other_key => *reached = *further,
            (
                Control::Cursor { name, change },
                Control::Cursor {
                    name: other_key,
                    change: later,
                },
            ) => return name == other_key && change.join(later),
            (entry, other) => return entry.join_counts(other),
        }
        true
    }

    /// Adds the count of another loss of the same kind, cause and topic.
    fn join_counts(&mut self, other: &Control) -> bool {
        match (self, other) {
            (
                Control::Shed {
                    cause,
                    topic,
                    count,
                },
                Control::Shed {
                    cause: other_cause,
                    topic: other_topic,
                    count: more,
                },
            )
            | (
                Control::Dropped {
                    cause,
                    topic,
                    count,
                },
                Control::Dropped {
                    cause: other_cause,
                    topic: other_topic,
                    count: more,
                },
            ) if (&*cause, &*topic) == (other_cause, other_topic) => *count += more,
            _ => return false,
        }
        true
    }

    /// The `TopicSettings` entry that must follow this one, if this one sets topic settings
    /// explicitly.
    pub(crate) fn settings_entry(&self) -> Option<Control> {
        let (Control::TopicCreated { id, config, .. } | Control::TopicAltered { id, config, .. }) =
            self
        else {
            return None;
        };
        let (id, given) = (*id, config.given.clone());
        (!given.is_empty()).then_some(Control::TopicSettings { id, given })
    }

    /// The id of the MQTT client that subscribes in this entry, if any.
    pub(crate) fn subscriber(&self) -> Option<&str> {
        let Control::Client { client, changes } = self else {
            return None;
        };
        let subscribes = |change: &ClientChange| matches!(change, ClientChange::Subscribed(..));
        changes.iter().any(subscribes).then_some(client)
    }

    /// Length of the stored form.
    pub(crate) fn encoded_bytes(&self) -> usize {
        1 + postcard::serialized_size(self).unwrap_or(0)
    }

    /// Encodes the entry in its stored form.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_bytes());
        out.push(self.level().0);
        // Serialising plain data into memory fails only on a bug of ours.
        postcard::to_extend(self, &mut out).expect("a control entry can be encoded");
        Bytes::from(out)
    }

    /// Decodes the stored form. Fails unless the bytes are exactly one entry of a known level.
    pub fn decode(bytes: &[u8]) -> Result<Control, UnknownControl> {
        let Some((&level, rest)) = bytes.split_first() else {
            return Err(UnknownControl { level: 0 });
        };
        match postcard::take_from_bytes::<Control>(rest) {
            Ok((control, [])) if control.level().0 == level => Ok(control),
            _ => Err(UnknownControl { level }),
        }
    }
}

/// A control entry that this program does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("control entry of another program version; run the newer program again: {level}")]
pub struct UnknownControl {
    /// The level that its reader needs.
    pub level: u8,
}

/// Merges `more` into `positions`, keeping the latest position of each client.
fn merge_positions(positions: &mut Vec<(String, Option<u64>)>, more: &[(String, Option<u64>)]) {
    positions.extend_from_slice(more);
    positions.reverse();
    positions.sort_by(|(one, _), (other, _)| one.cmp(other));
    positions.dedup_by(|(one, _), (other, _)| one == other);
}

#[cfg(test)]
mod tests;
