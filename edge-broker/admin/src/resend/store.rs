//! Writes jobs and counts to the log.

use std::time::Duration;

use edge_site::resend::ResendChange;
use edge_site::{AckLevel, AppendRequest, Change, Refused, Site};

use super::job::Job;

/// How long to wait for a commit. A write that times out may still be committed later.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Commits changes in one frame.
pub async fn commit(site: &Site, changes: Vec<ResendChange>) -> Result<(), Refused> {
    let mut request = AppendRequest::batches(Vec::new(), AckLevel::Disk);
    request.changes = changes.into_iter().map(Change::resend).collect();
    let committed = async { site.append(request).await?.await.map(drop) };
    let committed = base::within(COMMIT_TIMEOUT, committed).await;
    committed.unwrap_or(Err(Refused::NoLeader))
}

/// Commits the next revision of a job together with other changes. Returns false if a concurrent
/// write to the job has won.
pub async fn save(
    site: &Site,
    job: &mut Job,
    mut changes: Vec<ResendChange>,
) -> Result<bool, Refused> {
    let stored = job.to_stored();
    changes.push(ResendChange::Job(stored.clone()));
    commit(site, changes).await?;
    job.revision = stored.revision;
    site.ask(move |state| state.resend().job(&stored.uplink) == Some(&stored))
        .await
}
