//! Executes the outputs of the forwarder's core: connections, queries, log reads, requests, dead
//! letters and cursor updates.
//!
//! Nothing here waits. Each I/O operation runs as a separate task that reports back with an event.

use std::sync::Arc;

use base::background;
use edge_site::{LossCause, OnDamage, ReadError, RecordBatch, Site, TopicPartition};
use smol::channel::bounded;
use uplink::dead_letter;

use super::{Driver, Event, LinkTask, notes::log_note};
use crate::{
    forwarder::types::{
        Control, ControlAnswer, LinkId, Note, Output, PartitionNote, ReadOutcome, ReadRequest,
    },
    packing::{PackThread, Packing},
    producer::{self, Request},
};

/// The capacity of a link's queue of unwritten requests.
const LINK_REQUESTS_MAX: usize = 8;
/// The error of a read when packing is not possible.
const NO_THREAD: &str = "the system gave no thread for packing";
const THREAD_ENDED: &str =
    "the packing thread ended by an error, see the log; start the gateway again";

impl Driver {
    /// Executes all pending outputs of the core.
    pub(super) fn execute_outputs(&mut self) {
        loop {
            let now = self.shared.now();
            let Some(output) = self.shared.core().poll_output(now) else {
                return;
            };
            match output {
                Output::Connect { link, host, port } => self.connect(link, host, port),
                Output::Close(link) => drop(self.links.remove(&link)),
                Output::Control(query) => self.ask(query),
                Output::Read(request) => self.read(request),
                Output::Plan(write) => self.write_plans(&write),
                Output::Send(request) => self.send(request.link, Request::Produce(request)),
                Output::Inquire(inquiry) => self.send(inquiry.link, Request::Inquire(inquiry)),
                Output::Progress(tp, next_offset) => {
                    self.progress.insert(tp, next_offset);
                }
                Output::Lost(tp, records) => self.lost.push((tp, records)),
                Output::DeadLetter {
                    tp,
                    number,
                    letters,
                } => self.dead_letter(tp, number, letters),
                Output::Note(note) => self.note(note),
            }
        }
    }

    fn note(&self, note: Note) {
        let (label, now) = (&self.shared.shell.label, self.shared.now());
        match note {
            Note::Partition(topic, partition, PartitionNote::PerhapsTwice(records)) => {
                let partition_name = format!("{topic}[{partition}]");
                base::lock(&self.shared.perhaps_twice).add(label, partition_name, records, now);
            }
            note => log_note(label, &note),
        }
    }

    fn connect(&mut self, link: LinkId, host: String, port: u16) {
        let (requests, inbox) = bounded(LINK_REQUESTS_MAX);
        let (dialer, events) = (self.dialer.clone(), self.shared.events.clone());
        let produce = producer::run(dialer, link, (host, port), inbox, events);
        let shared = self.shared.clone();
        let task =
            background::spawn(async move { shared.shell.guard.run("producer", produce).await });
        self.links.insert(
            link,
            LinkTask {
                requests,
                _task: task,
            },
        );
    }

    fn send(&mut self, link: LinkId, request: Request) {
        let sent = self
            .links
            .get(&link)
            .map(|running| running.requests.try_send(request));
        if !matches!(sent, Some(Ok(()))) {
            // The task has ended; its event is on the way and covers this request too.
            log::trace!("request for a link that has just ended");
        }
    }

    fn ask(&mut self, query: Control) {
        let (dialer, control, events) = (
            self.dialer.clone(),
            self.control.clone(),
            self.shared.events.clone(),
        );
        let work = async move {
            let mut control = control.lock().await;
            let answer = control.ask(&dialer, &query).await;
            if let ControlAnswer::Failed(error) = &answer {
                log::debug!("query to the cluster: {error}");
            }
            let _ = events.send(Event::Control(answer)).await;
            if let Some((_, connection)) = &mut control.connection {
                let idle_ms = connection.closed().await;
                control.connection = None;
                let _ = events.send(Event::IdleClosed(idle_ms)).await;
            }
        };
        let shared = self.shared.clone();
        let work = async move { shared.shell.guard.run("forwarder's task", work).await };
        // Dropping the task of the previous query frees the connection.
        self.query = Some(background::spawn(work));
    }

    fn read(&mut self, request: ReadRequest) {
        let source = self.source(request.tp);
        let packing = Packing {
            compression: self.shared.config.compression,
            source: source.filter(|_| self.shared.config.source_headers),
            withheld: (self.site.topics().by_id(request.tp.topic))
                .map(|it| self.shared.withheld(it)),
            corrections: Arc::default(),
            read_to: 0,
        };
        let (site, events) = (self.site.clone(), self.shared.events.clone());
        let packer = self.packer.clone();
        let (shared, read_ahead) = (self.shared.clone(), self.read_ahead.clone());
        let waiting = self.shared.core().backlogs_beside(&request);
        self.spawn(async move {
            shared.clock.compared().await;
            let (tp, number) = (request.tp, request.number);
            let mut piece = None;
            if let Some(waiting) = waiting {
                let (mut ahead, start) = (read_ahead.lock().await, (tp, request.from));
                piece = ahead.take(&site, start, waiting).await;
            }
            let read = match piece {
                Some(piece) => Ok((piece.batches, piece.offsets.end)),
                None => read_batches(&site, &request).await,
            };
            let outcome = pack(&site, packer.as_ref(), (request, read), packing).await;
            shared.shell.gate.pass(tp).await;
            let _ = events
                .send(Event::Read {
                    tp,
                    number,
                    outcome,
                })
                .await;
        });
    }

    fn dead_letter(&mut self, tp: TopicPartition, number: u64, letters: Vec<(i64, String)>) {
        let (shell, events) = (self.shared.shell.clone(), self.shared.events.clone());
        self.spawn(async move {
            let written = dead_letter::write(&shell, tp, &letters).await;
            let event = Event::DeadLettered {
                tp,
                number,
                written,
            };
            let _ = events.send(event).await;
        });
    }

    /// `site/topic` of a partition, for headers.
    fn source(&self, tp: TopicPartition) -> Option<String> {
        let topic = self.topics.as_ref()?.by_id(tp.topic)?;
        Some(format!("{}/{}", self.site_name, topic.name))
    }

    pub(super) fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        let shared = self.shared.clone();
        let work = async move { shared.shell.guard.run("forwarder's task", work).await };
        self.tasks.push(background::spawn(work));
    }

    /// Records lost records in the ledger. Call it before storing progress, so that the stored
    /// cursor never passes an uncounted loss.
    pub(super) fn store_losses(&mut self) {
        for (tp, records) in std::mem::take(&mut self.lost) {
            let cause = LossCause::Undecodable;
            self.cursor.count_dropped(cause, Some(tp.topic), records);
        }
    }

    pub(super) fn store_progress(&mut self) {
        self.store_losses();
        let idle = self.progress.is_empty();
        self.cursor.record_progress(self.progress.drain().collect());
        if !idle || self.shared.now() >= self.shared.shell.link_due_at() {
            self.shared.shell.record_link();
        }
    }
}

/// Stored batches, and the offset after them.
type Read = Result<(Vec<RecordBatch>, i64), ReadError>;

/// Reads the batches for a request. The range of a planned batch is always read in full.
async fn read_batches(site: &Site, request: &ReadRequest) -> Read {
    let (mut batches, mut from) = (Vec::new(), request.from);
    let reader = site.partition_reader(request.tp, OnDamage::AwaitCopy);
    loop {
        let read = reader.read(from..i64::MAX, request.bytes_max).await;
        let chunk = read?.whole()?;
        let next = chunk.offsets.end;
        batches.extend(chunk.batches);
        if next == from || request.planned_next.is_none_or(|planned| next >= planned) {
            return Ok((batches, next));
        }
        from = next;
    }
}

async fn pack(
    site: &Site,
    packer: Option<&PackThread>,
    (request, read): (ReadRequest, Read),
    mut packing: Packing,
) -> ReadOutcome {
    let (batches, read_to) = match read {
        Ok(read) => read,
        Err(ReadError::OffsetOutOfRange { start, end }) => {
            return ReadOutcome::OutOfRange { start, end };
        }
        Err(ReadError::UnknownTopic) => return ReadOutcome::Gone,
        Err(error) => return ReadOutcome::Failed(error.to_string()),
    };
    packing.corrections = site.corrections(request.tp);
    packing.read_to = read_to;
    let Some(packer) = packer else {
        return ReadOutcome::Failed(NO_THREAD.into());
    };
    match packer.pack(batches, request, packing).await {
        Some(packed) => ReadOutcome::Packed(packed),
        None => ReadOutcome::Failed(THREAD_ENDED.into()),
    }
}
