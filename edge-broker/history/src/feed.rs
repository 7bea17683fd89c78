//! Gives a subscriber the stored messages and then the new ones, without a gap or a repeat.
//!
//! ```text
//! frames    … 41  42 │ 43  44 …
//!     Reader, or     │ every committed frame, as subscribers see the log
//!     LastValues     snapshot
//! ```
//! A transaction that is open at the snapshot is left out before it, and comes with its commit.

mod sent;

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use door::rights::{HISTORY, LAST};
use edge_site::{
    Awaiting, CommittedFrame, FrameReadError, FrameReader, LogPosition, RationedBy, Recency,
};

use self::sent::Sent;
use crate::answer::parse_time;
use crate::selection::{Tally, batch_bytes, everywhere};
use crate::{
    Direction, Filter, Found, History, LastValue, LastValues, Reader, Selection, Stopping, go_on_if,
};

/// How much of the new frames is read at once.
const READ_BYTES: usize = 64 << 10;
/// A chunk of new messages ends at this size, even within a frame.
const CHUNK_BYTES_MAX: usize = 1 << 20;
/// Less than this is not worth the way to another thread.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// The wait before a disk that fails is read again.
const RETRY: Duration = Duration::from_secs(1);

const USAGE: &str = "a subscription is refused: write $last/FILTER, or $history/SINCE/FILTER with \
                     an age such as 1h, milliseconds (not seconds) since 1970, or a UTC time \
                     such as 2026-11-21T09:12";

/// What a subscription under `$history` or `$last` asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The levels before the filter, with the slash after them.
    pub prefix: Bytes,
    /// The filter of the messages' own topics.
    pub filter: Bytes,
    /// The start of the history, or `None` for the last values.
    pub(crate) since_ms: Option<i64>,
}

impl Replay {
    /// Parses a valid MQTT filter. The error says how to write it.
    pub fn parse(whole: &Bytes, now_ms: i64) -> Result<Replay, &'static str> {
        let text = str::from_utf8(whole).map_err(|_| USAGE)?;
        let (since_ms, filter) = match text.split_once('/').ok_or(USAGE)? {
            (LAST, filter) => (None, filter),
            (HISTORY, rest) => {
                let (since, filter) = rest.split_once('/').ok_or(USAGE)?;
                (Some(parse_time(since, now_ms).ok_or(USAGE)?), filter)
            }
            _ => return Err(USAGE),
        };
        door::check_filter(filter).map_err(|_| USAGE)?;
        let prefix_bytes = text.len() - filter.len();
        Ok(Replay {
            prefix: whole.slice(..prefix_bytes),
            filter: whole.slice(prefix_bytes..),
            since_ms,
        })
    }
}

/// The next messages of a feed.
pub struct Chunk<T> {
    /// The messages. There may be none.
    pub messages: Vec<T>,
    /// Whether they came after the feed had begun.
    pub is_live: bool,
}

/// Makes a message of a record.
type Convert<T> = fn(&Found<'_>) -> Option<T>;

enum Stored {
    History(Box<Reader>),
    Last(Box<LastValues>),
}

/// The messages for one subscription.
pub struct Feed {
    history: History,
    since_ms: Option<i64>,
    filter: Filter,
    stored: Option<Stored>,
    snapshot_frame: u64,
    /// The last values that were newer than the snapshot. Nothing up to them comes again.
    ahead: HashMap<Bytes, LogPosition>,
    /// Only a feed of last values in a site has this, because late messages are common there.
    sent: Option<Sent>,
    frames: FrameReader,
    live: Option<Box<Live>>,
    _awaiting: Awaiting,
}

/// The new frames that are being visited.
struct Live {
    selection: Selection,
    /// The frames, the newest first, and the position at which the oldest goes on.
    unread: Vec<CommittedFrame>,
    from: LogPosition,
}

/// A new message, with its topic if it may not be the topic's newest.
struct New<T> {
    message: T,
    position: LogPosition,
    topic: Option<Bytes>,
    recency: Recency,
    clears: bool,
}

impl Feed {
    /// Begins with what is committed now.
    pub async fn open(history: &History, replay: &Replay) -> Result<Feed, Stopping> {
        let snapshot = history.snapshot().await?;
        let filter = Filter::of_subscription(&replay.filter);
        let stored = match replay.since_ms {
            Some(since_ms) => {
                let messages = snapshot.messages().matching(Some(filter.clone()));
                let messages = messages.within(Some(since_ms), None);
                Stored::History(Box::new(messages.read(Direction::Forwards, None)))
            }
            None => Stored::Last(Box::new(snapshot.last_values(filter.clone(), Bytes::new()))),
        };
        let frames = history.site().frames(Some(snapshot.frame + 1));
        let is_in_site = history.site().members().list.len() > 1;
        let awaited = filter.clone();
        let awaiting = (history.site())
            .await_early_commits(RationedBy::Site, move |it| awaited.matches(it.mqtt_topic));
        Ok(Feed {
            history: history.clone(),
            since_ms: replay.since_ms,
            filter,
            stored: Some(stored),
            snapshot_frame: snapshot.frame,
            ahead: HashMap::new(),
            sent: (replay.since_ms.is_none() && is_in_site).then(Sent::default),
            frames: frames.reading(READ_BYTES).read_committed(),
            live: None,
            _awaiting: awaiting,
        })
    }

    /// The memory of the frames that it has read and not visited, and of what it has sent.
    pub fn held_bytes(&self) -> usize {
        let unread = self.live.iter().flat_map(|live| &live.unread);
        let sent = self.sent.as_ref().map_or(0, Sent::held_bytes);
        self.frames.held_bytes() + sent + unread.map(batch_bytes).sum::<usize>()
    }

    /// Reads the next messages, and waits for a commit if there are none.
    pub async fn next<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Chunk<T>, Stopping> {
        let is_live = self.stored.is_none();
        let messages = match self.stored.take() {
            Some(Stored::History(reader)) => self.next_stored(reader, convert).await,
            Some(Stored::Last(values)) => self.next_values(values, convert).await?,
            None => self.next_live(convert).await?,
        };
        Ok(Chunk { messages, is_live })
    }

    async fn next_stored<T: Send + 'static>(
        &mut self,
        mut reader: Box<Reader>,
        convert: Convert<T>,
    ) -> Vec<T> {
        let step = move || {
            let mut messages = Vec::new();
            reader.step(&mut |found| {
                messages.extend(convert(found));
                ControlFlow::Continue(())
            });
            (reader, messages)
        };
        let (reader, messages) = self.history.work(step).await;
        self.stored = (!reader.is_done()).then_some(Stored::History(reader));
        messages
    }

    async fn next_values<T: Send + 'static>(
        &mut self,
        mut values: Box<LastValues>,
        convert: Convert<T>,
    ) -> Result<Vec<T>, Stopping> {
        let (topics, places): (Vec<_>, Vec<_>) = values.next_places().await?.into_iter().unzip();
        let read = values.read(places.clone(), convert).await?;
        for ((topic, place), message) in topics.into_iter().zip(places).zip(&read) {
            if let Some(sent) = &mut self.sent {
                sent.handle_sent(&topic, place.recency());
            }
            if message.is_some() && place.position().frame > self.snapshot_frame {
                self.ahead.insert(topic, place.position());
            }
        }
        self.stored = (!values.is_done()).then_some(Stored::Last(values));
        Ok(read.into_iter().flatten().collect())
    }

    async fn next_live<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Vec<T>, Stopping> {
        let mut live = self.await_frames().await?;
        let since_ms = self.since_ms;
        let needs_topics = !self.ahead.is_empty() || self.sent.is_some();
        let is_small = live.unread.iter().map(batch_bytes).sum::<usize>() <= INLINE_BYTES_MAX;
        let step = move || {
            let new = live.visit(convert, since_ms, needs_topics);
            (live, new)
        };
        let (live, mut new) = if is_small {
            smol::future::yield_now().await;
            step()
        } else {
            self.history.work(step).await
        };
        self.live = Some(live);
        let was_sent = |one: &New<T>| {
            let sent = one.topic.as_ref().and_then(|topic| self.ahead.get(topic));
            sent.is_some_and(|sent| one.position <= *sent)
        };
        new.retain(|one| !was_sent(one));
        if let Some(last) = new.last() {
            self.ahead.retain(|_, sent| *sent > last.position);
        }
        if since_ms.is_none() {
            self.drop_outdated(&mut new).await?;
        }
        Ok(new.into_iter().map(|one| one.message).collect())
    }

    /// Removes each late message that is older than an earlier one of its topic.
    async fn drop_outdated<T>(&mut self, new: &mut Vec<New<T>>) -> Result<(), Stopping> {
        let last_sent = |sent: &Option<Sent>, topic: &[u8]| sent.as_ref()?.last(topic);
        let late = new.iter().filter(|one| one.recency.is_late);
        let late = late.filter_map(|one| one.topic.clone());
        let unknown = late.filter(|topic| last_sent(&self.sent, topic).is_none());
        let present = self.present_values(unknown.collect()).await?;
        new.retain(|one| {
            let Some(topic) = &one.topic else {
                return true;
            };
            let is_outdated = match (last_sent(&self.sent, topic), present.get(topic)) {
                (Some(earlier), _) => one.recency.is_older_than(earlier),
                (None, _) if !one.recency.is_late => false,
                (None, Some(value)) => value.position() < one.position,
                // A topic without a value was cleared, perhaps by this very message.
                (None, None) => !one.clears,
            };
            if let Some(sent) = self.sent.as_mut().filter(|_| !is_outdated) {
                sent.handle_sent(topic, one.recency);
            }
            !is_outdated
        });
        Ok(())
    }

    /// The last values that some topics have now.
    async fn present_values(
        &self,
        topics: HashSet<Bytes>,
    ) -> Result<HashMap<Bytes, LastValue>, Stopping> {
        let mut present = HashMap::new();
        if topics.is_empty() {
            return Ok(present);
        }
        let filter = Filter::new(move |topic| topics.contains(topic));
        let snapshot = self.history.snapshot().await?;
        let mut values = snapshot.last_values(filter, Bytes::new());
        while !values.is_done() {
            present.extend(values.next_places().await?);
        }
        Ok(present)
    }

    /// Returns the state for new frames, once it has some.
    async fn await_frames(&mut self) -> Result<Box<Live>, Stopping> {
        if let Some(live) = self.live.take_if(|live| !live.unread.is_empty()) {
            return Ok(live);
        }
        let mut next = loop {
            match self.frames.next().await {
                Ok(frame) => break Some(frame),
                Err(FrameReadError::Stopping) => return Err(Stopping),
                Err(FrameReadError::Gone { .. }) => {}
                Err(_) => drop(smol::Timer::after(RETRY).await),
            }
        };
        let (mut unread, mut bytes) = (Vec::new(), 0);
        while let Some(frame) = next.take() {
            let mut frame = CommittedFrame::clone(&frame);
            frame.batches.sort_by_key(|(tp, _)| *tp);
            bytes += batch_bytes(&frame);
            unread.push(frame);
            if bytes < READ_BYTES {
                next = self.frames.try_next();
            }
        }
        unread.reverse();
        let selection = self.live.take().map(|live| live.selection);
        let selection = selection.filter(|it| it.snapshot.is_current());
        let selection = selection.unwrap_or_else(|| {
            let messages = self.history.following().messages();
            messages.matching(Some(self.filter.clone()))
        });
        let from = everywhere().start;
        Ok(Box::new(Live {
            selection,
            unread,
            from,
        }))
    }
}

impl Live {
    /// Converts the messages of the unread frames. A late one from before `since_ms` is left out.
    fn visit<T>(
        &mut self,
        convert: Convert<T>,
        since_ms: Option<i64>,
        needs_topics: bool,
    ) -> Vec<New<T>> {
        let (mut new, mut bytes) = (Vec::new(), 0);
        let site = self.selection.snapshot.site();
        let mut take = |found: &Found<'_>| {
            let is_late = found.is_late();
            if is_late && since_ms.is_some_and(|since_ms| found.time_ms < since_ms) {
                return ControlFlow::Continue(());
            }
            new.extend(convert(found).map(|message| New {
                message,
                position: found.position,
                topic:
                    (is_late || needs_topics).then(|| Bytes::copy_from_slice(found.mqtt_topic())),
                recency: found.recency(site),
                clears: found.payload().is_empty() && found.view.is_retained(),
            }));
            bytes += size_of::<New<T>>() + found.mqtt_topic().len() + found.payload().len();
            go_on_if(bytes < CHUNK_BYTES_MAX)
        };
        while let Some(frame) = self.unread.last() {
            let how = (&(self.from..everywhere().end), Direction::Forwards);
            let flow = (self.selection).visit_frame(frame, how, &mut Tally::default(), &mut take);
            if let ControlFlow::Break(at) = flow {
                let offset = at.offset + 1;
                self.from = LogPosition { offset, ..at };
                break;
            }
            self.from = everywhere().start;
            self.unread.pop();
        }
        new
    }
}
