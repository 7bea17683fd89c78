//! Falls back to a simpler codec for a topic whose batches central refuses for their compression.
//!
//! The steps are the configured codec, then gzip, then none. Azure Event Hubs, for example, takes
//! gzip at most. Each topic steps down by itself, because the same error code can also be about the
//! message format of one topic, which must not cost the others their compression.

use edge_site::{Compression, TopicPartition};

use super::{
    Forwarder,
    types::{Ms, Note, Output, Rewind},
};

impl Forwarder {
    /// Handles the refusal of a partition's oldest batch with an error code that may be due to its
    /// codec.
    pub(super) fn codec_refused(&mut self, tp: TopicPartition, why: String, code: i16, now: Ms) {
        let (topic, partition) = (self.topics.get_mut(&tp.topic), self.partitions.get_mut(&tp));
        let (Some(topic), Some(partition)) = (topic, partition) else {
            return;
        };
        let batch = partition
            .held
            .front()
            .and_then(|it| it.chunk.batch.as_ref());
        let (refused, simpler) = match batch.and_then(|it| it.header().compression().ok()) {
            None | Some(Compression::None) => return self.park_for(tp, why, now),
            Some(Compression::Gzip) => (Compression::Gzip, Compression::None),
            Some(other) => (other, Compression::Gzip),
        };
        if [Some(simpler), Some(Compression::None)].contains(&topic.fallback_codec) {
            // The batch was packed before the last fallback, or cannot be decoded and so keeps its
            // codec.
            return self.fail_transiently(tp, Rewind::Reread, code, now);
        }
        topic.fallback_codec = Some(simpler);
        partition.rewind(Rewind::Reread);
        self.outputs.push_back(Output::Note(Note::SimplerCodec {
            topic: topic.local.name.clone(),
            refused,
            simpler,
        }));
    }
}
