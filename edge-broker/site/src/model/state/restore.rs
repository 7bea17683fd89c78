//! Turns the state in a backup into the state of a restored gateway. This module does no I/O.
//!
//! The original gateway may have run for days after the backup. Its clients and uplinks then
//! remember offsets and sequence numbers that the backup does not have.

use edge_log::TopicPartition;

use super::holes::{self, Span};
use super::{Applied, INCARNATION_JUMP, State, partitions_of};
use crate::model::control::{Control, Level};
use crate::model::cursor::{CENTRAL, CursorConfig, CursorKind};
use crate::model::ledger::{Ledger, LossCause};
use crate::model::link_usage::LinkMonth;
use crate::model::referee::Line;
use crate::model::topics::is_internal;

/// The topic of the wills of connected clients.
const WILLS: &str = "_wills";

/// The records of one partition that an uplink lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undelivered {
    /// The name of the uplink.
    pub uplink: String,
    /// The cursor's protocol.
    pub kind: CursorKind,
    /// The partition.
    pub partition: TopicPartition,
    /// The first offset that the uplink has not delivered.
    pub from: i64,
    /// The number of undelivered records.
    pub count: u64,
}

impl State {
    /// The ranges `from..to` of a partition in which every offset has a record. There are none in a
    /// topic that was ever compacted.
    pub fn filled_offsets(&self, tp: TopicPartition) -> Vec<(i64, i64)> {
        let spans = holes::expected(self, (tp, 0, i64::MAX)).into_iter();
        spans.map(|(_, from, to)| (from, to)).collect()
    }

    /// Whether the log shows that `central` has taken records, whatever a configuration says.
    pub fn has_sent_to_central(&self) -> bool {
        let topics = self.topics.values().filter(|it| !is_internal(&it.name));
        let mut partitions = topics.flat_map(|topic| &topic.partitions);
        self.cursors().has_central() && partitions.any(|it| it.forwarded > it.start)
    }

    /// Whether one of the uplinks writes an archive.
    pub fn has_archive(&self) -> bool {
        let mut uplinks = self.cursors().other_uplinks();
        uplinks.any(|it| it.config.kind.is_archive())
    }

    /// The records that wait for each uplink. `central` is included if `has_central` is set.
    pub fn undelivered(&self, has_central: bool) -> Vec<Undelivered> {
        let central = self.cursors().get(CENTRAL).map(|it| it.config.clone());
        let central = has_central.then(|| central.unwrap_or_else(CursorConfig::central));
        let others = self.cursors().other_uplinks().map(|it| it.config.clone());
        let mut all = Vec::new();
        for uplink in central.into_iter().chain(others) {
            let topics = self.topics.iter();
            for (&id, topic) in topics.filter(|(_, it)| uplink.takes(&it.name, &it.config)) {
                for (tp, marks) in partitions_of(id, topic.partitions.len()).zip(&topic.partitions)
                {
                    let from = self.cursor_mark(&uplink.name, tp).unwrap_or(marks.end);
                    let count = marks.records_between(from, marks.end);
                    all.extend((count > 0).then(|| Undelivered {
                        uplink: uplink.name.clone(),
                        kind: uplink.kind,
                        partition: tp,
                        from,
                        count,
                    }));
                }
            }
        }
        all
    }

    /// Counts records that a backup could not read as lost by the disk.
    pub fn count_missing(&mut self, spans: &[Span]) {
        self.record_lost(spans, &mut Applied::default());
    }

    /// Empties the ordinary topics. The ledger counts the records that an uplink or a consumer
    /// group lacked, and every group goes on with the next record that it can read.
    pub fn leave_out_messages(&mut self, has_central: bool) {
        let ends = self.ends_of(|name| !is_internal(name));
        self.drop_plans(|tp| ends.iter().any(|(emptied, _)| *emptied == tp));
        for (tp, end) in ends {
            let loss = self.delivery_upstream(tp, has_central).least;
            let loss = loss.map(|_| LossCause::DiskLoss);
            let served = self.served_offsets(tp).unwrap_or_default();
            self.move_start(tp, end, loss, &mut Applied::default());
            // An offset below the start would make a consumer skip to the end.
            let groups = self.coordinated.groups.values_mut();
            let offsets = groups.filter_map(|group| group.offsets.get_mut(&tp));
            for committed in offsets.filter(|it| it.offset >= 0 && !served.contains(&it.offset)) {
                committed.offset = committed.offset.max(end);
            }
        }
    }

    /// Turns this into the state of a different gateway with this store id. The backlog, wills and
    /// loss counts are discarded, because they belong to the gateway that made the backup.
    pub fn become_new(&mut self, store_id: u64) {
        let applied = &mut Applied::default();
        let others = self.cursors().others().map(|it| it.config.clone());
        let cursors: Vec<_> = others.collect();
        let mut names: Vec<_> = cursors.iter().map(|it| it.name.clone()).collect();
        (self.ledger, self.link) = (Ledger::default(), LinkMonth::default());
        self.holes.forget_lost();
        if !cursors.is_empty() {
            self.apply_to_cursors(Control::CursorsDeclared { cursors }, applied);
        }
        names.push(CENTRAL.to_owned());
        for name in &names {
            self.move_marks(name, self.ends_of(|name| !is_internal(name)), applied);
        }
        for (tp, end) in self.ends_of(|name| name == WILLS) {
            self.move_start(tp, end, None, applied);
        }
        self.incarnation = store_id;
    }

    /// Makes this member, with a new key, the only gateway of a new site of the same name. It takes
    /// over the other members' sessions as if those members had been removed.
    pub fn become_new_site(&mut self, store_id: u64, site_id: u128, key: [u8; 32]) {
        while let Some(&other) = self.members.list.keys().find(|id| **id != store_id) {
            self.remove_member(other, &mut Applied::default());
        }
        self.members.list.entry(store_id).or_default().key = key;
        self.members.site_id = site_id;
        self.members.line = Line::default();
        self.members.held = false;
        self.voters = vec![store_id];
        self.incarnation = store_id;
    }

    /// Makes all next offsets jump ahead by a multiple of [`INCARNATION_JUMP`], and forgets the
    /// sequence numbers that clients may have passed since the backup.
    pub fn resume_after_backup(&mut self, jumps: u32) {
        self.raise_level(Level::NEWEST);
        self.jump_offsets(i64::from(jumps) * INCARNATION_JUMP, &mut Applied::default());
        // A known producer would be refused as out of order, because its batches since the backup
        // are missing.
        let coordinated = &self.coordinated;
        self.writers
            .retain_producers(|id| coordinated.transaction_of(id).is_some());
        self.members.reached.clear();
    }

    /// The end offset of each partition in the topics whose names `is_chosen` accepts.
    fn ends_of(&self, is_chosen: impl Fn(&str) -> bool) -> Vec<(TopicPartition, i64)> {
        let topics = self.topics.iter().filter(|(_, it)| is_chosen(&it.name));
        let ends = topics.flat_map(|(&id, topic)| {
            let ends = topic.partitions.iter().map(|marks| marks.end);
            partitions_of(id, topic.partitions.len()).zip(ends)
        });
        ends.collect()
    }

    fn drop_plans(&mut self, is_dropped: impl Fn(TopicPartition) -> bool) {
        let cursors = self.cursors();
        let all = cursors.others().chain(cursors.get(CENTRAL));
        let dropped = all.map(|cursor| {
            let planned = cursor.plans.keys().filter(|tp| is_dropped(**tp));
            Control::Planned {
                cursor: cursor.config.name.clone(),
                term: self.applied_term,
                marks: Vec::new(),
                plans: planned.map(|tp| (*tp, None)).collect(),
            }
        });
        for entry in dropped.collect::<Vec<_>>() {
            self.apply_to_cursors(entry, &mut Applied::default());
        }
    }
}
