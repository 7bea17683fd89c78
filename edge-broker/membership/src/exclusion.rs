//! A gateway that its site refuses for good: it was removed, or it is a copy of a running member.
//!
//! ```text
//! a member refuses the link ─▶ file site/excluded ─▶ no links, no referee ─▶ until `site join`
//!                                                └─▶ a copy tells all members that it exists
//! ```
//! The file keeps a copy excluded even while the original is restarting. It names the store, so it
//! no longer applies once the gateway has joined with a new store.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{background, lock};
use edge_site::Member;
use peers::{Identity, JOIN, Key, Refusal, ask};
use serde::{Deserialize, Serialize};
use smol::channel::Receiver;

use super::protocol::{COPY_NOTICE, decode, encode};
use super::{Membership, swap};

/// The interval at which a copy notifies the members that it is running.
const NOTICE_PAUSE: Duration = Duration::from_secs(20);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(3);
/// A copy that has sent no notice for this long is assumed to be off.
const NOTICE_TTL: Duration = Duration::from_secs(60);

/// The reason why a gateway takes no part in its site.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exclusion {
    /// The gateway was removed, or another gateway has replaced it.
    Removed,
    /// The gateway runs on a copy of the data folder of a member that was running, too.
    Copy,
}

impl Exclusion {
    fn file(data: &Path) -> PathBuf {
        swap::site(data).join("excluded")
    }

    /// The exclusion that a data folder records for this store. Blocks.
    pub(super) fn recorded(data: &Path, store_id: u64) -> Option<Exclusion> {
        let bytes = std::fs::read(Exclusion::file(data)).ok()?;
        let (recorded_id, exclusion) = decode::<(u64, Exclusion)>(&bytes)?;
        (recorded_id == store_id).then_some(exclusion)
    }

    /// A description of the exclusion, for alarms and errors.
    pub fn text(self) -> &'static str {
        match self {
            Exclusion::Removed => "this gateway was removed from its site",
            Exclusion::Copy => {
                "the site refuses this gateway, which runs on a copy of a member's data folder"
            }
        }
    }

    /// The remedy for both reasons.
    pub const FIX: &str = "to make it a member, run edge-broker site invite on a gateway of the \
                           site, and the command that it prints on this one";
}

/// A copy of a member's data folder that runs somewhere else.
#[derive(Clone, Debug)]
pub struct RunningCopy {
    /// The name of that member.
    pub of: String,
    /// The address of the copy.
    pub at: IpAddr,
    /// The time of its last notice.
    pub heard: Instant,
}

/// The exclusion of this gateway, and the last copy that it has heard of.
#[derive(Default)]
pub(super) struct Exclusions {
    pub own: Option<Exclusion>,
    pub copy: Option<RunningCopy>,
}

impl Membership {
    /// The reason why this gateway takes no part in its site, if it knows one.
    pub(super) fn exclusion(&self) -> Option<Exclusion> {
        lock(&self.exclusions).own
    }

    /// A copy of a member that is running now.
    pub(super) fn running_copy(&self) -> Option<RunningCopy> {
        let copy = lock(&self.exclusions).copy.clone();
        copy.filter(|copy| copy.heard.elapsed() < NOTICE_TTL)
    }

    /// Acts on the refusals of one set of links, until those are closed.
    pub(super) async fn handle_refusals(self: Arc<Self>, refusals: Receiver<Refusal>) {
        while let Ok(refusal) = refusals.recv().await {
            match refusal {
                Refusal::Duplicate => return self.exclude(Exclusion::Copy).await,
                // A new member may seem removed until its own entry reaches its log, so it ignores
                // this refusal until then.
                Refusal::Removed if self.is_in_own_log().await => {
                    return self.exclude(Exclusion::Removed).await;
                }
                _ => {}
            }
        }
    }

    /// Whether the applied part of this gateway's log has it as a member.
    pub(super) async fn is_in_own_log(&self) -> bool {
        let members = self.site.status().await.members;
        members.iter().any(|one| one.is_self)
    }

    /// Stops taking part in the site, also after a restart.
    pub(super) async fn exclude(self: &Arc<Self>, exclusion: Exclusion) {
        lock(&self.exclusions).own = Some(exclusion);
        log::error!("{}; {}", exclusion.text(), Exclusion::FIX);
        self.close_links().await;
        let file = Exclusion::file(&self.data);
        let record = encode(&(self.store_id, exclusion));
        if let Err(error) = background::unblock(move || swap::write(&file, &record)).await {
            log::warn!("this gateway will call the site again after a restart: {error}");
        }
        self.send_notices_if_copy();
    }

    /// A copy tells all members that it runs, the original included, so that they raise an alarm.
    pub(super) fn send_notices_if_copy(self: &Arc<Self>) {
        if self.exclusion() != Some(Exclusion::Copy) {
            return;
        }
        for member in self.site.members().list.values() {
            let (membership, member) = (self.clone(), member.clone());
            lock(&self.tasks).push(background::spawn(async move {
                while let Ok(identity) = membership.identity().await {
                    send_notice(&identity, &member).await;
                    smol::Timer::after(NOTICE_PAUSE).await;
                }
            }));
        }
    }

    /// Records a notice from a running copy, if the sender has the key of a member.
    pub(super) fn note_running_copy(&self, key: Key, at: IpAddr) {
        let Some(member) = self.member_with(key) else {
            return;
        };
        let (of, heard) = (member.name, Instant::now());
        if self.running_copy().is_none() {
            log::warn!("a copy of the data folder of {of} runs at {at}, and is refused");
        }
        lock(&self.exclusions).copy = Some(RunningCopy { of, at, heard });
    }
}

async fn send_notice(identity: &Identity, to: &Member) {
    for address in &to.addresses {
        let (key, notice) = (Some(Key(to.key)), COPY_NOTICE.into());
        let response = ask(address, key, identity, JOIN, notice, NOTICE_TIMEOUT);
        if response.await.is_ok() {
            return;
        }
    }
}
