//! Site membership: the links between the gateways of a site, and joining a site. Internal to
//! edge-broker.
//!
//! ```text
//!  core ─▶ lanes ═══ QUIC ═══▶ lanes ─▶ core of another gateway
//!
//!  site invite ─▶ invite: a token ─▶ a person ─▶ site join ─▶ join
//!                 invite: admits it ◀── request, proof ───────┤
//!                 log_transfer: pieces of the log ────────────┴─▶ a copy beside its own log
//!                                          restart: swap ─▶ backfill: its earlier messages
//! ```
//! The package `peers` has QUIC and the keys. `edge-site` decides who leads and what is committed.

mod accounts;
mod addresses;
pub mod api;
mod backfill;
mod exclusion;
mod invitations;
mod invite;
mod join;
mod lanes;
mod log_transfer;
mod member_tasks;
mod preview;
mod protocol;
mod referee;
mod settings;
pub mod swap;
mod token;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use base::{Live, background, lock, parse_address, resolve};
use bytes::Bytes;
use cloud_sync::CentralConfig;
use edge_site::{Member, Members, Site, SiteConfig};
use host::failure::{Exit, Failure, Refusal};
use peers::{Event, Identity, Key, Links, LinksConfig, Peer, Revision};
use routes::Routes;
use smol::channel::{Receiver, Sender, bounded};
use smol::future::Boxed;
use smol::lock::Semaphore;

pub use self::backfill::Duplicates;
use self::exclusion::Exclusions;
pub use self::exclusion::{Exclusion, RunningCopy};
use self::invitations::Invitations;
pub use self::invite::name_of_host;
use self::lanes::Lanes;
use self::log_transfer::LogTransfers;
use self::protocol::COPY_NOTICE;
pub use self::referee::{
    is_central as is_central_referee, name as referee_name, probe as probe_referee,
};
pub use self::settings::SiteSettings;
use crate::api::Joining;

/// The interval between attempts to bind a port that is in use.
const PORT_RETRY: Duration = Duration::from_secs(5);

const LISTEN_FIX: &str =
    "to listen on all addresses, set site.listen = \":4883\" and restart the gateway";

/// This gateway's part in a site.
pub struct Membership {
    site: Site,
    store_id: u64,
    data: PathBuf,
    config: SiteSettings,
    central: Live<CentralConfig>,
    /// Whether the next read of the referee's line is to ask central, although it was refused.
    retries_referee: AtomicBool,
    /// The configuration for stores that are opened in addition to the gateway's log.
    store: SiteConfig,
    /// The routes at the start, by which the backfill finds withheld copies.
    routes: Arc<Routes>,
    lanes: Arc<Lanes>,
    transfers: Arc<LogTransfers>,
    invitations: Mutex<Invitations>,
    /// Lists the users in this gateway's password files.
    file_users: OnceLock<Box<dyn Fn() -> Vec<String> + Send + Sync>>,
    begun: Instant,
    /// Allows only one change of the site at a time.
    changes: Semaphore,
    /// The reason why the other gateways cannot reach this one.
    fault: Mutex<Option<Refusal>>,
    exclusions: Mutex<Exclusions>,
    /// The number of messages from before the join that the site does not have yet.
    left: AtomicU64,
    /// Whether the log from before the join is still being backfilled.
    brings: AtomicBool,
    duplicates: Mutex<Vec<Duplicates>>,
    /// The copy of a site's log that is in progress.
    joining: Arc<Mutex<Option<Joining>>>,
    restart: (Sender<()>, Receiver<()>),
    tasks: Mutex<Vec<smol::Task<()>>>,
}

impl Membership {
    /// Links this gateway to the others of its site, as soon as there are any.
    pub async fn start(
        data: &Path,
        config: &SiteSettings,
        central: &CentralConfig,
        store: SiteConfig,
        routes: Routes,
        site: &Site,
    ) -> Arc<Membership> {
        let store_id = site.status().await.store_id;
        let own = Exclusion::recorded(data, store_id);
        let membership = Arc::new(Membership {
            site: site.clone(),
            store_id,
            data: data.to_owned(),
            config: config.clone(),
            central: Live::new(central.clone()),
            retries_referee: AtomicBool::default(),
            store,
            routes: Arc::new(routes),
            lanes: Arc::default(),
            transfers: Arc::default(),
            invitations: Mutex::default(),
            file_users: OnceLock::new(),
            begun: Instant::now(),
            changes: Semaphore::new(1),
            fault: Mutex::default(),
            exclusions: Mutex::new(Exclusions { own, copy: None }),
            left: AtomicU64::default(),
            brings: swap::before(data).exists().into(),
            duplicates: Mutex::default(),
            joining: Arc::default(),
            restart: bounded(1),
            tasks: Mutex::default(),
        });
        membership.spawn_tasks();
        membership
    }

    fn spawn_tasks(self: &Arc<Self>) {
        let lanes = self.lanes.clone();
        self.site
            .set_peer_sender(move |to, message| lanes.send(to, &message));
        let follow = self.site.spawn("links of the site", self.clone().follow());
        let backfill = background::spawn(self.clone().backfill());
        let catch_up = background::spawn(self.clone().catch_up());
        let moves = background::spawn(self.clone().announce_moves());
        lock(&self.tasks).extend([follow, backfill, catch_up, moves]);
        self.send_notices_if_copy();
    }

    /// Closes all links. The site must already have stopped.
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *lock(&self.tasks));
        for task in tasks {
            task.cancel().await;
        }
        self.close_links().await;
    }

    /// Whether the central cluster is the referee.
    pub fn has_central_referee(&self) -> bool {
        referee::is_central(&self.config, &self.central.get())
    }

    /// Sets how central is reached from now on, if it is the referee.
    pub fn set_central(&self, central: &CentralConfig) {
        if *self.central.get() != *central {
            self.central.set(central.clone());
        }
    }

    /// Ends the wait after central, as the referee, has refused the login or a right.
    pub fn retry_referee(&self) {
        self.retries_referee.store(true, Ordering::Relaxed);
    }

    /// Resolves when the gateway has to start again, to go on with another log.
    pub async fn wants_restart(&self) {
        if self.restart.1.recv().await.is_err() {
            smol::future::pending().await
        }
    }

    /// Anything that keeps this gateway, or a copy of a member, out of the site.
    pub fn link_state(&self) -> LinkState {
        let fault = lock(&self.fault).clone();
        LinkState {
            fault,
            exclusion: self.exclusion(),
            copy: self.running_copy(),
        }
    }

    /// The number of messages from before the join that have yet to reach the site's log.
    pub fn left(&self) -> u64 {
        self.left.load(Ordering::Relaxed)
    }

    /// Whether this gateway's log from before the join is still being submitted.
    pub fn brings(&self) -> bool {
        self.brings.load(Ordering::Relaxed)
    }

    /// The site that this gateway is about to join.
    pub fn joining(&self) -> Option<Joining> {
        lock(&self.joining).clone()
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
            let before = std::mem::replace(&mut *lock(&self.fault), fault.clone());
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
        let (site, transfers) = (self.site.clone(), self.transfers.clone());
        let lanes = self.lanes.clone();
        let on_event = move |event| lanes::handle_peer_message(&site, &lanes, &transfers, &event);
        let links = self
            .bind_links((site_id, self.store_id), on_event, self.request_handler())
            .await?;
        log::info!(
            "other gateways reach this one at {}, UDP",
            links.listen_addr()
        );
        let (site, transfers, served) = (self.site.clone(), self.transfers.clone(), links.clone());
        let serve = background::spawn(async move { transfers.run(Some(&site), &served).await });
        self.lanes.set(Some((links.clone(), serve)));
        let referee_task = self.spawn_referee_task(site_id).await?;
        let refusal_task = background::spawn(self.clone().handle_refusals(links.refusals()));
        lock(&self.tasks).extend([referee_task, refusal_task]);
        Ok(links)
    }

    /// Opens the socket for a site and a store of this gateway.
    async fn bind_links<F: Future<Output = Bytes> + Send + 'static>(
        &self,
        (site_id, store_id): (u128, u64),
        on_event: impl Fn(Event) + Send + Sync + 'static,
        on_request: impl Fn(Key, SocketAddr, Bytes) -> F + Send + Sync + 'static,
    ) -> Result<Arc<Links>, Failure> {
        let config = LinksConfig {
            listen: self.listen().await?,
            identity: self.identity().await?,
            site_id,
            store_id,
        };
        let links = Links::open(&config, on_event, on_request);
        let links = links.map_err(|error| cannot_open(config.listen, &error))?;
        Ok(Arc::new(links))
    }

    /// Returns the handler for requests from joining gateways and from copies of members.
    fn request_handler(
        self: &Arc<Self>,
    ) -> impl Fn(Key, SocketAddr, Bytes) -> Boxed<Bytes> + use<> {
        let membership = Arc::downgrade(self);
        move |key, from: SocketAddr, request: Bytes| {
            let membership = membership.clone();
            Box::pin(async move {
                match membership.upgrade() {
                    Some(membership) if request == COPY_NOTICE => {
                        membership.note_running_copy(key, from.ip());
                        request
                    }
                    Some(membership) => membership.answer(key, &request).await,
                    None => Bytes::new(),
                }
            })
        }
    }

    async fn close_links(&self) {
        if let Some(links) = self.lanes.set(None) {
            links.close().await;
        }
    }

    /// The address for the socket: one socket takes IPv4 and IPv6.
    async fn listen(&self) -> Result<SocketAddr, Failure> {
        let text = self.config.listen.clone();
        let found = background::unblock(move || {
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

    /// Returns the key pair that identifies this gateway to its peers. The first call creates it.
    async fn identity(&self) -> Result<Identity, Failure> {
        let folder = swap::site(&self.data);
        let opened = background::unblock(move || Identity::open(&folder)).await;
        opened.map_err(|error| {
            let fix = "let the gateway's user read and write that file; it tries again by itself";
            Failure::io(error).fix(fix)
        })
    }

    fn now_ms(&self) -> u64 {
        self.begun.elapsed().as_millis() as u64
    }

    /// The member that has this key.
    fn member_with(&self, key: Key) -> Option<Member> {
        let members = self.site.members();
        members.list.values().find(|one| one.key == key.0).cloned()
    }
}

/// The state of this gateway's links to its site.
#[derive(Default)]
pub struct LinkState {
    /// The reason why the other gateways cannot reach this one, and the remedy.
    pub fault: Option<Refusal>,
    /// The reason why the site refuses this gateway.
    pub exclusion: Option<Exclusion>,
    /// A copy of a member that runs elsewhere.
    pub copy: Option<RunningCopy>,
}

/// Generates a random id for a new site. It is never 0.
pub fn new_site_id() -> Result<u128, Failure> {
    Ok(u128::from_be_bytes(base::random().map_err(Failure::io)?) | 1)
}

/// Returns the key that identifies a data folder's gateway to its peers. The first call creates it.
/// This function blocks.
pub fn key_in(data: &Path) -> Result<[u8; 32], Failure> {
    let identity = Identity::open(&swap::site(data)).map_err(Failure::io)?;
    Ok(identity.key().0)
}

/// Converts a member to a peer for the links.
fn peer_of((store_id, member): (&u64, &Member)) -> Peer {
    Peer {
        store_id: *store_id,
        key: Key(member.key),
        addresses: member.addresses.clone(),
    }
}

/// The revision of a member list. A list written after a promotion is newer than any before it.
fn revision(members: &Members) -> Revision {
    Revision::from(members.line.reign()) << 64 | Revision::from(members.changed_index)
}

fn cannot_open(listen: SocketAddr, error: &peers::OpenError) -> Failure {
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
