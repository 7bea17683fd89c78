//! Lets a reader keep last values of its own, as they were at any position of the log.
//!
//! It takes them from a snapshot [before](Snapshot::before) some frame, and then applies the
//! [`Updates`] from that frame on. So it can answer at its own pace, also in a backlog.

mod followers;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use base::{background, lock};
use bytes::Bytes;
use edge_site::headers::INPUT_TOPIC;
use edge_site::{CommittedFrame, FrameReadError, FrameReader, Header, LogPosition, Site};

pub(crate) use self::followers::Followers;
use self::followers::Search;
use crate::index::{Candidate, Role, outdates, replaces};
use crate::kept_copy::{KEPT, Origin, headers_of};
use crate::selection::{Tally, batch_bytes, everywhere};
use crate::{Direction, Filter, Found, History, Selection, Snapshot, go_on_if};

/// How much of the log is read at once.
const READ_BYTES: usize = 128 << 10;
/// Less than this is not worth the way to another thread.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// Each reader searches a frame of up to this size by itself.
const UNSHARED_BYTES_MAX: usize = 1 << 10;

/// A message that may become the last value of its MQTT topic.
#[derive(Clone, Debug)]
pub struct Update {
    /// Its MQTT topic.
    pub topic: Bytes,
    /// Its payload.
    pub payload: Bytes,
    /// When it arrived.
    pub arrival_ms: i64,
    /// Its expiry interval, which counts from then.
    pub expiry_s: Option<u32>,
    /// Its place in the log.
    pub position: LogPosition,
    /// Whether it is the copy of a retained message, which outlasts the message itself.
    pub is_retained_copy: bool,
    pub(crate) is_retained: bool,
    /// What a kept copy takes from it besides the payload.
    pub(crate) headers: Box<[Header]>,
    candidate: Candidate,
}

impl Update {
    /// Copies a record, if it can be a last value.
    pub fn of(found: &Found<'_>, site: &Site) -> Option<Update> {
        let (topic, candidate) = Candidate::of(found, site)?;
        Some(Update {
            topic: Bytes::copy_from_slice(topic),
            payload: Bytes::copy_from_slice(found.payload()),
            arrival_ms: found.arrival_ms,
            expiry_s: found.view.expiry_s(),
            position: found.position,
            is_retained_copy: candidate.role == Role::Retained,
            is_retained: candidate.role == Role::Retained || found.view.is_retained(),
            headers: headers_of(found.view),
            candidate,
        })
    }

    /// Whether it becomes the last value whatever its topic has had before.
    pub fn replaces_any(&self) -> bool {
        self.candidate.role == Role::Message && !self.candidate.recency.is_late
    }

    /// The size of its contents.
    pub fn bytes(&self) -> usize {
        let header =
            |it: &Header| size_of_val(it) + it.key.len() + it.value.as_ref().map_or(0, Bytes::len);
        self.topic.len() + self.payload.len() + self.headers.iter().map(header).sum::<usize>()
    }

    /// The further MQTT topics whose denials cover it.
    pub fn input_topics(&self) -> impl Iterator<Item = &[u8]> {
        let named = self.headers.iter().filter(|it| it.key == INPUT_TOPIC);
        named.filter_map(|it| it.value.as_deref())
    }

    fn is_kept(&self) -> bool {
        matches!(self.candidate.role, Role::Kept(_))
    }

    pub(crate) fn origin(&self) -> Origin {
        let Candidate { frame, recency, .. } = self.candidate.as_message();
        Origin { frame, recency }
    }

    /// Whether it takes the place of an earlier update of its topic.
    pub fn replaces(&self, present: &Update) -> bool {
        let rank = |it: &Update| it.candidate.as_message().rank(it.position.partition);
        let (new, old) = (self.candidate.as_message(), present.candidate.as_message());
        match (self.is_retained_copy, present.is_retained_copy) {
            (true, false) => outdates(&new, &old),
            (false, true) => !outdates(&old, &new),
            _ => replaces(rank(self), rank(present)),
        }
    }
}

/// The updates of the topics that match a filter, in the order of the log.
pub struct Updates {
    history: History,
    /// Its number among the followers.
    number: u64,
    filter: Filter,
    frames: FrameReader,
    /// A frame that was read, and lay beyond what was asked for.
    ahead: Option<Arc<CommittedFrame>>,
    /// The records that any follower wants.
    selection: Option<(Arc<Search>, Arc<Selection>)>,
}

impl History {
    /// Follows the committed log from a frame on.
    pub fn updates(&self, filter: Filter, from_frame: u64) -> Updates {
        let frames = self.site().frames(Some(from_frame));
        Updates {
            history: self.clone(),
            number: lock(&self.0.followers).add(filter.clone()),
            filter,
            frames: frames.reading(READ_BYTES).read_committed(),
            ahead: None,
            selection: None,
        }
    }
}

impl Updates {
    /// The first frame that may have further updates.
    pub fn next_frame(&self) -> u64 {
        let ahead = self.ahead.as_ref().map(|frame| frame.index);
        ahead.unwrap_or_else(|| self.frames.next_index())
    }

    /// Reads some of the frames up to `last_frame`. Returns `None` if none of them is left.
    pub async fn read(&mut self, last_frame: u64) -> Result<Option<Vec<Update>>, FrameReadError> {
        let (mut frames, mut bytes) = (Vec::new(), 0);
        while bytes < READ_BYTES
            && let Some(frame) = self.take_frame(last_frame).await?
        {
            let mut frame = CommittedFrame::clone(&frame);
            frame.batches.sort_by_key(|(tp, _)| *tp);
            bytes += batch_bytes(&frame);
            frames.push(frame);
        }
        if frames.is_empty() {
            return Ok(None);
        }
        let search = lock(&self.history.0.followers).search();
        (self.selection).take_if(|(of, it)| !Arc::ptr_eq(of, &search) || !it.snapshot.is_current());
        let select = || {
            let selection = self.history.following().updates_of(search.filter.clone());
            (search, Arc::new(selection))
        };
        let (search, selection) = self.selection.get_or_insert_with(select).clone();
        let filter = self.filter.clone();
        let find = move || {
            let mut updates = Vec::new();
            for frame in &frames {
                let find = || updates_in(frame, &selection);
                if batch_bytes(frame) <= UNSHARED_BYTES_MAX {
                    updates.extend(find());
                } else {
                    updates.extend_from_slice(&search.updates_in(frame, find));
                }
            }
            updates.retain(|it| filter.matches(&it.topic));
            updates
        };
        if bytes <= INLINE_BYTES_MAX {
            return Ok(Some(find()));
        }
        Ok(Some(background::unblock(find).await))
    }

    async fn take_frame(
        &mut self,
        last_frame: u64,
    ) -> Result<Option<Arc<CommittedFrame>>, FrameReadError> {
        while self.ahead.is_none() {
            match self.frames.next_committed().await {
                Ok(None) => break,
                Ok(frame) => self.ahead = frame,
                Err(FrameReadError::Gone { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(self.ahead.take_if(|frame| frame.index <= last_frame))
    }
}

impl Drop for Updates {
    fn drop(&mut self) {
        lock(&self.history.0.followers).remove(self.number);
    }
}

fn updates_in(frame: &CommittedFrame, selection: &Selection) -> Vec<Update> {
    let mut updates = Vec::new();
    let mut take = |found: &Found<'_>| {
        // A reader has had the message of a kept copy already, or has it by `kept_from`.
        let update = Update::of(found, selection.snapshot.site());
        updates.extend(update.filter(|it| !it.is_kept()));
        ControlFlow::Continue(())
    };
    let how = (&everywhere(), Direction::Forwards);
    let _ = selection.visit_frame(frame, how, &mut Tally::default(), &mut take);
    updates
}

impl Snapshot {
    fn updates_of(&self, filter: Filter) -> Selection {
        let all = self.messages_and_copies().for_subscribers();
        all.matching(Some(filter))
    }

    /// The present kept copies that were written from a frame on, each with the frame of its
    /// message. A reader that begins in the past may no longer find that message. It blocks.
    pub fn kept_from(&self, first_frame: u64, filter: Filter) -> Vec<(u64, Update)> {
        let copies = self.records(|topic| &*topic.name == KEPT).for_subscribers();
        let start = Some(LogPosition::start_of(first_frame));
        let mut reader = copies
            .matching(Some(filter))
            .read(Direction::Forwards, start);
        let mut newest = BTreeMap::new();
        while !reader.is_done() {
            reader.step(&mut |found| {
                newest.extend(Update::of(found, self.site()).map(|it| (it.topic.clone(), it)));
                ControlFlow::Continue(())
            });
        }
        let values = newest.into_values().filter(|it| !it.candidate.clears);
        values.map(|it| (it.origin().frame, it)).collect()
    }

    /// Searches the log backwards for the last value of one topic before a position. It blocks.
    pub fn last_value_before(&self, topic: &[u8], position: LogPosition) -> Option<Update> {
        let topic = Bytes::copy_from_slice(topic);
        let filter = Filter::new(move |other| other == topic);
        let mut reader = (self.updates_of(filter)).read(Direction::Backwards, Some(position));
        let (mut newest, mut is_final) = (None::<Update>, false);
        let mut has_met_kept = false;
        while !is_final && !reader.is_done() {
            reader.step(&mut |found| {
                // Only the newest kept copy counts, and not if it is a tombstone.
                let mut is_void = |it: &Update| {
                    it.is_kept()
                        && (std::mem::replace(&mut has_met_kept, true) || it.candidate.clears)
                };
                if let Some(earlier) = Update::of(found, self.site()).filter(|it| !is_void(it)) {
                    is_final = earlier.replaces_any();
                    newest.take_if(|later| !later.replaces(&earlier));
                    newest.get_or_insert(earlier);
                }
                go_on_if(!is_final)
            });
        }
        newest
    }
}

#[cfg(test)]
impl Update {
    /// An unretained message without properties.
    pub(crate) fn of_message(topic: Bytes, payload: Bytes) -> Update {
        let candidate = Candidate {
            frame: 0,
            offset: 0,
            recency: edge_site::Recency::default(),
            payload_bytes: payload.len() as u32,
            clears: false,
            was_live: false,
            role: Role::Message,
        };
        Update {
            topic,
            payload,
            arrival_ms: 0,
            expiry_s: None,
            position: LogPosition::start_of(0),
            is_retained_copy: false,
            is_retained: false,
            headers: Box::default(),
            candidate,
        }
    }
}
