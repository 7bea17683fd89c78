//! The background tasks of a site member. They query the referee, announce the gateway's address,
//! copy missed parts of the log, and rejoin if the site no longer accepts the store.
//!
//! ```text
//! away for too long                          copy the difference ─▶ restart
//! an older image of the disk, or overruled   join anew: a new store, a full copy ─▶ restart
//! the disk lost its newest writes            join anew, with another store id
//! the disk lost old records                  join anew, keeping records that the others lack
//! ```

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::background;
use edge_site::Member;
use edge_site::core::Lack;
use edge_site::referee::Intent;
use host::failure::Failure;
use peers::Links;
use smol::channel::bounded;

use super::log_transfer::LogFetcher;
use super::referee::Referee;
use super::{Membership, addresses};

/// The initial back-off after a failed copy. It doubles up to `COPY_RETRY_MAX`.
const COPY_RETRY: Duration = Duration::from_secs(30);
const COPY_RETRY_MAX: Duration = Duration::from_secs(600);

/// How often to check whether the gateway's address has changed, as after recabling or a new DHCP
/// lease.
const ADDRESS_POLL_S: u32 = 5;

/// A running member responds to a connection attempt within this time after the links are opened.
const FIRST_ANSWER: Duration = Duration::from_secs(1);
/// A member that has responded accepts or refuses the connection within this time.
const GREETING_MAX: Duration = Duration::from_secs(5);
const GREETING_POLL: Duration = Duration::from_millis(50);

impl Membership {
    /// Spawns the task that forwards the core's requests to the referee, if one is configured.
    pub(super) async fn spawn_referee_task(
        self: &Arc<Self>,
        site_id: u128,
    ) -> Result<smol::Task<()>, Failure> {
        let identity = self.identity().await?;
        let (sender, requests) = bounded(1);
        // A request that does not fit into the channel is dropped, and the core repeats it.
        self.site
            .set_referee_sender(move |request| sender.try_send(request).unwrap_or_default());
        let (membership, opened) = (self.clone(), Instant::now());
        Ok(background::spawn(async move {
            let (mut referee, mut version) = (None, None);
            while let Ok(request) = requests.recv().await {
                let (central, own) = (&membership.central, (&*membership.data, &identity));
                if version.replace(central.version()) != version {
                    referee = Referee::of(&membership.config, &central.get(), own, site_id);
                }
                let Some(referee) = &referee else { continue };
                if request.is_some_and(|request| request.wish == Intent::Alone) {
                    membership.wait_for_greetings(opened).await;
                }
                let is_retry = membership.retries_referee.swap(false, Ordering::Relaxed);
                membership
                    .site
                    .handle_referee_answer(match membership.exclusion() {
                        Some(exclusion) => Err(exclusion.text().to_owned()),
                        None => referee.ask(request, is_retry).await,
                    });
            }
        }))
    }

    /// Gives running members time to refuse this gateway. The referee cannot distinguish a copy
    /// from its original, and would let the copy continue alone while the real pair is running.
    async fn wait_for_greetings(&self, opened: Instant) {
        smol::Timer::at(opened + FIRST_ANSWER).await;
        let until = Instant::now() + GREETING_MAX;
        let is_waiting = || {
            self.lanes
                .get()
                .is_some_and(|links| links.awaits_greeting())
        };
        while is_waiting() && Instant::now() < until {
            smol::Timer::after(GREETING_POLL).await;
        }
    }

    /// Tells the others where this gateway is: by broadcast while one of them has no link, and in
    /// the log when its address has changed.
    pub(super) async fn announce_moves(self: Arc<Self>) {
        loop {
            base::tick::after(ADDRESS_POLL_S).await;
            if let Some(links) = self.lanes.get() {
                self.announce(&links);
                self.record_move(links.listen_addr()).await;
            }
        }
    }

    fn announce(&self, links: &Links) {
        for port in links.missing_ports() {
            for broadcast in addresses::broadcasts(&self.config, links.listen_addr()) {
                links.announce(broadcast, port);
            }
        }
    }

    async fn record_move(&self, listen: SocketAddr) {
        let members = self.site.members();
        let has_leader = self.site.lead().gateway.is_some();
        let Some(member) = members.list.get(&self.store_id).filter(|_| has_leader) else {
            return;
        };
        let addresses = addresses::own(&self.config, listen);
        let main = addresses.first();
        let has_moved = main.is_some_and(|at| !member.addresses.contains(at));
        let is_virtual = |at: &String| !addresses.contains(at) && addresses::names_secondary(at);
        if has_moved || member.addresses.iter().any(is_virtual) {
            log::info!("this gateway is at {} now", addresses.join(", "));
            let member = Member {
                addresses,
                ..member.clone()
            };
            // If the leader is lost meanwhile, the next check tries again.
            let _ = self.site.add_member(self.store_id, member).await;
        }
    }

    /// Waits until this gateway lacks data that Raft cannot replicate, then copies it from the
    /// others or rejoins.
    pub(super) async fn catch_up(self: Arc<Self>) {
        let mut pause = COPY_RETRY;
        let message_of = |failure: Failure| failure.message;
        loop {
            let lack = match self.is_unknown().await {
                true => Lack::Place,
                false => self.site.lacks().await,
            };
            if self.exclusion().is_some() {
                return;
            }
            let caught_up = match lack {
                Lack::Place => self.rejoin(0).await.map_err(message_of),
                Lack::Records { own_index } => self.rejoin(own_index).await.map_err(message_of),
                _ => self.copy_missing().await,
            };
            match caught_up {
                Ok(()) => return,
                Err(why) => log::error!("the log of the site cannot be copied: {why}"),
            }
            smol::Timer::after(pause).await;
            pause = COPY_RETRY_MAX.min(2 * pause);
        }
    }

    /// Whether the site knows this gateway only under another store id. A store that has lost data
    /// gets a new id, which the other gateways do not accept.
    async fn is_unknown(&self) -> bool {
        let members = self.site.members();
        if members.list.len() < 2 || members.list.contains_key(&self.store_id) {
            return false;
        }
        let own = self.identity().await.map(|identity| identity.key());
        own.is_ok_and(|own| self.member_with(own).is_some())
    }

    /// Copies the missing part of the log on a separate thread, because writing blocks, and
    /// requests a restart.
    async fn copy_missing(&self) -> Result<(), String> {
        let links = self.lanes.get().ok_or("there are no links yet")?;
        let fetcher = LogFetcher::new(links, self.transfers.clone(), self.config.copy_mbit_max);
        let site = self.site.clone();
        let name = site.members().site_name.clone();
        log::warn!("this gateway was offline for too long: it copies the log of {name}");
        // No command is listening for the progress of this copy.
        let (steps, _) = bounded(1);
        let progress = self.progress(&name, &steps);
        let copied = background::unblock(move || {
            let ask = async |request| fetcher.ask(request).await;
            smol::block_on(site.copy_missing(ask, progress))
        });
        copied.await.map_err(|error| error.to_string())?;
        // If the channel is full, a restart has been asked for already.
        let _ = self.restart.0.try_send(());
        Ok(())
    }
}
