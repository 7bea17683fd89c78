//! After a gateway has rejoined its site, recovers the records from its previous store that the
//! site's log lacks.
//!
//! ```text
//! its spool       proposals 17 18 19  the log has 17: 18 and 19 are submitted
//! its log         … 900 … 950         a promoted gateway went on from 900, at far higher offsets:
//!                                     900 to 950 are in this log only
//! ```
//! The caller keeps the old store's folder, reads its log, and calls these methods until nothing is
//! left.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use edge_log::{SledDisk, StoreConfig, TopicPartition};

use super::Site;
use crate::model::collect::CollectTree;
use crate::model::{
    AckLevel, AppendRequest, Appended, ApplyError, Change, Control, LossCause, OpenError, Proposal,
    Refused, Writer, Written,
};
use crate::shell::spool::Spool;

/// The delay before a refused request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The number of low bits in a sequence number that hold the request's position within its
/// proposal.
const REQUEST_BITS: u32 = 20;

/// Requests are merged up to this size, which is half of what a frame can hold.
const MERGED_BYTES_MAX: usize = 512 << 10;

/// A spooled request, with the writer name and sequence number by which the log records that it was
/// stored.
struct Spooled {
    writer: String,
    number: i64,
    request: AppendRequest,
}

impl Spooled {
    /// The change that records this request and all earlier ones as stored.
    fn stored_marker(&self) -> Change {
        let entry = Control::Numbered {
            device: self.writer.clone(),
            boot: 0,
            from: 0,
            to: self.number + 1,
            partitions: Vec::new(),
        };
        Change { item: None, entry }
    }

    /// Prepares the request for submitting on its own. It must reach the disk, whatever level its
    /// sender asked for.
    fn unmerged(&self) -> AppendRequest {
        let mut request = self.request.clone();
        (request.level, request.relaxed) = (AckLevel::Disk, false);
        request.changes.push(self.stored_marker());
        request
    }
}

/// How many of the leading requests can be merged, which is at least one. Requests with Kafka
/// batches are not merged, and neither are those with session changes, which the leader may refuse.
fn run_length(requests: &[Spooled]) -> usize {
    let mut bytes = 0;
    let fits = |one: &&Spooled| {
        bytes += one.request.bytes();
        let is_mergeable = one.request.batches.is_empty() && one.writer == requests[0].writer;
        let mut changes = one.request.changes.iter();
        is_mergeable && changes.all(|change| change.item.is_some()) && bytes <= MERGED_BYTES_MAX
    };
    requests.iter().take_while(fits).count().max(1)
}

/// One request with the records and changes of several, which is stored whole or not at all.
fn merged(run: &[Spooled]) -> AppendRequest {
    let mut all = AppendRequest::records(Vec::new(), AckLevel::Disk);
    // Wait for the log instead of the spool, so that the other parts can be resubmitted if the
    // leader refuses one.
    all.in_log = true;
    for Spooled { request, .. } in run {
        let before = all.items.len();
        all.items.extend(&request.items);
        all.changes
            .extend(request.changes.iter().map(|change| Change {
                item: change.item.map(|item| before + item),
                entry: change.entry.clone(),
            }));
    }
    all.changes.extend(run.last().map(Spooled::stored_marker));
    all
}

impl Site {
    /// Submits the requests from the spool in `dir` that the log lacks, ahead of the requests that
    /// are [held](Site::hold_appends). Returns the number of records stored.
    ///
    /// After a power cut, another call resumes where this one stopped, because the log tracks which
    /// requests were stored. Nothing else may use the folder.
    pub async fn take_spool(&self, dir: &Path, log: &StoreConfig) -> Result<u64, OpenError> {
        self.take_spool_from(dir, log, None).await
    }

    /// Like `take_spool`, for a copy of a store whose original kept running. Both gave the same
    /// numbers to different proposals, so the numbers do not show which ones the log has. `fork`
    /// holds the id of that store and the number of the first proposal that the copy made itself.
    pub async fn take_spool_of_copy(
        &self,
        dir: &Path,
        log: &StoreConfig,
        fork: (u64, u64),
    ) -> Result<u64, OpenError> {
        self.take_spool_from(dir, log, Some(fork)).await
    }

    async fn take_spool_from(
        &self,
        dir: &Path,
        log: &StoreConfig,
        fork: Option<(u64, u64)>,
    ) -> Result<u64, OpenError> {
        let (dir, config) = (dir.to_owned(), Spool::<SledDisk>::config(log));
        let opened = smol::unblock(move || {
            let disk = SledDisk::open(&dir, &config).map_err(edge_log::OpenError::from)?;
            Ok::<_, OpenError>(Spool::open(disk, config)?)
        });
        let (mut spool, mut after, mut stored) = (opened.await?, 0, 0);
        // First wait until everything that an earlier call left in this gateway's own spool is in
        // the log.
        let nothing = AppendRequest::batches(Vec::new(), AckLevel::Disk);
        self.submit_request(nothing).await?;
        loop {
            let read = smol::unblock(move || next_proposals(spool, after));
            let proposals;
            (spool, proposals) = read.await?;
            let Some(last) = proposals.last() else { break };
            after = last.number;
            let missing = self.missing_requests(proposals, fork).await?;
            stored += self.submit_requests(&missing).await?;
        }
        if let lost @ 1.. = spool.take_lost() {
            log::error!("the disk lost {lost} or more messages that waited in the spool");
            self.count_dropped(LossCause::DiskLoss, None, lost);
        }
        smol::unblock(move || spool.close()).await;
        Ok(stored)
    }

    /// The requests of these proposals that the log lacks, in their order.
    async fn missing_requests(
        &self,
        proposals: Vec<Proposal>,
        fork: Option<(u64, u64)>,
    ) -> Result<Vec<Spooled>, OpenError> {
        let (mut missing, own_id) = (Vec::new(), self.store_id());
        for mut proposal in proposals {
            let (store_id, number) = (proposal.store_id, proposal.number);
            let is_from_copy = fork.is_some_and(|(id, first)| id == store_id && first <= number);
            if !is_from_copy && self.has_proposal(&proposal).await? {
                continue;
            }
            self.bind(&mut proposal)
                .await
                .map_err(|why| open_error(&why))?;
            // The table of writers has a row for each boot of a store, and knows its last request.
            // The bits of a proposal number from 40 up are the boot count.
            let writer = match is_from_copy {
                true => format!("copy {own_id} {}", number >> 40),
                false => format!("spool {store_id} {}", number >> 40),
            };
            let first = ((number & ((1 << 40) - 1)) << REQUEST_BITS) as i64;
            let next = self.next_number_of(&writer).await?;
            let requests = (first..).zip(proposal.requests).filter(|one| one.0 >= next);
            missing.extend(requests.map(|(number, request)| Spooled {
                writer: writer.clone(),
                number,
                request,
            }));
        }
        Ok(missing)
    }

    /// Submits requests, merging them to share commits. If a merged request is refused, its parts
    /// are submitted one by one, so that one bad part does not lose the others.
    async fn submit_requests(&self, mut requests: &[Spooled]) -> Result<u64, OpenError> {
        let mut stored = 0;
        while !requests.is_empty() {
            let (run, rest) = requests.split_at(run_length(requests));
            requests = rest;
            if run.len() > 1 {
                let request = merged(run);
                let count = request.items.len() as u64;
                if self.store_ahead(request).await.is_ok() {
                    stored += count;
                    continue;
                }
            }
            for one in run {
                stored += self.submit_request(one.unmerged()).await?;
            }
        }
        Ok(stored)
    }

    async fn store_ahead(&self, request: AppendRequest) -> Result<Appended, Refused> {
        self.append_ahead(request)?.await
    }

    /// The number after the last request of this writer that the log has.
    async fn next_number_of(&self, writer: &str) -> Result<i64, OpenError> {
        let row = Writer::Device(writer.to_owned(), 0);
        let next = self.ask(move |state| state.writers.get(&row).map_or(0, Written::next));
        next.await.map_err(|refused| open_error(&refused))
    }

    async fn has_proposal(&self, proposal: &Proposal) -> Result<bool, OpenError> {
        let (gateway, number) = (proposal.store_id, proposal.number);
        let is_past = move |next: &u64| *next > number;
        let query = self.ask(move |state| state.intake.get(&gateway).is_some_and(is_past));
        query.await.map_err(|refused| open_error(&refused))
    }

    async fn submit_request(&self, request: AppendRequest) -> Result<u64, OpenError> {
        let count = request.partitions().count() as u64;
        loop {
            match self.store_ahead(request.clone()).await {
                Ok(appended) => return Ok(count - appended.refused.len() as u64),
                Err(refused @ Refused::Stopping) => return Err(open_error(&refused)),
                Err(refused) if refused.is_retriable() => {
                    smol::Timer::after(RETRY_DELAY).await;
                }
                // The request came from a connection that has since been replaced.
                Err(Refused::Fenced) => return Ok(0),
                Err(refused) => {
                    log::error!(
                        "{count} messages from before this gateway joined are refused: {refused}"
                    );
                    self.shed(LossCause::TopicDeleted, None, count).await;
                    return Ok(0);
                }
            }
        }
    }

    /// Given the end offsets of another log, returns for each partition the first offset from which
    /// only that log has records. Partitions without such records are omitted. Logs diverge like
    /// this after an operator has promoted a gateway.
    pub async fn diverging_offsets(
        &self,
        ends: BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Refused> {
        self.ask(move |state| {
            let divergence = |(tp, end): (TopicPartition, i64)| {
                let Some(marks) = state.partition(tp) else {
                    // The topic was created in the other log, because a gateway cannot delete a
                    // topic that it does not know.
                    return Some((tp, 0));
                };
                let mut gaps = marks.gaps.iter();
                let gap = gaps.find(|(from, to)| (from + 1..=*to).contains(&end));
                gap.map(|(from, _)| (tp, *from))
            };
            ends.into_iter().filter_map(divergence).collect_tree()
        })
        .await
    }
}

/// Reads the next proposals that follow the number `after`.
fn next_proposals(
    spool: Spool<SledDisk>,
    after: u64,
) -> Result<(Spool<SledDisk>, Vec<Proposal>), OpenError> {
    let read = spool.read(after);
    let read = read.map_err(|error| OpenError::Storage(error.to_string()))?;
    let proposals = read.into_iter().map(Proposal::decode).collect();
    let proposals: Result<Vec<Proposal>, ApplyError> = proposals;
    let proposals = proposals.map_err(|error| OpenError::Storage(error.to_string()))?;
    Ok((spool, proposals))
}

fn open_error(refused: &Refused) -> OpenError {
    OpenError::Storage(refused.to_string())
}

#[cfg(test)]
mod tests {
    use kafka_wire::Record;
    use smol::block_on;

    use super::*;
    use crate::SiteConfig;

    /// The second folder simulates the first one after a power cut, with one more proposal to
    /// submit.
    #[test]
    fn resubmitting_an_old_spool_stores_no_duplicates() {
        let (folder, config) = (tempfile::tempdir().unwrap(), SiteConfig::default());
        let (site, _) = Site::open(&folder.path().join("log"), config.clone()).unwrap();
        let tp = block_on(site.ensure_topic("mqtt")).unwrap().partition(0);
        let request = AppendRequest::records(vec![(tp, Record::default())], AckLevel::Disk);
        let proposal = |number: u64| Proposal {
            store_id: 9,
            boot_id: 1,
            boot_ms: 1,
            number: (3 << 40) + number,
            notes: Vec::new(),
            requests: vec![request.clone(); 2],
            left_spool_ms: None,
            arrival: None,
            received_ms: None,
        };
        for count in [2, 3] {
            let dir = folder.path().join(count.to_string());
            let small = Spool::<SledDisk>::config(&config.store);
            let mut spool = Spool::open(SledDisk::open(&dir, &small).unwrap(), small).unwrap();
            let proposals = (0..count).map(|number| proposal(number).encode());
            spool.add(proposals.collect()).unwrap();
            spool.close();
            block_on(site.take_spool(&dir, &config.store)).unwrap();
            assert_eq!(site.marks(tp).unwrap().committed_end, 2 * count as i64);
        }
        block_on(site.stop());
    }
}
