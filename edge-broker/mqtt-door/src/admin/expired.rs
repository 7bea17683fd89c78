//! Counts the expired messages in the backlogs of listed sessions.
//!
//! A backlog holds positions, so a message is found to be expired only when it is read. A list
//! reads the frames of the shortest backlogs first, each frame once and within a budget. It changes
//! nothing: the ledger gets such a message when its client returns.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use base::within;
use edge_site::{CommittedFrame, LogPosition, TopicPartition};

use crate::hub::Hub;
use crate::position::progress::Progress;
use crate::router::DecodedBatch;
use crate::session::{ListedSession, SessionInfo};

/// The most frames and bytes that one list reads.
const FRAMES_MAX: usize = 1024;
const BYTES_MAX: usize = 4 << 20;
/// A list does not wait longer than this for a disk that hangs.
const TIME_MAX: Duration = Duration::from_secs(2);
/// Bytes that are read from the log at once.
const READ_BYTES: usize = 16 << 10;

/// The count for one row.
struct Tally<'r> {
    row: &'r mut SessionInfo,
    progress: Progress,
    /// The last frame of the backlog.
    last_frame: u64,
    /// Whether all frames of the backlog are among those to read.
    is_covered: bool,
    /// Whether a message with an expiry was found.
    has_expiry: bool,
}

/// The tallies by the ids of their mailboxes.
type Tallies<'r> = HashMap<u64, Tally<'r>>;

/// Fills in the expired messages of `rows`, which begin with the longest backlog.
pub(super) async fn count(hub: &Hub, sessions: &[ListedSession], rows: &mut [SessionInfo]) {
    let sessions: HashMap<_, _> = sessions.iter().map(|it| (it.name(), it)).collect();
    let (mut frames, mut tallies) = (BTreeSet::new(), Tallies::new());
    for row in rows.iter_mut().rev().filter(|row| row.waiting > 0) {
        let Some(session) = sessions.get(row.client_id.as_str()) else {
            continue;
        };
        let Some(progress) = hub.sessions.progress_while_away(session) else {
            continue;
        };
        let contents = session.mailbox.lock();
        let spans = Vec::from_iter(contents.log.backlog().spans_until(u64::MAX));
        drop(contents);
        let mut wanted = spans.iter().flat_map(|(from, to)| *from..=*to);
        let tally = Tally {
            row,
            progress,
            last_frame: spans.last().map_or(0, |(_, to)| *to),
            is_covered: wanted.all(|frame| include(&mut frames, frame)),
            has_expiry: false,
        };
        tallies.insert(session.mailbox.id, tally);
    }
    let unread = within(TIME_MAX, read(hub, frames, &mut tallies)).await;
    for tally in tallies.into_values() {
        let is_whole = tally.is_covered && Some(tally.last_frame) < unread;
        tally.row.more_may_have_expired = tally.has_expiry && !is_whole;
        tally.row.expired = tally.row.expired.min(tally.row.waiting);
    }
}

/// Adds a frame to those to read. Returns false if there are too many.
fn include(frames: &mut BTreeSet<u64>, frame: u64) -> bool {
    if frames.len() < FRAMES_MAX {
        frames.insert(frame);
    }
    frames.contains(&frame)
}

/// Reads the frames, and returns the first one that it has left unread.
async fn read(hub: &Hub, frames: BTreeSet<u64>, tallies: &mut Tallies<'_>) -> u64 {
    let reader_at = |index| {
        let reader = hub.site.frames(Some(index));
        reader.reading(READ_BYTES).read_committed()
    };
    let (mut reader, mut bytes) = (reader_at(0), 0);
    for index in frames {
        if reader.next_index() < index {
            reader = reader_at(index);
        }
        while reader.next_index() <= index {
            if bytes >= BYTES_MAX {
                return index;
            }
            let Ok(Some(frame)) = reader.next_committed().await else {
                return index;
            };
            let batches = frame.batches.iter().map(|(_, batch)| batch.bytes().len());
            bytes += batches.sum::<usize>();
            count_frame(hub, &frame, tallies);
        }
    }
    u64::MAX
}

fn count_frame(hub: &Hub, frame: &CommittedFrame, tallies: &mut Tallies<'_>) {
    let (topics, routes) = (hub.site.topics(), hub.router.routes_at(frame.index));
    let is_ordinary = |tp: TopicPartition| topics.is_ordinary(tp.topic);
    for (first, batch) in frame.batches_from(LogPosition::start_of(frame.index), is_ordinary) {
        let decoded = DecodedBatch::committed(&routes, &topics, frame, first, batch);
        for (position, record) in decoded.messages(false) {
            let mut message = None;
            for receiver in (hub.subscriptions).receivers_of_record(position, &record, None) {
                let tally = tallies.get_mut(&receiver.mailbox.id);
                let Some(tally) = tally.filter(|it| it.progress.lacks(position)) else {
                    continue;
                };
                let message = message.get_or_insert_with(|| record.message().map(Arc::new));
                let Some(message) = message else {
                    break;
                };
                let mut delivery = receiver.delivery(message, Some(position));
                let is_alive = hub.expiry.apply(&hub.site, &hub.monitor, &mut delivery);
                tally.row.expired += u64::from(!is_alive);
                tally.has_expiry |= delivery.expiry_s.is_some();
            }
        }
    }
}
