//! Marks the copies that this gateway keeps from MQTT, so that a gateway that is central does too.

use std::sync::Arc;

use edge_site::headers::{CopyVerdict, WITHHELD};
use edge_site::{Compression, Header, Record, RecordBatch, Unpacked};
use kafka_wire::{BatchBuilder, Bytes};
use routes::Routes;

/// Finds the withheld copies among the records of one topic.
#[derive(Clone)]
pub(crate) struct Withheld {
    pub routes: Arc<Routes>,
    /// The name of the local topic.
    pub topic: Arc<str>,
}

impl Withheld {
    /// Whether any record of a batch may need the header.
    pub fn may_be_in(batch: &RecordBatch) -> bool {
        batch.is_of_client() && batch.copy_verdict() == CopyVerdict::Withheld
    }

    /// The header `edge-withheld`, if this record of `batch` needs it.
    pub fn header(&self, batch: &RecordBatch, record: &Record) -> Option<Header> {
        if !Withheld::may_be_in(batch) {
            return None;
        }
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(record);
        let alone = builder.build(0, -1);
        let unpacked = Unpacked::new(&alone, 0);
        let viewer = self.routes.viewer_of(&self.topic, batch);
        let view = viewer.view(unpacked.records().next()?.1.ok()?);
        Some(Header {
            key: Bytes::from_static(WITHHELD),
            value: Some(Bytes::copy_from_slice(view.withheld_header()?)),
        })
    }
}
