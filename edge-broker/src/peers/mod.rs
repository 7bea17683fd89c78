//! The other gateways of the site: links to them, and how one more comes in.
//!
//! ```text
//!  core ─ speak ─▶ lanes ═══ QUIC ═══▶ hear ─▶ core of another gateway
//!
//!  site invite ─▶ inviting: a token ─▶ a person ─▶ site join ─▶ joining
//!                 inviting: takes it in  ◀── wish, proof ──────────┤
//!                 copying: pieces of the log ──────────────────────┴─▶ copy beside the own log
//!                                          restart: swap ─▶ bringing: its messages of before
//! ```
//! Leaves to others: QUIC and keys (package `peers`), who leads and what is committed (edge-site).
//! Called by `serve` and by the commands of `edge-broker site`.

mod addresses;
mod bringing;
mod copying;
mod exclusion;
mod invitations;
mod inviting;
mod joining;
mod lanes;
mod referee;
mod standing;
pub mod swap;
mod token;
mod words;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ::peers::{Event, Identity, Key, Links, LinksConfig, Peer, Revision};
use bridge::Bridge;
use bytes::Bytes;
use cloud_sync::CentralConfig;
use door::{parse_address, resolve};
use edge_site::{Member, Members, Site, SiteConfig};
use smol::channel::{Receiver, Sender, bounded};
use smol::future::Boxed;
use smol::lock::Semaphore;

use self::copying::Copies;
use self::exclusion::Exclusions;
pub use self::exclusion::{Exclusion, RunningCopy};
use self::invitations::Invitations;
use self::lanes::Lanes;
use self::words::COPY_NOTICE;
use crate::admin::api::Refusal;
use crate::admin::report::Joining;
use crate::config::{self, Config};
use crate::failure::{Exit, Failure};

/// A port that is taken is tried again after so long.
const PORT_RETRY: Duration = Duration::from_secs(5);

const LISTEN_FIX: &str =
    "to listen on all addresses, set site.listen = \":4883\" and restart the gateway";

/// This gateway's part in a site.
pub struct Peering {
    site: Site,
    store_id: u64,
    data: PathBuf,
    config: config::Site,
    central: CentralConfig,
    /// For stores that it opens beside its log.
    store: SiteConfig,
    lanes: Arc<Lanes>,
    copies: Arc<Copies>,
    invitations: Mutex<Invitations>,
    begun: Instant,
    /// One change of the site at a time.
    changes: Semaphore,
    /// Why the others cannot reach it.
    fault: Mutex<Option<Refusal>>,
    exclusions: Mutex<Exclusions>,
    /// Messages of before it joined that the site does not have yet.
    left: AtomicU64,
    brings: AtomicBool,
    /// The copy of a site's log that is under way.
    copied: Shown,
    restart: (Sender<()>, Receiver<()>),
    tasks: Mutex<Vec<smol::Task<()>>>,
}

impl Peering {
    /// Links this gateway to the others of its site, as soon as there are any.
    pub async fn start(config: &Config, store: SiteConfig, site: &Site) -> Arc<Peering> {
        let (data, store_id) = (config.storage.dir.clone(), site.status().await.store_id);
        let own = Exclusion::recorded(&data, store_id);
        let peering = Arc::new(Peering {
            site: site.clone(),
            store_id,
            data,
            config: config.site.clone(),
            central: config.central.clone(),
            store,
            lanes: Arc::default(),
            copies: Arc::default(),
            invitations: Mutex::default(),
            begun: Instant::now(),
            changes: Semaphore::new(1),
            fault: Mutex::default(),
            exclusions: Mutex::new(Exclusions { own, copy: None }),
            left: AtomicU64::default(),
            brings: swap::before(&config.storage.dir).exists().into(),
            copied: Shown::default(),
            restart: bounded(1),
            tasks: Mutex::default(),
        });
        peering.spawn_tasks();
        peering
    }

    fn spawn_tasks(self: &Arc<Self>) {
        let lanes = self.lanes.clone();
        self.site
            .speak_by(move |to, message| lanes.speak(to, &message));
        let followed = self.clone();
        let follow = self
            .site
            .spawn("links of the site", async move { followed.follow().await });
        let brought = self.clone();
        let bring = smol::spawn(async move { brought.bring().await });
        let behind = self.clone();
        let catch_up = smol::spawn(async move { behind.catch_up().await });
        let moving = self.clone();
        let tell = smol::spawn(async move { moving.tell_moves().await });
        self.tasks().extend([follow, bring, catch_up, tell]);
        self.send_notices_if_copy();
    }

    /// Carries messages at QoS 0 between clients of this gateway and those of others.
    pub fn carry_live(&self, bridge: &Arc<Bridge>) {
        self.lanes.carry_live(bridge);
    }

    /// Ends all links; the site has stopped before.
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *self.tasks());
        for task in tasks {
            task.cancel().await;
        }
        self.hang_up().await;
    }

    /// Resolves when the gateway has to start again, to go on with another log.
    pub async fn wants_restart(&self) {
        if self.restart.1.recv().await.is_err() {
            smol::future::pending().await
        }
    }

    /// Anything that keeps this gateway, or a copy of a member, out of the site.
    pub fn standing(&self) -> Standing {
        let fault = self.fault.lock();
        Standing {
            fault: fault.unwrap_or_else(PoisonError::into_inner).clone(),
            exclusion: self.exclusion(),
            copy: self.running_copy(),
        }
    }

    /// Messages of before it joined that are still on their way into the site's log.
    pub fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Whether its log of before is still being handed in.
    pub fn brings(&self) -> bool {
        self.brings.load(Ordering::Relaxed)
    }

    /// The site that it is about to join.
    pub fn joining(&self) -> Option<Joining> {
        let copied = self.copied.0.lock();
        copied.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Follows the list of members for as long as the gateway runs.
    async fn follow(self: Arc<Self>) {
        let mut changes = self.site.watch_members();
        loop {
            let members = self.site.members();
            let outcome = match members.site_id {
                0 => Ok(()),
                _ => self.link(&members).await,
            };
            let fault = outcome.err().map(Refusal::from);
            let is_faulty = fault.is_some();
            let before = std::mem::replace(
                &mut *self.fault.lock().unwrap_or_else(PoisonError::into_inner),
                fault.clone(),
            );
            if let Some(fault) = fault.filter(|_| before.is_none()) {
                log::error!("the other gateways cannot reach this one: {}", fault.error);
            }
            match is_faulty {
                true => drop(smol::Timer::after(PORT_RETRY).await),
                false => changes.changed().await,
            }
        }
    }

    async fn link(self: &Arc<Self>, members: &Members) -> Result<(), Failure> {
        if self.exclusion().is_none() {
            let links = self.open(members.site_id).await?;
            links.set_peers(members.list.iter().map(peer_of).collect());
            links.set_revision(revision(members));
        }
        Ok(())
    }

    /// The links, opened with the first call.
    async fn open(self: &Arc<Self>, site_id: u128) -> Result<Arc<Links>, Failure> {
        if let Some(links) = self.lanes.get() {
            return Ok(links);
        }
        let (site, copies) = (self.site.clone(), self.copies.clone());
        let lanes = self.lanes.clone();
        let hear = move |event| lanes::hear(&site, &lanes, &copies, &event);
        let links = self
            .dial((site_id, self.store_id), hear, self.answering())
            .await?;
        log::info!(
            "other gateways reach this one at {}, UDP",
            links.listen_addr()
        );
        let (site, copies, served) = (self.site.clone(), self.copies.clone(), links.clone());
        let serve = smol::spawn(async move { copies.run(Some(&site), &served).await });
        self.lanes.set(Some((links.clone(), serve)));
        let asks = self.ask_referee(site_id).await?;
        let heeds = smol::spawn(self.clone().heed_refusals(links.refusals()));
        self.tasks().extend([asks, heeds]);
        Ok(links)
    }

    /// Opens the socket for a site and a store of this gateway.
    async fn dial<F: Future<Output = Bytes> + Send + 'static>(
        &self,
        (site_id, store_id): (u128, u64),
        hear: impl Fn(Event) + Send + Sync + 'static,
        answer: impl Fn(Key, SocketAddr, Bytes) -> F + Send + Sync + 'static,
    ) -> Result<Arc<Links>, Failure> {
        let config = LinksConfig {
            listen: self.listen().await?,
            identity: self.identity().await?,
            site_id,
            store_id,
        };
        let links = Links::open(&config, hear, answer);
        let links = links.map_err(|error| cannot_open(config.listen, &error))?;
        Ok(Arc::new(links))
    }

    /// Answers those who want to join, and copies of members.
    fn answering(self: &Arc<Self>) -> impl Fn(Key, SocketAddr, Bytes) -> Boxed<Bytes> + use<> {
        let peering = Arc::downgrade(self);
        move |key, from: SocketAddr, request: Bytes| {
            let peering = peering.clone();
            Box::pin(async move {
                match peering.upgrade() {
                    Some(peering) if request == COPY_NOTICE => {
                        peering.hear_of_copy(key, from.ip());
                        request
                    }
                    Some(peering) => peering.answer(key, &request).await,
                    None => Bytes::new(),
                }
            })
        }
    }

    async fn hang_up(&self) {
        if let Some(links) = self.lanes.set(None) {
            links.close().await;
        }
    }

    /// The address for the socket: one socket takes IPv4 and IPv6.
    async fn listen(&self) -> Result<SocketAddr, Failure> {
        let text = self.config.listen.clone();
        let found = smol::unblock(move || {
            let (host, port) = parse_address(&text)?;
            let found = resolve(&host, port).map_err(|error| format!("{text}: {error}"))?;
            found
                .into_iter()
                .next()
                .ok_or(format!("{text}: no address"))
        });
        found.await.map_err(|what| {
            let text = format!("site.listen cannot be used: {what}");
            Failure::new(Exit::CONFIG, text).fix(LISTEN_FIX)
        })
    }

    /// The key by which the others know it. The first call makes it.
    async fn identity(&self) -> Result<Identity, Failure> {
        let folder = swap::site(&self.data);
        let opened = smol::unblock(move || Identity::open(&folder)).await;
        opened.map_err(|error| {
            let fix = "let the gateway's user read and write that file; it tries again by itself";
            Failure::new(Exit::IO, error.to_string()).fix(fix)
        })
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    fn invitations(&self) -> MutexGuard<'_, Invitations> {
        let invitations = self.invitations.lock();
        invitations.unwrap_or_else(PoisonError::into_inner)
    }

    fn tasks(&self) -> MutexGuard<'_, Vec<smol::Task<()>>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The state of this gateway's links to its site.
#[derive(Default)]
pub struct Standing {
    /// The reason why the others cannot reach it, and the remedy.
    pub fault: Option<Refusal>,
    /// The reason why the site refuses it.
    pub exclusion: Option<Exclusion>,
    /// A copy of a member that runs elsewhere.
    pub copy: Option<RunningCopy>,
}

/// The referee of a pair, for people; none where a person decides.
pub fn referee_name(config: &Config) -> Option<String> {
    referee::name(&config.site, &config.central)
}

/// The progress of a copy, as `status` shows it.
#[derive(Clone, Default)]
struct Shown(Arc<Mutex<Option<Joining>>>);

impl Shown {
    fn set(&self, joining: Option<Joining>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = joining;
    }
}

/// A member for the links.
fn peer_of((store_id, member): (&u64, &Member)) -> Peer {
    Peer {
        store_id: *store_id,
        key: Key(member.key),
        addresses: member.addresses.clone(),
    }
}

/// A list that was written after a promotion is newer than any from before it.
fn revision(members: &Members) -> Revision {
    Revision::from(members.line.reign()) << 64 | Revision::from(members.changed_index)
}

fn cannot_open(listen: SocketAddr, error: &::peers::OpenError) -> Failure {
    let failure = Failure::new(Exit::UNAVAILABLE, error.to_string());
    if error.error.kind() != std::io::ErrorKind::AddrInUse {
        return failure.fix(LISTEN_FIX);
    }
    let port = if listen.port() == 4885 { 4886 } else { 4885 };
    failure.fix(format!(
        "stop the program that uses this port; or set site.listen = \":{port}\", let that port \
         through the firewall, and restart the gateway"
    ))
}
