//! Several gateways of one site in one process, on disks in memory. Their messages pass through
//! here, so that a gateway can be cut off.
//!
//! ```text
//! site 0 ─▶ Wires ─▶ site 1        cut(2): nothing comes to site 2, and nothing from it
//!              └─▶ ✂ site 2
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use edge_log::sim::MemDisk;
use edge_log::{Checkpoint, Store};
use edge_site::state::State;
use edge_site::{Level, Member, MemberStatus, Members, Site, SiteConfig};
use serde_json::json;

use crate::eventually;
use crate::settle::{View, settle};

/// A site has a leader within this time, and everything else.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// The gateways.
pub struct Gateways {
    /// In the order of their numbers here.
    pub sites: Vec<Site>,
    wires: Arc<Wires>,
}

/// The way of messages between gateways.
#[derive(Default)]
struct Wires {
    sites: Mutex<BTreeMap<u64, Site>>,
    cut: Mutex<BTreeSet<u64>>,
}

impl Wires {
    fn are_whole(&self, one: u64, other: u64) -> bool {
        let cut = self.cut.lock().unwrap();
        !cut.contains(&one) && !cut.contains(&other)
    }
}

impl Gateways {
    /// A site of so many gateways, which all vote.
    pub fn open(count: usize, config: &SiteConfig) -> Gateways {
        let disks: Vec<MemDisk> = (1..=count as u64).map(MemDisk::new).collect();
        let opened = disks
            .iter()
            .map(|disk| Store::open(disk.clone(), config.store.clone()).unwrap());
        let stores: Vec<_> = opened.collect();
        let ids: Vec<u64> = stores.iter().map(|(_, found)| found.store_id).collect();
        let data = first_state(&ids).encode();
        for (mut store, _) in stores {
            let (index, term, data) = (1, 1, data.clone());
            let checkpoint = Checkpoint { index, term, data };
            store.save_checkpoint(&checkpoint).unwrap();
            store.close();
        }
        let wires = Arc::<Wires>::default();
        let sites = disks.iter().map(|disk| {
            let (site, _) = Site::open_on(disk.restarted(), config.clone()).unwrap();
            let (own, wires) = (site.store_id(), wires.clone());
            wires.sites.lock().unwrap().insert(own, site.clone());
            site.set_peer_sender(move |to, message| {
                let other = wires.sites.lock().unwrap().get(&to).cloned();
                if let Some(other) = other.filter(|_| wires.are_whole(own, to)) {
                    other.handle_peer_message(own, message);
                }
            });
            site
        });
        let gateways = Gateways {
            sites: sites.collect(),
            wires,
        };
        gateways.leader();
        gateways
    }

    /// Cuts a gateway off.
    pub fn cut(&self, number: usize) {
        let id = self.sites[number].store_id();
        self.wires.cut.lock().unwrap().insert(id);
    }

    /// Connects one gateway again.
    pub fn rejoin(&self, number: usize) {
        let id = self.sites[number].store_id();
        self.wires.cut.lock().unwrap().remove(&id);
    }

    /// All can talk again.
    pub fn heal(&self) {
        self.wires.cut.lock().unwrap().clear();
    }

    /// Whether messages pass between two gateways, by their store ids.
    pub fn passes(&self) -> impl Fn(u64, u64) -> bool + Send + Sync + 'static {
        let wires = self.wires.clone();
        move |one, other| wires.are_whole(one, other)
    }

    /// The one that leads, once all that are not cut off have settled.
    pub fn leader(&self) -> usize {
        let cut = self.wires.cut.lock().unwrap().clone();
        let is_there = |site: &Site| !cut.contains(&site.store_id());
        eventually("a leader that is ready", TIMEOUT, || {
            settle(|| {
                let there = self.sites.iter().filter(|site| is_there(site));
                there.map(|site| view(site, &cut)).collect()
            });
            let leads = |site: &Site| is_there(site) && site.lead().is_here;
            self.sites.iter().position(leads)
        })
    }
}

/// The members that are not cut off, as this gateway sees them.
fn view(site: &Site, cut: &BTreeSet<u64>) -> View {
    let mut members = smol::block_on(site.status()).members;
    members.retain(|one| !cut.contains(&one.id));
    let newest = members.iter().map(|one| one.applied_index).max();
    let describe = |one: &MemberStatus| {
        json!({
            "name": one.name,
            "is_self": one.is_self,
            "leads": one.leads,
            "votes": one.votes,
            "silent_ms": one.silent_ms,
            "behind": newest.unwrap_or(0) - one.applied_index,
            "spools": one.spools,
        })
    };
    members.iter().map(describe).collect()
}

impl Drop for Gateways {
    fn drop(&mut self) {
        // They hold each other.
        let sites = std::mem::take(&mut *self.wires.sites.lock().unwrap());
        drop(sites);
    }
}

/// As if the site had been founded, and all had joined.
fn first_state(ids: &[u64]) -> State {
    let members = (1..).zip(ids).map(|(number, id)| {
        let name = format!("gw{number}");
        let member = Member {
            name,
            ..Member::default()
        };
        (*id, member)
    });
    let members = Members {
        site_id: 1,
        site_name: "plant".to_owned(),
        list: members.collect(),
        changed_index: 1,
        ..Members::default()
    };
    let mut voters = ids.to_vec();
    voters.sort_unstable();
    State {
        applied_index: 1,
        applied_term: 1,
        level: Level::NEWEST,
        voters,
        members,
        ..State::default()
    }
}
