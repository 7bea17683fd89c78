//! Decodes the MQTT messages in a committed batch, for live delivery and for catching up.
//!
//! The gateway's own batches hold messages in the form of `message`. In the batch of a Kafka client
//! a record is a message if its header or its route gives it an MQTT topic. The readers of frames
//! have dealt with transactions already (`FrameReader::read_committed`).

use edge_site::{CommittedFrame, LogPosition, RecordBatch, RecordView, TopicTable, Unpacked};
use routes::{Kind, Routes, View, Viewer};

use crate::message::{LateMessage, MqttRecord};
use crate::spool::Spool;

/// A batch, unpacked from a position on.
pub(crate) struct DecodedBatch<'b> {
    unpacked: Unpacked<'b>,
    first: LogPosition,
    /// Site time of its frame.
    arrived_ms: i64,
    /// Interprets the records. A spooled batch needs no viewer, because the gateway wrote it.
    viewer: Option<Viewer<'b>>,
    /// The number of this gateway's proposal that contained the batch, or 0 if the batch is from
    /// another gateway or the number is not needed.
    proposal: u64,
    late: Option<LateMessage>,
}

impl<'b> DecodedBatch<'b> {
    /// A batch in a frame, with the routes of that frame's time.
    pub(crate) fn committed(
        routes: &'b Routes,
        table: &'b TopicTable,
        frame: &CommittedFrame,
        first: LogPosition,
        batch: &'b RecordBatch,
    ) -> DecodedBatch<'b> {
        let topic = table.by_id(first.partition.topic);
        let name = topic.map_or("", |topic| &topic.name);
        DecodedBatch {
            unpacked: Unpacked::new(batch, first.offset),
            first,
            arrived_ms: frame.site_time_ms,
            viewer: Some(routes.viewer_of(name, batch)),
            proposal: 0,
            late: frame.late.map(|late| LateMessage {
                frame: frame.index,
                gateway: frame.gateway,
                proposal: late.proposal,
                seen: late.seen,
                is_after_separation: late.is_after_separation(),
                is_spoolable: false,
            }),
        }
    }

    /// A batch in the spool. It gets the frame `u64::MAX`, so that it sorts after all committed
    /// frames.
    pub(crate) fn spooled(
        proposal: u64,
        first: LogPosition,
        batch: &'b RecordBatch,
    ) -> DecodedBatch<'b> {
        DecodedBatch {
            unpacked: Unpacked::new(batch, first.offset),
            first: LogPosition {
                frame: u64::MAX,
                ..first
            },
            arrived_ms: 0,
            viewer: None,
            proposal,
            late: None,
        }
    }

    /// Tags the batch's QoS 1 messages with `proposal`, if that was dispatched from the spool.
    pub(crate) fn of_proposal(self, proposal: u64, spool: &Spool) -> DecodedBatch<'b> {
        match spool.has_dispatched(proposal) {
            true => DecodedBatch { proposal, ..self },
            false => self,
        }
    }

    /// The messages that subscribers get from the spool: those at QoS 1.
    pub(crate) fn spooled_messages(&self) -> impl Iterator<Item = (LogPosition, MqttRecord<'_>)> {
        self.messages(false).filter(|(_, found)| found.proposal > 0)
    }

    /// The messages with their positions. QoS 0 messages are omitted, because they were delivered
    /// on arrival. If the batch is from another gateway (`is_foreign`), those that it did not relay
    /// directly are included.
    pub(crate) fn messages(
        &self,
        is_foreign: bool,
    ) -> impl Iterator<Item = (LogPosition, MqttRecord<'_>)> {
        self.all_messages()
            .filter(move |(_, found)| !found.was_live || is_foreign && found.travels_via_log())
    }

    /// The messages with their positions, whatever their QoS.
    pub(crate) fn all_messages(&self) -> impl Iterator<Item = (LogPosition, MqttRecord<'_>)> {
        let first = self.first;
        self.unpacked.records().filter_map(move |(offset, record)| {
            let record = record.inspect_err(|error| {
                log::error!(
                    "a committed batch cannot be decoded, so it is not delivered over MQTT: \
                     {error}"
                );
            });
            let found = self.message(record.ok()?)?;
            Some((LogPosition { offset, ..first }, found))
        })
    }

    /// The number of records withheld because of `mqtt.withhold_misrouted`.
    pub(crate) fn misrouted(&self) -> u64 {
        let Some(viewer) = self.viewer.as_ref().filter(|it| it.may_withhold()) else {
            return 0;
        };
        let records = self.unpacked.records().flat_map(|(_, record)| record);
        records
            .filter(|record| viewer.view(*record).is_withheld())
            .count() as u64
    }

    fn message<'r>(&'r self, record: RecordView<'r>) -> Option<MqttRecord<'r>> {
        let mut view = match &self.viewer {
            Some(viewer) => viewer.view(record),
            None => View::of_own(record),
        };
        if !view.is_for_subscribers() {
            return None;
        }
        if view.kind() == Kind::Produced {
            // Expiry counts from the arrival, because the producer's timestamp is arbitrary.
            view.record.timestamp_ms = self.arrived_ms;
        }
        let mut found = MqttRecord::of(view)?;
        found.late = self.late.as_ref();
        if found.is_spoolable() {
            found.proposal = self.proposal;
        }
        Some(found)
    }
}
