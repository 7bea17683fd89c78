//! Control entries: what a frame says beside its batches.
//!
//! Stored form: the level that a reader needs, as one byte, then postcard. Variants and fields are
//! append-only. An entry that cannot be read is never skipped: apply stops there, because an older
//! program must not guess what a newer one meant.
//!
//! So nobody writes an entry above the level of the site, which is part of the state:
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
    /// A topic exists from here on.
    TopicCreated {
        /// Chosen by the proposer, never used twice.
        id: TopicId,
        /// Unique among existing topics.
        name: String,
        /// Partitions 0..n.
        partitions: u32,
        /// All settings.
        config: TopicConfig,
    },
    /// New settings, or more partitions.
    TopicAltered {
        /// The topic's id.
        id: TopicId,
        /// Never fewer than before.
        partitions: u32,
        /// All settings.
        config: TopicConfig,
    },
    /// The topic is gone; what central did not have goes into the ledger.
    TopicDeleted {
        /// The topic's id.
        id: TopicId,
        /// Why, if what was not forwarded counts as lost.
        loss: Option<LossCause>,
    },
    /// Records below the new starts are gone.
    StartsMoved {
        /// New start of each partition.
        starts: Vec<(TopicPartition, i64)>,
        /// Why, if what was not forwarded counts as lost. `None` means that nobody misses it.
        loss: Option<LossCause>,
    },
    /// Central has everything below these offsets.
    Forwarded {
        /// First offset that central does not have, of each partition.
        progress: Vec<(TopicPartition, i64)>,
    },
    /// Something was shed before it got an offset.
    Shed {
        /// Why.
        cause: LossCause,
        /// Of which topic, where one is concerned.
        topic: Option<TopicId>,
        /// How many records.
        count: u64,
    },
    /// A store that lost frames goes on under a new id, every next offset 2³² further.
    Incarnation {
        /// The new store id.
        store_id: u64,
        /// Records known to be lost: partition and offsets `from..to`.
        lost: Vec<(TopicPartition, i64, i64)>,
    },
    /// How the clock of the proposing gateway stands: once in each boot, and after a clock step.
    Clock {
        /// Since the boot named in the frame's header.
        boot_ms: u64,
        /// Wall clock at the moment of that boot, as this clock counts.
        offset_ms: i64,
        /// How far to believe it.
        trust: ClockTrust,
    },
    /// Bytes went over the link to central.
    Link {
        /// Since the last such entry.
        used: LinkUse,
    },
    /// The disk lost records.
    Lost {
        /// Partition and offsets `from..to`.
        lost: Vec<(TopicPartition, i64, i64)>,
    },
    /// All gateways of the site read entries up to this level.
    Level {
        /// Never lower than before.
        level: Level,
    },
    /// Records of a device are in this frame.
    Numbered {
        /// The device that sent the records.
        device: String,
        /// The device's boot. Numbering restarts with each boot.
        boot: u64,
        /// Number of the first one.
        from: i64,
        /// Number after the last one.
        to: i64,
        /// The records' partitions, in order, except for those that the table of writers has
        /// already.
        partitions: Vec<TopicPartition>,
    },
    /// A session of a client that may be away begins, moves on, or ends.
    Session {
        /// The client, by its door and its name there.
        client: String,
        /// The session's new state. `None` means that the session has ended.
        session: Option<Session>,
    },
    /// Somebody looked for messages of sessions.
    Looked {
        /// The first frame that nobody looked at.
        to: u64,
        /// Clients that have something waiting before it, in order.
        waiting: Vec<String>,
    },
    /// The session of an MQTT client changed.
    Client {
        /// The client id.
        client: String,
        /// In their order.
        changes: Vec<ClientChange>,
    },
    /// MQTT clients with a session have all messages before a frame, but for some.
    Delivered {
        /// The first frame that is not delivered to all others.
        to: u64,
        /// The changed positions of clients that lag further behind, or that no longer do.
        places: Vec<(String, Option<u64>)>,
    },
    /// The frame holds a proposal that waited for it: of another gateway, or of an earlier time.
    HandedIn {
        /// When the leader proposed it, by the leader's clock.
        at: Moment,
    },
    /// The first frame of a term.
    Resumed {
        /// Milliseconds that its leader has been running since it saw the frame before.
        idle_ms: u64,
    },
    /// Parts of a proposal that its frame does not have.
    LeftOut {
        /// In the order of the proposal.
        parts: Vec<LeftOut>,
    },
    /// A site begins: other gateways may join.
    Founded {
        /// A number that only members know.
        site_id: u128,
        /// For people.
        name: String,
    },
    /// A gateway comes into the site, changes its part in it, or leaves.
    Member {
        /// The gateway's store id.
        id: u64,
        /// `None` means that it leaves.
        member: Option<(Role, Member)>,
    },
    /// The line of a site of two, as its leader knows it.
    Line {
        /// The line.
        line: Line,
        /// No referee keeps it, only the log.
        held: bool,
    },
    /// A gateway was so far: an older image of its disk is not let in.
    Reached {
        /// The gateway's store id.
        id: u64,
        /// How far.
        reached: Reached,
    },
    /// The settings that somebody set for a topic; follows its creation or change.
    TopicSettings {
        /// The topic's id.
        id: TopicId,
        /// By name.
        given: BTreeMap<String, String>,
    },
    /// The coordinator decided something about a group or a transaction.
    Decided {
        /// When, in milliseconds that the site has run.
        at_ms: u64,
        /// The decision.
        decision: Decision,
    },
    /// Messages were dropped whose senders had an acknowledgement.
    Dropped {
        /// Why.
        cause: LossCause,
        /// Of which topic, where one is concerned.
        topic: Option<TopicId>,
        /// How many; a message counts once for each reader that misses it.
        count: u64,
    },
    /// The store was full, so records below the new starts are gone before their time.
    Overwritten {
        /// New start of each partition.
        starts: Vec<(TopicPartition, i64)>,
        /// Why, if what was not forwarded counts as lost.
        loss: Option<LossCause>,
        /// Central or the readers of a compacted topic miss what counts as lost.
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
        /// The term in which it planned. In an entry of another term this does nothing.
        term: u64,
        /// The first offset of each partition that it has not delivered.
        marks: Vec<(TopicPartition, i64)>,
        /// Each plan replaces the partition's last one; `None` removes it.
        plans: Vec<(TopicPartition, Option<PartitionPlan>)>,
    },
    /// A local cursor has delivered the records of this frame.
    Moved(CursorMove),
    /// The site time was ahead, and goes back to that of this frame.
    #[doc(hidden)]
    SetBack {
        /// How far.
        by_ms: i64,
    },
    /// The selections of the uplinks have changed, or the records that are to be sent again.
    #[doc(hidden)]
    Resend(ResendChange),
}

impl Control {
    /// The level that a reader of the entry needs.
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
            Control::Dropped { .. } | Control::Overwritten { .. } => Level::SEVENTH,
            Control::CursorsDeclared { cursors } => {
                let levels = cursors.iter().map(|cursor| cursor.kind.level());
                levels.max().unwrap_or(Level::EIGHTH)
            }
            Control::Cursor { .. } | Control::Planned { .. } => Level::EIGHTH,
            Control::Moved(_) => Level::NINTH,
            Control::SetBack { .. } => Level::AGES,
            Control::Resend(_) => Level::RESEND,
        }
    }

    /// The name of a cursor and its new marks, if the entry notes progress.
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

    /// The entry in a form that a site of this level reads, if it counts a loss: the count is
    /// kept under the nearest cause that all gateways know. Other entries stay as they are.
    pub(crate) fn counted_at(self, level: Level) -> Control {
        match self {
            Control::Shed {
                cause,
                topic,
                count,
            }
            | Control::Dropped {
                cause,
                topic,
                count,
            } if level < Level::SEVENTH => Control::Shed {
                cause: cause.at_first_level(),
                topic,
                count,
            },
            other => other,
        }
    }

    /// Takes another entry in, if both can be one.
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
                    device: of,
                    boot: since,
                    from,
                    to: end,
                    partitions: more,
                },
            ) if (&*device, *boot, *to) == (of, *since, *from) => {
                *to = *end;
                partitions.extend(more);
                partitions.sort_unstable();
                partitions.dedup();
            }
            (
                Control::Looked { to, waiting },
                Control::Looked {
                    to: further,
                    waiting: then,
                },
            ) => (*to, *waiting) = (*further, then.clone()),
            (
                Control::Client { client, changes },
                Control::Client {
                    client: of,
                    changes: more,
                },
            ) if client == of && !changes.iter().chain(more).any(ClientChange::moves) => {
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
                join_places(places, more);
            }
            (
                Control::Reached { id, reached },
                Control::Reached {
                    id: of,
                    reached: further,
                },
            ) if id == of => *reached = *further,
            (
                Control::Cursor { name, change },
                Control::Cursor {
                    name: of,
                    change: later,
                },
            ) => return name == of && change.join(later),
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
                    cause: of,
                    topic: from,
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
                    cause: of,
                    topic: from,
                    count: more,
                },
            ) if (&*cause, &*topic) == (of, from) => *count += more,
            _ => return false,
        }
        true
    }

    /// The entry that has to follow this one, where it sets settings of a topic.
    pub(crate) fn settings_given(&self) -> Option<Control> {
        let (Control::TopicCreated { id, config, .. } | Control::TopicAltered { id, config, .. }) =
            self
        else {
            return None;
        };
        let (id, given) = (*id, config.given.clone());
        (!given.is_empty()).then_some(Control::TopicSettings { id, given })
    }

    /// The MQTT client that subscribes with it.
    pub(crate) fn subscriber(&self) -> Option<&str> {
        let Control::Client { client, changes } = self else {
            return None;
        };
        let subscribes = |change: &ClientChange| matches!(change, ClientChange::Subscribed(..));
        changes.iter().any(subscribes).then_some(client)
    }

    /// Length of the stored form.
    pub(crate) fn encoded_bytes(&self) -> usize {
        let size = postcard::serialize_with_flavor(self, postcard::ser_flavors::Size::default());
        1 + size.unwrap_or(0)
    }

    /// The stored form.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_bytes());
        out.push(self.level().0);
        // Serialising plain data into memory fails only on a bug of ours.
        let out = postcard::to_extend(self, out).unwrap_or_default();
        assert!(!out.is_empty(), "a control entry can be encoded");
        Bytes::from(out)
    }

    /// Reads the stored form, whole and of a level known here, or not at all.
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

/// The last word about each client counts.
fn join_places(places: &mut Vec<(String, Option<u64>)>, more: &[(String, Option<u64>)]) {
    places.extend_from_slice(more);
    places.reverse();
    places.sort_by(|(one, _), (other, _)| one.cmp(other));
    places.dedup_by(|(one, _), (other, _)| one == other);
}

#[cfg(test)]
mod tests;
