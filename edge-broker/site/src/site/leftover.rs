//! The part of an earlier store of this gateway that the site's log lacks, after it joined anew.
//!
//! ```text
//! its spool       parcels 17 18 19    the log has 17: 18 and 19 are handed in
//! its log         … 900 … 950         others went on from 900 by a person's word, far behind that:
//!                                     900 to 950 are in this log only
//! ```
//! The caller keeps the folder of that store, reads its log, and calls this until there is nothing.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use edge_log::{SledDisk, StoreConfig, TopicPartition};

use super::Site;
use crate::append::AppendRequest;
use crate::error::{OpenError, Refused};
use crate::ledger::LossCause;
use crate::parcel::Parcel;
use crate::spool::Spool;
use crate::state::ApplyError;

/// A site that takes nothing now is asked again after so long.
const AGAIN: Duration = Duration::from_secs(1);

impl Site {
    /// Hands in what the spool in a folder has and the log lacks. Returns how many records came.
    ///
    /// Called again after a power cut it goes on; the last megabyte may come a second time then.
    /// Nothing else may use the folder.
    pub async fn take_spool(&self, dir: &Path, log: &StoreConfig) -> Result<u64, OpenError> {
        let (dir, config) = (dir.to_owned(), Spool::<SledDisk>::config(log));
        let opened = smol::unblock(move || {
            let disk = SledDisk::open(&dir, &config).map_err(edge_log::OpenError::from)?;
            Ok::<_, OpenError>(Spool::open(disk, config)?)
        });
        let (mut spool, mut after, mut taken) = (opened.await?, 0, 0);
        loop {
            let read = smol::unblock(move || next_parcels(spool, after));
            let parcels;
            (spool, parcels) = read.await?;
            let Some(last) = parcels.last() else { break };
            after = last.number;
            for parcel in parcels {
                taken += self.take_parcel(parcel).await?;
            }
        }
        if let lost @ 1.. = spool.take_lost() {
            log::error!("the disk lost {lost} or more messages that waited in the spool");
            self.shed(LossCause::DiskLoss, None, lost).await;
        }
        smol::unblock(move || spool.close()).await;
        Ok(taken)
    }

    async fn take_parcel(&self, parcel: Parcel) -> Result<u64, OpenError> {
        let mut taken = 0;
        if !self.has_parcel(&parcel).await? {
            for request in parcel.requests {
                taken += self.take_request(request).await?;
            }
        }
        Ok(taken)
    }

    async fn has_parcel(&self, parcel: &Parcel) -> Result<bool, OpenError> {
        let (gateway, number) = (parcel.store_id, parcel.number);
        let has = move |next: &u64| *next > number;
        let asked = self.ask(move |state| state.intake.get(&gateway).is_some_and(has));
        asked.await.map_err(|refused| stopped(&refused))
    }

    async fn take_request(&self, request: AppendRequest) -> Result<u64, OpenError> {
        let count = request.partitions().count() as u64;
        loop {
            let request = request.clone();
            let stored = async { self.append(request).await?.await };
            match stored.await {
                Ok(appended) => return Ok(count - appended.refused.len() as u64),
                Err(refused @ Refused::Stopping) => return Err(stopped(&refused)),
                Err(refused) if refused.is_retriable() => drop(smol::Timer::after(AGAIN).await),
                Err(refused) => {
                    log::error!("{count} messages of before this gateway joined: {refused}");
                    self.shed(LossCause::TopicDeleted, None, count).await;
                    return Ok(0);
                }
            }
        }
    }

    /// Offsets from which on only another log has records, which ends at these offsets: of each
    /// partition of which it has any. Gateways that parted by a person's word have them.
    pub async fn lacks_behind(
        &self,
        ends: BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Refused> {
        self.ask(move |state| {
            let begins = |(tp, end): (TopicPartition, i64)| {
                let Some(marks) = state.partition(tp) else {
                    // Made there, as no gateway deletes a topic that it does not know.
                    return Some((tp, 0));
                };
                let mut gaps = marks.gaps.iter();
                let gap = gaps.find(|(from, to)| (from + 1..=*to).contains(&end));
                gap.map(|(from, _)| (tp, *from))
            };
            ends.into_iter().filter_map(begins).collect()
        })
        .await
    }
}

/// The parcels behind one, which is forgotten with all before it.
fn next_parcels(
    mut spool: Spool<SledDisk>,
    after: u64,
) -> Result<(Spool<SledDisk>, Vec<Parcel>), OpenError> {
    if after > 0 {
        spool.forget(after);
        while spool.maintain() {}
    }
    let read = spool.read(after);
    let read = read.map_err(|error| OpenError::Storage(error.to_string()))?;
    let parcels = read.into_iter().map(Parcel::decode).collect();
    let parcels: Result<Vec<Parcel>, ApplyError> = parcels;
    let parcels = parcels.map_err(|error| OpenError::Storage(error.to_string()))?;
    Ok((spool, parcels))
}

fn stopped(refused: &Refused) -> OpenError {
    OpenError::Storage(refused.to_string())
}
