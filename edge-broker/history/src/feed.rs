//! Gives a subscriber the stored messages and then the new ones, without a gap or a repeat.
//!
//! ```text
//! frames    … 41  42 │ 43  44 …
//!     Reader, or     │ every committed frame, as subscribers see the log
//!     LastValues     snapshot
//! ```
//! A transaction that is open at the snapshot is left out before it, and comes with its commit.
//! `$last` also gets what subscribers have had ahead of the log, see `values`.

mod ahead;
mod frames;
mod merge;
mod sent;
mod values;

use std::ops::ControlFlow;

use bytes::Bytes;
use door::rights::{HISTORY, LAST};
use edge_site::{Awaiting, RationedBy};

use self::frames::{Convert, Frames};
use self::values::ValueFeed;
use crate::answer::parse_time;
use crate::{Direction, Filter, History, Reader, Stopping};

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

/// The messages for one subscription.
pub struct Feed(Kind);

enum Kind {
    History(HistoryFeed),
    Last(Box<ValueFeed>),
}

struct HistoryFeed {
    history: History,
    since_ms: i64,
    stored: Option<Box<Reader>>,
    frames: Frames,
    _awaiting: Awaiting,
}

impl Feed {
    /// Begins with what there is now, or without `wants_stored` only with what comes from now on.
    pub async fn open(
        history: &History,
        replay: &Replay,
        wants_stored: bool,
    ) -> Result<Feed, Stopping> {
        let filter = Filter::of_subscription(&replay.filter);
        let Some(since_ms) = replay.since_ms else {
            let mut feed = ValueFeed::open(history, filter).await?;
            feed.stored.take_if(|_| !wants_stored);
            return Ok(Feed(Kind::Last(Box::new(feed))));
        };
        let mut feed = HistoryFeed::open(history, filter, since_ms).await?;
        feed.stored.take_if(|_| !wants_stored);
        Ok(Feed(Kind::History(feed)))
    }

    /// The memory of the frames that it has read and not visited, and of what it has sent.
    pub fn held_bytes(&self) -> usize {
        match &self.0 {
            Kind::History(feed) => feed.frames.held_bytes(),
            Kind::Last(feed) => feed.held_bytes(),
        }
    }

    /// Reads the next messages, and waits if there are none.
    pub async fn next<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Chunk<T>, Stopping> {
        let (is_live, messages) = match &mut self.0 {
            Kind::History(feed) => (feed.stored.is_none(), feed.next(convert).await?),
            Kind::Last(feed) => (feed.stored.is_none(), feed.next(convert).await?),
        };
        Ok(Chunk { messages, is_live })
    }
}

impl HistoryFeed {
    async fn open(history: &History, filter: Filter, since_ms: i64) -> Result<Self, Stopping> {
        let snapshot = history.snapshot().await?;
        let messages = snapshot.messages().matching(Some(filter.clone()));
        let messages = messages.within(Some(since_ms), None);
        let frames = Frames::new(history, filter.clone(), snapshot.frame + 1);
        let awaiting = (history.site())
            .await_early_commits(RationedBy::Site, move |it| filter.matches(it.mqtt_topic));
        Ok(HistoryFeed {
            history: history.clone(),
            since_ms,
            stored: Some(Box::new(messages.read(Direction::Forwards, None))),
            frames,
            _awaiting: awaiting,
        })
    }

    async fn next<T: Send + 'static>(&mut self, convert: Convert<T>) -> Result<Vec<T>, Stopping> {
        let Some(mut reader) = self.stored.take() else {
            self.frames.read(true).await?;
            return Ok(self.frames.history(convert, self.since_ms).await);
        };
        let step = move || {
            let mut messages = Vec::new();
            reader.step(&mut |found| {
                messages.extend(convert(found));
                ControlFlow::Continue(())
            });
            (reader, messages)
        };
        let (reader, messages) = self.history.work(step).await;
        self.stored = (!reader.is_done()).then_some(reader);
        Ok(messages)
    }
}
