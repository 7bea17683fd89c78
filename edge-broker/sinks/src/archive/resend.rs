//! Resends records that the cursor has already passed. They go into new objects with their own run
//! id.

use std::ops::Range;
use std::sync::Arc;

use base::background;
use bytes::Bytes;
use edge_site::{Topic, TopicPartition};
use uplink::resend::{Answer, Chunk, Compaction, Outcome, Resender};

use super::Archive;
use super::name::{Day, FileName, Name};
use super::object::Builder;
use super::verify::Verifier;
use crate::schedule::FaultKind;

pub(super) struct ArchiveResender {
    archive: Arc<Archive>,
    run: u64,
    /// The record limit per object: half the count of the last object that the server refused as
    /// too large.
    records_max: usize,
    /// The offsets missing from the archive in the most recently compared partition.
    missing: Vec<Range<i64>>,
    /// The last object, with its body until it has been stored. A retry writes the identical object
    /// even if the chunk has shrunk, so that no record is archived twice.
    last: Option<(Name, Option<Bytes>)>,
}

impl ArchiveResender {
    pub fn new(archive: Arc<Archive>) -> ArchiveResender {
        ArchiveResender {
            archive,
            run: fastrand::u64(..),
            records_max: usize::MAX,
            missing: Vec::new(),
            last: None,
        }
    }

    /// Builds an object from the chunk's first records, stopping before offsets that the archive is
    /// known to have.
    async fn build(&self, chunk: &Chunk) -> (Name, Option<Bytes>) {
        let (sink, first) = (&self.archive.sink, chunk.records[0].offset);
        let range = self.missing.iter().find(|it| it.contains(&first));
        let end = range.map_or(i64::MAX, |range| range.end);
        let count = chunk.records.partition_point(|it| it.offset < end);
        let count = count.min(self.records_max);
        let (source, owned) = (sink.source.clone(), chunk.clone());
        let bytes_max = self.archive.config.archive.object_bytes_max;
        let built = background::unblock(move || {
            let mut builder = Builder::new(Some(bytes_max));
            let taken = source.encode_resend(&owned, &owned.records[..count], &mut builder);
            (taken.len(), builder.finish())
        });
        let (count, (latest_ms, body)) = built.await;
        let name = Name {
            topic: chunk.topic.name.to_string(),
            site: sink.site().name(),
            day: Day::of(latest_ms),
            latest_ms,
            file: FileName {
                tp: chunk.topic.partition(chunk.partition),
                from: first,
                next: chunk.records[count - 1].offset + 1,
                run: self.run,
            },
        };
        (name, Some(body))
    }
}

impl Resender for ArchiveResender {
    fn send<'a>(&'a mut self, chunk: &'a Chunk) -> Answer<'a, Vec<Outcome>> {
        Box::pin(async move {
            let (tp, first) = (
                chunk.topic.partition(chunk.partition),
                chunk.records[0].offset,
            );
            let has_first =
                |file: FileName| file.tp == tp && (file.from..file.next).contains(&first);
            let last = match self.last.take() {
                Some(same) if has_first(same.0.file) => same,
                _ => self.build(chunk).await,
            };
            let (name, unwritten) = self.last.insert(last);
            let Archive {
                sink, store, index, ..
            } = &*self.archive;
            let count = (chunk.records).partition_point(|it| it.offset < name.file.next);
            if let Some(body) = unwritten.clone() {
                if let Err(fault) = store.put(name, body).await {
                    let may_have_several = name.file.next > first + 1;
                    if fault.kind == FaultKind::TooLarge && may_have_several {
                        (self.records_max, self.last) = ((count / 2).max(1), None);
                        return self.send(chunk).await;
                    }
                    return Err(fault.into());
                }
                let names = std::slice::from_ref(name);
                index.add(sink.name(), store.id(), names).await?;
                *unwritten = None;
            }
            Ok(vec![Outcome::Delivered; count])
        })
    }

    /// Compaction does not apply, because an archive keeps every value of a key.
    fn compaction<'a>(&'a mut self, _: &'a Topic) -> Answer<'a, Compaction> {
        Box::pin(std::future::ready(Ok(Compaction::default())))
    }

    fn missing(
        &mut self,
        tp: TopicPartition,
        since_ms: i64,
    ) -> Option<Answer<'_, Vec<Range<i64>>>> {
        Some(Box::pin(async move {
            let Archive { sink, config, .. } = &*self.archive;
            let topic = sink.site().topics().by_id(tp.topic).cloned();
            let topic = topic.ok_or("the topic is gone")?;
            let verifier = Verifier::new(config, sink.site(), sink.name());
            let compared = async {
                let survey = verifier.survey(&topic, tp.partition, (since_ms, false));
                verifier.compare(survey.await?, &|_| ()).await
            };
            let compared = compared.await;
            verifier.finish();
            self.missing = compared.map_err(|it| it.message)?.missing.ranges;
            Ok(self.missing.clone())
        }))
    }
}
