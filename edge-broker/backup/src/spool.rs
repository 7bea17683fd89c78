//! Reads the spool for a backup. The spool holds proposals that were acknowledged but are not yet
//! in the site's log. A proposal's number is the `first_intake` of its header.
//!
//! The spool drops a proposal once it is in the log, which may happen after the backup has captured
//! the state. So the first proposals are read before the state, and each later read checks that
//! none was missed.

use bytes::Bytes;
use edge_log::FrameHeader;
use edge_site::proposal::count_records;
use edge_site::state::State;
use edge_site::{ReadError, Site, TopicId, is_internal};
use host::failure::Failure;

/// The approximate amount of the spool that is held in memory at a time.
const PIECE_BYTES: usize = 256 << 10;

/// Follows the proposals of a backup, and counts their messages.
pub struct SpoolCount {
    store_id: u64,
    internal: Vec<TopicId>,
    /// The number of the last proposal seen. It starts at that of the last proposal in the log.
    pub last: u64,
    /// Messages of non-internal topics.
    pub messages: u64,
}

impl SpoolCount {
    pub fn of(state: &State, store_id: u64) -> SpoolCount {
        let internal = state.topics.iter().filter(|(_, it)| is_internal(&it.name));
        SpoolCount {
            store_id,
            internal: internal.map(|(id, _)| *id).collect(),
            last: last_logged(state, store_id),
            messages: 0,
        }
    }

    /// Counts a proposal if it belongs to this store and follows the last one, and returns whether
    /// it did. Returns `None` if the proposal cannot be decoded.
    pub fn handle_proposal(&mut self, data: &Bytes) -> Option<bool> {
        let header = FrameHeader::decode(data).ok()?;
        let follows = header.store_id == self.store_id && header.first_intake > self.last;
        if follows {
            self.messages += count_records(data.clone(), &|tp| !self.internal.contains(&tp.topic))?;
            self.last = header.first_intake;
        }
        Some(follows)
    }
}

fn last_logged(state: &State, store_id: u64) -> u64 {
    let next = state.intake.get(&store_id);
    next.map_or(0, |next| next.saturating_sub(1))
}

/// The reason why the rest of the spool cannot be read.
pub enum SpoolFault {
    /// Proposals moved from the spool to the log before they were read.
    Overtaken,
    Unreadable(ReadError),
}

/// Reads the proposals that were in the spool when the backup began.
pub struct SpoolReader<'s> {
    site: &'s Site,
    first: Option<Result<Vec<Bytes>, SpoolFault>>,
    /// The numbers of the last proposal that was read, and of the last one to read.
    read_to: u64,
    end: u64,
}

impl<'s> SpoolReader<'s> {
    /// Reads the first proposals. Call this before capturing the state. This function blocks.
    pub fn begin(site: &'s Site) -> SpoolReader<'s> {
        let store_id = site.store_id();
        let logged = smol::block_on(site.ask(move |state| last_logged(state, store_id)));
        let end = site.watch_spool().end().proposal;
        let read_to = logged.unwrap_or(0);
        SpoolReader {
            first: (read_to < end).then(|| read(site, read_to, PIECE_BYTES)),
            site,
            read_to,
            end,
        }
    }

    /// Returns the next proposals, or an empty list at the end. This function blocks.
    pub fn next_piece(&mut self) -> Result<Vec<Bytes>, SpoolFault> {
        let piece = match self.first.take() {
            Some(first) => first?,
            None if self.read_to >= self.end => Vec::new(),
            None => self.read_next()?,
        };
        self.read_to = piece.last().and_then(number_of).unwrap_or(self.end);
        Ok(piece)
    }

    fn read_next(&self) -> Result<Vec<Bytes>, SpoolFault> {
        let piece = read(self.site, self.read_to, PIECE_BYTES)?;
        // The spool drops proposals in order. If it still has the last one read, no later one is
        // missing.
        let before = read(self.site, self.read_to.saturating_sub(1), 1)?;
        match before.first().and_then(number_of) == Some(self.read_to) {
            true => Ok(piece),
            false => Err(SpoolFault::Overtaken),
        }
    }
}

fn read(site: &Site, after: u64, bytes_max: usize) -> Result<Vec<Bytes>, SpoolFault> {
    smol::block_on(site.read_spool_as_stored(after, bytes_max)).map_err(SpoolFault::Unreadable)
}

fn number_of(proposal: &Bytes) -> Option<u64> {
    Some(FrameHeader::decode(proposal).ok()?.first_intake)
}

/// The failure of a backup that would lack a part of the spool.
pub fn overtaken() -> Failure {
    Failure::refused("messages moved from the spool to the site's log during the backup")
        .fix("run it again once edge-broker site status shows no gateway that spools")
}
