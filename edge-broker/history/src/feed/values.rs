//! Gives a subscriber to `$last` the last values, and then each message that becomes one.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use edge_site::LogPosition;
use smol::future::FutureExt;

use super::ahead::{Ahead, Unlogged};
use super::frames::{Convert, Frames, New, digest};
use super::merge::Digest;
use super::sent::Sent;
use crate::last::table::Place;
use crate::{Filter, Found, History, LastValue, LastValues, Stopping};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct ValueFeed {
    history: History,
    pub stored: Option<LastValues>,
    snapshot_frame: u64,
    /// The last values that were newer than the snapshot. Nothing up to them comes again.
    newer: HashMap<Bytes, LogPosition>,
    /// Only a gateway of a site has this, because late messages are common there.
    sent: Option<Sent>,
    frames: Frames,
    ahead: Ahead,
    checks_at: Instant,
}

impl ValueFeed {
    pub async fn open(history: &History, filter: Filter) -> Result<ValueFeed, Stopping> {
        let present = history.present(&filter).await?;
        let snapshot_frame = present.snapshot.frame;
        let stored = present.snapshot.last_values(filter.clone(), Bytes::new());
        Ok(ValueFeed {
            history: history.clone(),
            stored: Some(stored.at_present(present.values)),
            snapshot_frame,
            newer: HashMap::new(),
            sent: (history.site().members().list.len() > 1).then(Sent::default),
            frames: Frames::new(history, filter.clone(), snapshot_frame + 1),
            ahead: Ahead::new(history, filter, &present.noted, present.spool),
            checks_at: Instant::now(),
        })
    }

    pub fn held_bytes(&self) -> usize {
        let sent = self.sent.as_ref().map_or(0, Sent::held_bytes);
        self.frames.held_bytes() + sent + self.ahead.merge.held_bytes()
    }

    pub async fn next<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Vec<T>, Stopping> {
        let Some(mut values) = self.stored.take() else {
            return self.next_live(convert).await;
        };
        let (topics, places): (Vec<_>, Vec<_>) = values.next_places().await?.into_iter().unzip();
        let read = values.read(places.clone(), convert).await?;
        for ((topic, value), message) in topics.into_iter().zip(&places).zip(&read) {
            self.note_value(topic, value, message.is_some());
        }
        self.stored = (!values.is_done()).then_some(values);
        Ok(read.into_iter().flatten().collect())
    }

    fn note_value(&mut self, topic: Bytes, value: &LastValue, is_sent: bool) {
        let merge = &mut self.ahead.merge;
        match value {
            LastValue::Early(early) => {
                let digest = early.visit(|found| Some(digest(found))).unwrap_or(0);
                merge.note_early_value(&topic, digest, self.ahead.spool.is_ahead_of_log());
            }
            LastValue::Logged(place) => {
                merge.note_logged_value(&topic);
                if let Some(sent) = &mut self.sent {
                    sent.handle_sent(&topic, place.recency());
                }
                if is_sent && place.position().frame > self.snapshot_frame {
                    self.newer.insert(topic, place.position());
                }
            }
        }
    }

    /// Waits for new messages. The log comes first, because a proposal can have left the spool.
    async fn next_live<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Vec<T>, Stopping> {
        loop {
            let noted = self.history.early().noted.next();
            if self.frames.read(false).await? {
                return self.next_logged(convert).await;
            }
            if let Some(spooled) = self.ahead.read_spool().await {
                if self.frames.read(false).await? {
                    continue;
                }
                return Ok((self.ahead).merge_spooled(spooled, convert, self.frames.next_frame()));
            }
            let early = self.take_noted(convert, self.ahead.spool.passed);
            if !early.is_empty() {
                return Ok(self.ahead.merge_logged(Vec::new(), early));
            }
            let checks_at = (!self.ahead.is_settled()).then_some(self.checks_at);
            if checks_at.is_some_and(|at| at <= Instant::now()) {
                return self.next_checked(convert).await;
            }
            let check = checks_at.map_or_else(smol::Timer::never, smol::Timer::at);
            let other = async {
                (self.ahead.grown(noted))
                    .or(async { _ = check.await })
                    .await;
                Ok(false)
            };
            self.frames.read(true).or(other).await?;
        }
    }

    /// The messages of the journal that are due before the next frame, and up to a proposal.
    fn take_noted<T>(&mut self, convert: Convert<T>, proposal: u64) -> Vec<Unlogged<T>> {
        let next_frame = self.frames.next_frame();
        let mut noted = (self.ahead).take_noted(convert, |it| {
            it.frame < next_frame && it.proposal <= proposal
        });
        noted.retain(|it| (self.newer.get(&it.topic)).is_none_or(|at| at.frame <= it.after.frame));
        noted
    }

    async fn next_logged<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Vec<T>, Stopping> {
        let mut new = self.frames.values(convert).await;
        let noted = self.take_noted(convert, u64::MAX);
        new.retain(|one| (self.newer.get(&one.topic)).is_none_or(|at| *at < one.position));
        if let Some(last) = new.last() {
            self.newer.retain(|_, at| *at > last.position);
        }
        self.mark_outdated(&mut new).await?;
        let messages = self.ahead.merge_logged(new, noted);
        self.ahead.spool.handle_logged(self.frames.own_proposal);
        Ok(messages)
    }

    /// Marks each late message that is older than an earlier one of its topic.
    async fn mark_outdated<T>(&mut self, new: &mut [New<T>]) -> Result<(), Stopping> {
        let last_sent = |sent: &Option<Sent>, topic: &[u8]| sent.as_ref()?.last(topic);
        let late = new.iter().filter(|one| one.recency.is_late);
        let unknown = late.filter(|one| last_sent(&self.sent, &one.topic).is_none());
        let unknown = unknown.map(|one| one.topic.clone()).collect();
        let present = logged_places(&self.history, unknown).await?;
        for one in new {
            let is_outdated = match (last_sent(&self.sent, &one.topic), present.get(&one.topic)) {
                (Some(earlier), _) => one.recency.is_older_than(earlier),
                (None, _) if !one.recency.is_late => false,
                (None, Some(value)) => value.position() < one.position,
                // A topic without a value was cleared, perhaps by this very message.
                (None, None) => !one.clears,
            };
            if let Some(sent) = self.sent.as_mut().filter(|_| !is_outdated) {
                sent.handle_sent(&one.topic, one.recency);
            }
            one.stored.is_outdated = is_outdated;
        }
        Ok(())
    }

    /// Returns the last values of the topics on which the feed has ended on another message.
    async fn next_checked<T: Send + 'static>(
        &mut self,
        convert: Convert<T>,
    ) -> Result<Vec<T>, Stopping> {
        // No frame tells of a proposal whose messages the leader has left out.
        let own = self.history.site().store_id();
        let asked = self
            .history
            .snapshot_with(move |it| it.logged_proposal(own));
        let (snapshot, logged) = asked.await?;
        while self.frames.next_frame() <= snapshot.frame && self.frames.read(false).await? {
            let messages = self.next_logged(convert).await?;
            if !messages.is_empty() {
                self.checks_at = Instant::now();
                return Ok(messages);
            }
        }
        self.checks_at = Instant::now() + CHECK_INTERVAL;
        self.ahead.spool.handle_logged(logged);
        let checks = self.ahead.poll_checks();
        let (next_frame, mut messages) = (self.frames.next_frame(), Vec::new());
        let Some(filter) = among(checks.keys().cloned().collect()) else {
            return Ok(messages);
        };
        let checks = std::sync::Arc::<HashMap<Bytes, Digest>>::new(checks);
        let correct = move |found: &Found<'_>| {
            let is_other = checks.get(found.mqtt_topic()) != Some(&digest(found));
            (is_other && found.position.frame < next_frame).then(|| convert(found))?
        };
        let mut values = snapshot.last_values(filter, Bytes::new());
        while !values.is_done() {
            messages.extend(values.next(correct.clone()).await?);
        }
        Ok(messages)
    }
}

/// The filter for some topics, unless there are none.
fn among(topics: HashSet<Bytes>) -> Option<Filter> {
    (!topics.is_empty()).then(|| Filter::new(move |topic| topics.contains(topic)))
}

/// The last values that some topics have in the log now.
async fn logged_places(
    history: &History,
    topics: HashSet<Bytes>,
) -> Result<HashMap<Bytes, Place>, Stopping> {
    let mut places = HashMap::new();
    let Some(filter) = among(topics) else {
        return Ok(places);
    };
    let mut values = history.snapshot().await?.last_values(filter, Bytes::new());
    while !values.is_done() {
        let next = values.next_places().await?.into_iter();
        places.extend(next.filter_map(|(topic, value)| Some((topic, *value.place()?))));
    }
    Ok(places)
}
