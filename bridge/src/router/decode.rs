//! Decodes the MQTT messages in a committed batch, for live delivery and for catching up.
//!
//! The gateway's own batches hold messages in the form of `message`. In the batch of a Kafka client
//! a record is a message if its header or its route gives it an MQTT topic. The readers of frames
//! have dealt with transactions already (`FrameReader::read_committed`).

use edge_site::{CommittedFrame, LogPosition, RecordBatch, RecordView, TopicTable, Unpacked};
use routes::{Kind, Routes, View, Viewer};

use crate::message::MqttRecord;
use crate::spool::Spool;

/// A batch, unpacked from a position on.
pub(crate) struct DecodedBatch<'b> {
    unpacked: Unpacked<'b>,
    first: LogPosition,
    /// Site time of its frame.
    arrived_ms: i64,
    /// A batch in the spool is the gateway's own, and needs none.
    viewer: Option<Viewer<'b>>,
    /// The proposal of this gateway that brought it. 0 means that another one did, or nobody asks.
    proposal: u64,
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
            viewer: Some(routes.viewer(name, batch.is_of_client())),
            proposal: 0,
        }
    }

    /// A batch in the spool. Its frame will be behind all that there are.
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
        }
    }

    /// Makes the batch's messages at QoS 1 name this proposal, if the spool has had it.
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

    /// The messages with their positions. Those that were published at QoS 0 are left out: they
    /// were delivered when they came, but for some of other gateways, if `is_foreign` says so.
    pub(crate) fn messages(
        &self,
        is_foreign: bool,
    ) -> impl Iterator<Item = (LogPosition, MqttRecord<'_>)> {
        let first = self.first;
        self.unpacked.records().filter_map(move |(offset, record)| {
            let record = record.inspect_err(|error| {
                log::error!(
                    "a committed batch cannot be decoded, it is not delivered over MQTT: {error}"
                );
            });
            let found = self.message(record.ok()?)?;
            let comes_now = !found.was_live || is_foreign && found.comes_by_log();
            comes_now.then_some((LogPosition { offset, ..first }, found))
        })
    }

    /// The number of records that `mqtt.withhold_misrouted` keeps from being messages.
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
            // Expiry counts from the arrival. The producer's stamp may be any time.
            view.record.timestamp_ms = self.arrived_ms;
            return MqttRecord::of(view);
        }
        let mut found = MqttRecord::of(view)?;
        if !found.was_live && !found.is_exactly_once {
            found.proposal = self.proposal;
        }
        Some(found)
    }
}
