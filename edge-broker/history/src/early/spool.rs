//! Reads this gateway's spool for the readers of last values.

use std::ops::RangeInclusive;
use std::time::Instant;

use edge_site::{Held, Site, SpooledProposal};

use super::value::{EarlyValue, Source, Values};

/// How much of the spool is read at once.
const READ_BYTES: usize = 256 << 10;

/// Which proposals a reader has had from the spool. Others go to the log directly.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// The reader has passed all proposals up to this one, in the spool or in the log.
    pub passed: u64,
    /// Those that it has had from the spool, and not from the log yet.
    unlogged: Vec<RangeInclusive<u64>>,
}

impl Progress {
    pub fn handle_read(&mut self, proposal: u64) {
        self.passed = proposal;
        match self.unlogged.last_mut() {
            Some(last) if last.end() + 1 == proposal => *last = *last.start()..=proposal,
            _ => self.unlogged.push(proposal..=proposal),
        }
    }

    /// Records that the reader has passed the frames of all proposals up to this one.
    pub fn handle_logged(&mut self, proposal: u64) {
        self.passed = self.passed.max(proposal);
        self.unlogged.retain(|it| *it.end() > proposal);
    }

    pub fn has_read(&self, proposal: u64) -> bool {
        self.unlogged.iter().any(|it| it.contains(&proposal))
    }

    pub fn is_ahead_of_log(&self) -> bool {
        !self.unlogged.is_empty()
    }
}

/// Reads the next proposals after one. Those that cannot be read count once they are in the log.
pub(crate) async fn read(site: &Site, after: u64) -> Vec<SpooledProposal> {
    site.read_spool(after, READ_BYTES).await.unwrap_or_default()
}

/// Calls `each` with the messages of a proposal whose topics are wanted.
pub(crate) fn each_message(
    site: &Site,
    proposal: &SpooledProposal,
    is_wanted: impl Fn(&[u8]) -> bool,
    each: impl FnMut(&[u8], EarlyValue),
) {
    let topics = site.topics();
    let is_internal = |id| topics.by_id(id).is_some_and(|it| it.is_internal());
    EarlyValue::each_spooled(proposal, is_wanted, is_internal, each);
}

/// What the readers share about the spool.
pub(crate) struct Spooled {
    pub values: Values,
    pub progress: Progress,
    pub used: Instant,
    held: Held,
}

impl Spooled {
    pub fn new(site: &Site) -> Spooled {
        Spooled {
            values: Values::default(),
            progress: Progress::default(),
            used: Instant::now(),
            held: Held::of(site.memory().kept()),
        }
    }

    /// Reads the spool up to its present end.
    pub async fn update(&mut self, site: &Site) {
        let end = site.watch_spool().end().proposal;
        while self.progress.passed < end {
            let proposals = read(site, self.progress.passed).await;
            for proposal in &proposals {
                let insert = |topic: &[u8], value| self.values.insert(topic, value);
                each_message(site, proposal, |_| true, insert);
                self.progress.handle_read(proposal.number);
            }
            if proposals.is_empty() {
                self.progress.passed = end;
            }
            self.held.set(self.values.bytes());
        }
        self.used = Instant::now();
    }

    /// Forgets the proposals that the log has.
    pub fn handle_logged(&mut self, logged: u64) {
        self.progress.handle_logged(logged);
        (self.values).retain(|it| !matches!(it.source, Source::Spool(it) if it <= logged));
        self.held.set(self.values.bytes());
    }
}
