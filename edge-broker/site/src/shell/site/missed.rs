//! The `Site` methods for doors that deliver frames which this gateway has missed (`core::lag`).

use std::time::{Duration, Instant};

use super::Site;
use crate::model::age::Ages;
use crate::model::clients::{ClientChange, DeliveryChange};
use crate::model::committed_frame::CommittedFrame;
use crate::model::{AckLevel, AppendRequest, Change, Control, FrameReadError, Refused};
use crate::shell::site_thread::read_clocks;

/// The delay before a round trip is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// A gateway whose own requests do not get through, as on a full disk or behind a long spool, is
/// taken to have caught up after the leader's heartbeats have said so for this long.
const PROVEN_MS: u64 = 3000;

/// The clocks of two gateways may differ by one part in this many.
const DRIFT_PARTS: u32 = 10_000;

/// The outcome of a round trip through the log, which relates the site's time to this gateway's.
pub struct RoundTrip {
    /// The last frame with records at the end of the round trip.
    pub committed: u64,
    /// The site time of the newest frame then, without any step back.
    pub site_ms: i64,
    /// Whether the log has all that this gateway had submitted. If not, the round trip did not come
    /// back, and the heartbeats stand in for it.
    pub is_complete: bool,
    began_ms: u64,
    ended: Instant,
    term: u64,
    ages: Ages,
}

impl Site {
    /// If this gateway may have missed frames, returns the last frame before them. That is so after
    /// a start or a separation, until [`Site::note_caught_up`].
    pub fn missed_after(&self) -> Option<u64> {
        self.shared().lag.lock().missed_after()
    }

    /// The last frame with records that subscribers may get now.
    pub fn deliverable_index(&self) -> u64 {
        // The site thread notes missed frames before it commits them, so they are asked for last.
        let committed = self.committed_index();
        self.missed_after().unwrap_or(committed)
    }

    /// Waits until [`Site::missed_after`] differs from `known`. This method is cancel-safe.
    pub async fn missed_changed(&self, known: Option<u64>) {
        let mut changed = self.shared().lag_changed.listen();
        while self.missed_after() == known {
            changed.heard().await;
        }
    }

    /// Waits until subscribers may get the frames up to `index`. This method is cancel-safe.
    pub async fn await_deliverable(&self, index: u64) {
        while let Some(after) = self.missed_after().filter(|after| *after < index) {
            self.missed_changed(Some(after)).await;
        }
    }

    /// Lets subscribers get the frames up to `index`, even if they were missed.
    pub fn pass_missed(&self, index: u64) {
        self.shared().change_lag(|lag| lag.handle_passed(index));
    }

    /// Lets subscribers get the frames that were committed by the end of a round trip.
    pub fn note_caught_up(&self, trip: &RoundTrip) {
        let now_ms = read_clocks().mono_ms;
        let shared = self.shared();
        shared.change_lag(|lag| lag.handle_caught_up(now_ms, trip.committed, trip.began_ms));
    }

    /// Waits until this gateway has a leader and all of its frames. It fails if the site stops.
    pub async fn catch_up(&self) -> Result<RoundTrip, Refused> {
        let complete = async {
            // The first one waits behind all that was missed, so it says little about the time.
            self.round_trip().await?;
            Ok((self.round_trip().await?, true))
        };
        let proven = async { Ok((self.await_proof().await, false)) };
        let (began_ms, is_complete) =
            smol::future::or::<Result<_, Refused>, _, _>(complete, proven).await?;
        let committed = self.committed_index();
        let newest = self.ask(|it| (it.monotonic_time_ms(), it.applied_term, it.ages.clone()));
        let (site_ms, term, ages) = newest.await?;
        Ok(RoundTrip {
            committed,
            is_complete,
            began_ms,
            ended: Instant::now(),
            site_ms,
            term,
            ages,
        })
    }

    /// Waits for a frame of this gateway to be committed, and returns when it was submitted.
    pub async fn round_trip(&self) -> Result<u64, Refused> {
        loop {
            let began_ms = read_clocks().mono_ms;
            // Without a leader the request would only go to the spool.
            if self.has_leader() && self.commit_empty_frame().await.is_ok() {
                return Ok(began_ms);
            }
            if self.shared().is_over() {
                return Err(Refused::Stopping);
            }
            smol::Timer::after(RETRY).await;
        }
    }

    /// Waits until the heartbeats have shown for long enough that nothing is missing, and returns
    /// that time.
    async fn await_proof(&self) -> u64 {
        loop {
            smol::Timer::after(RETRY).await;
            let now_ms = read_clocks().mono_ms;
            if self.shared().lag.lock().proven_ms(now_ms) >= PROVEN_MS {
                return now_ms;
            }
        }
    }

    async fn commit_empty_frame(&self) -> Result<(), Refused> {
        let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
        request.in_log = true;
        // This entry changes nothing. Without one, a leader would write no frame for itself.
        let progress = Vec::new();
        let entry = Control::Forwarded { progress };
        request.changes = vec![Change { item: None, entry }];
        self.append(request).await?.await.map(drop)
    }

    /// Returns, for each of the moments in ascending order, the last frame that the site had
    /// written by then. It is at least `after`, and in doubt an earlier frame.
    pub async fn frames_at(&self, trip: &RoundTrip, after: u64, moments: &[Instant]) -> Vec<u64> {
        debug_assert!(moments.is_sorted());
        let mut frames = self.frames(Some(after + 1));
        let mut found = Vec::with_capacity(moments.len());
        let mut last = after;
        while found.len() < moments.len() {
            let frame = match frames.next_committed().await {
                Ok(Some(frame)) if frame.index <= trip.committed => frame,
                Err(FrameReadError::Gone { .. }) => continue,
                _ => break,
            };
            let age = self.age_of(trip, &frame);
            let is_earlier = |moment: &Instant| {
                let elapsed = trip.ended.saturating_duration_since(*moment);
                elapsed + elapsed / DRIFT_PARTS >= age
            };
            found.resize(moments.partition_point(is_earlier).max(found.len()), last);
            last = frame.index;
            smol::future::yield_now().await;
        }
        found.resize(moments.len(), last);
        found
    }

    /// Stores the starts of subscriptions that were made during a separation, so that they outlast
    /// a restart or a move. Each has a client, a filter, and the frame after which it began.
    ///
    /// This gateway's own frames before the one with the subscription are older than that. So the
    /// subscription is owed the frames up to the first of them.
    pub async fn store_starts(&self, trip: &RoundTrip, mut starts: Vec<(String, String, u64)>) {
        starts.sort_unstable_by_key(|(.., after)| *after);
        let mut own_frame = 0;
        for (client, filter, after) in starts {
            if own_frame <= after {
                own_frame = self.own_frame_after(after, trip.committed).await;
            }
            let frames = after + 1..=own_frame - 1;
            if !frames.is_empty() {
                let began = DeliveryChange::Began { filter, frames };
                self.note_client(&client, ClientChange::Delivery(began));
            }
        }
    }

    /// This gateway's first frame with records after `after`, or else the one that follows `last`.
    async fn own_frame_after(&self, after: u64, last: u64) -> u64 {
        let mut frames = self.frames(Some(after + 1));
        while frames.next_index() <= last {
            match frames.next_committed().await {
                Ok(Some(frame)) if frame.gateway == self.store_id() => return frame.index,
                Ok(Some(_)) | Err(FrameReadError::Gone { .. }) => smol::future::yield_now().await,
                _ => break,
            }
        }
        frames.next_index()
    }

    /// How old a frame was at the end of a round trip.
    ///
    /// Site time is exact, and counts the time in which no gateway ran, but it jumps with the
    /// leader's date. Running time is coarse. Within one term, it shows such a jump.
    fn age_of(&self, trip: &RoundTrip, frame: &CommittedFrame) -> Duration {
        let ran_ms = trip.ages.ran_since_ms(frame.index);
        let written_ms = (self.set_back()).monotonic_ms(frame.index, frame.site_time_ms);
        let passed_ms = written_ms.map(|ms| trip.site_ms.saturating_sub(ms).max(0) as u64);
        let is_plausible = |ms: &u64| frame.term < trip.term || *ms <= Ages::most_ms(ran_ms);
        Duration::from_millis(passed_ms.filter(is_plausible).unwrap_or(ran_ms))
    }
}
