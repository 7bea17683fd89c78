//! A member's side of a join: it issues tokens, and admits the gateway that presents one.

use std::sync::Arc;
use std::time::Duration;

use base::lock;
use bytes::Bytes;
use edge_site::{Member, Members, SiteStatus, TopicError};
use host::failure::Failure;
use peers::Key;

use super::protocol::{
    ACCOUNTS_REQUEST, Answer, JoinRequest, OTHER_VERSION, Proven, SAME_KEY, Welcome, decode, encode,
};
use super::token::{Secret, Side, Token};
use super::{Exclusion, Membership, addresses};
use crate::api::{InviteToSite, Invited};
use crate::invitations::VALIDITY;

/// A member that was heard from within this time is considered to be running.
const ALIVE_MS: u64 = 3000;
/// A member that was heard from within this time is certainly running, even allowing for delayed
/// messages.
const SURELY_ALIVE_MS: u64 = 1000;
/// How long to wait for a promoted gateway to lead, which it does once its pending writes are on
/// disk.
const PROMOTION_MAX: Duration = Duration::from_secs(10);
/// The maximum length of a gateway's name.
const NAME_LETTERS_MAX: usize = 40;

impl Membership {
    /// Creates a token for one more gateway, after founding a site if there is none yet.
    pub async fn invite(self: &Arc<Self>, request: &InviteToSite) -> Result<Invited, Failure> {
        let _change_guard = self.changes.acquire().await;
        self.check_not_excluded()?;
        self.found(request.name.as_deref()).await?;
        let links = self.open(self.site.members().site_id).await?;
        let secret = Secret(base::random().map_err(Failure::io)?);
        lock(&self.invitations).add(self.now_ms(), secret.clone());
        let members = self.site.members();
        let own = addresses::own(&self.config, links.listen_addr());
        Ok(Invited {
            token: Token::new(secret, own).to_string(),
            valid_s: VALIDITY.as_secs(),
            site: members.site_name.clone(),
            gateways: members.list.values().map(|one| one.name.clone()).collect(),
        })
    }

    /// Fails if this gateway is excluded, because it may then not change the site.
    fn check_not_excluded(&self) -> Result<(), Failure> {
        self.exclusion().map_or(Ok(()), |why| Err(refused_as(why)))
    }

    /// Founds a site with this gateway alone, unless it is in one.
    async fn found(self: &Arc<Self>, name: Option<&str>) -> Result<(), Failure> {
        let members = self.site.members();
        if members.list.contains_key(&self.store_id) {
            return Ok(());
        }
        if members.site_id != 0 {
            return Err(refused_as(Exclusion::Removed));
        }
        let name = match name {
            Some(name) => check_name(name)?.to_owned(),
            None => name_of_host(),
        };
        let site_id = super::new_site_id()?;
        let links = self.open(site_id).await?;
        let member = Member {
            name,
            key: self.identity().await?.key().0,
            addresses: addresses::own(&self.config, links.listen_addr()),
        };
        let founded = self.site.found(site_id, &self.site.name(), member).await;
        if let Err(error) = founded {
            self.close_links().await;
            return Err(Failure::refused(error));
        }
        Ok(())
    }

    /// Takes a gateway out of the site.
    pub async fn remove(&self, name: &str) -> Result<(), Failure> {
        let _change_guard = self.changes.acquire().await;
        self.check_not_excluded()?;
        let members = self.site.members();
        if members.list.len() == 1 && members.list.values().any(|one| one.name == name) {
            let text = format!("{name} is the only gateway of its site: there is nothing to leave");
            return Err(Failure::refused(text));
        }
        let own = members.list.get(&self.store_id);
        if own.is_some_and(|own| own.name == name) {
            // Once removed, this gateway would not even receive the confirmation from the others.
            let text = format!("{name} is this gateway: another one has to take it out");
            let fix = format!("on a gateway that stays: edge-broker site remove {name}");
            return Err(Failure::refused(text).fix(fix));
        }
        let removed = self.site.remove_member(name).await;
        removed.map_err(|error| Failure::refused(change_error_text(error)))
    }

    /// Makes this gateway the leader although it cannot reach the other one. The operator vouches
    /// that the other one is off.
    pub async fn promote(&self) -> Result<(), Failure> {
        self.check_not_excluded()?;
        if self.site.members().site_id != 0 && !self.is_in_own_log().await {
            return Err(refused_as(Exclusion::Removed));
        }
        if self.site.members().list.len() < 2 {
            let text = "this gateway is in no site with others: it goes on by itself";
            return Err(Failure::refused(text));
        }
        let status = self.site.status().await;
        let mut others = status.members.iter().filter(|one| !one.is_self);
        let is_recent = |silent_ms: u64| silent_ms < ALIVE_MS;
        if let Some(other) = others.find(|one| one.silent_ms.is_some_and(is_recent)) {
            let text = format!("{} is not off: it was heard a moment ago", other.name);
            return Err(Failure::refused(text).fix("see who leads: edge-broker site status"));
        }
        // A promotion makes the offsets of the partitions skip ahead. That is needless if this
        // gateway is already the only voter.
        let is_alone = status.members.iter().all(|one| one.votes == one.is_self);
        if !is_alone {
            self.site.promote_by_hand();
        }
        self.wait_for_lead().await
    }

    async fn wait_for_lead(&self) -> Result<(), Failure> {
        let mut lead = self.site.watch_lead();
        let leads = base::within(PROMOTION_MAX, async {
            while !self.site.lead().is_here {
                lead.changed().await;
            }
        });
        leads.await.ok_or_else(|| {
            let text = "this gateway is promoted, but does not lead yet";
            Failure::refused(text).fix("see what its disk does: edge-broker status")
        })
    }

    /// Answers a gateway that wants to join.
    pub(super) async fn answer(&self, key: Key, request: &Bytes) -> Bytes {
        let Some(request) = decode::<Proven>(request) else {
            return Bytes::new();
        };
        let (secret, answer) = match self.admit(key, &request) {
            Ok(secret) => match request.message.strip_prefix(ACCOUNTS_REQUEST) {
                Some(request) => {
                    let page = encode(&self.accounts_page(request).await);
                    return self.proven(secret, key, page).await;
                }
                None => (secret, self.add_member(key, &request.message).await),
            },
            Err(why) => {
                log::warn!("a gateway with the key {key} wants to join the site: {why}");
                let remedy = "make a new one: edge-broker site invite";
                (None, Err(format!("{why}; {remedy}")))
            }
        };
        if let (Some(secret), Err(why)) = (&secret, &answer)
            && why.ends_with(SAME_KEY)
        {
            lock(&self.invitations).release(secret);
        }
        self.proven(secret, key, encode::<Answer>(&answer)).await
    }

    /// Wraps a response for the gateway with `key`, with a proof that this gateway knows the
    /// secret.
    async fn proven(&self, secret: Option<Secret>, key: Key, message: Vec<u8>) -> Bytes {
        let own = self.identity().await.map(|identity| identity.key()).ok();
        let proof = secret.map(|secret| secret.prove(Side::Member, key, own, &message));
        let proof = proof.unwrap_or_default();
        encode(&Proven { proof, message }).into()
    }

    /// Authenticates a join request, and returns the secret that it proves. An existing member is
    /// recognised by its key and needs no secret.
    fn admit(&self, key: Key, request: &Proven) -> Result<Option<Secret>, &'static str> {
        let Proven { proof, message } = request;
        if proof.is_empty() && self.member_with(key).is_some() {
            return Ok(None);
        }
        let joiner = (Side::Joiner, key, None);
        let knows = |secret: &Secret| secret.is_proven(joiner, message, proof);
        let admitted = lock(&self.invitations).admit(self.now_ms(), key, knows);
        admitted.map(Some)
    }

    /// Adds the requesting gateway to the site, in place of the member that it replaces, if any.
    async fn add_member(&self, key: Key, request: &[u8]) -> Answer {
        let _change_guard = self.changes.acquire().await;
        let request: JoinRequest = decode(request).ok_or(OTHER_VERSION)?;
        let members = self.site.members();
        let replaced = self.replaced(&members, key, &request).await?;
        let name = name_for(&members, &request, replaced.as_deref())?;
        // A rejoining gateway's old store is removed only together with adding its new one. If it
        // were removed first and the join failed, the gateway could not retry as a member.
        let is_other = |name: &&str| !has_key(&members, name, key);
        if let Some(other) = replaced.as_deref().filter(is_other) {
            self.site
                .remove_member(other)
                .await
                .map_err(change_error_text)?;
        }
        let member = Member {
            name: name.clone(),
            key: key.0,
            addresses: request.addresses,
        };
        self.site
            .add_member(request.store_id, member)
            .await
            .map_err(change_error_text)?;
        log::info!("{name} joins the site");
        Ok(welcome(&self.site.members(), name))
    }

    /// Returns the member to be replaced: the one named in the request, or the same gateway's old
    /// store. Fails if that member is still running.
    async fn replaced(
        &self,
        members: &Members,
        key: Key,
        request: &JoinRequest,
    ) -> Result<Option<String>, String> {
        let mut list = members.list.iter();
        let same_key = list.find(|(id, one)| one.key == key.0 && **id != request.store_id);
        let same_key = same_key.map(|(_, one)| one.name.clone());
        let Some(named) = request.replaces.clone().or(same_key.clone()) else {
            return Ok(None);
        };
        // Wait, because a member that has just been switched off would still seem to be running.
        smol::Timer::after(Duration::from_millis(ALIVE_MS)).await;
        let status = self.site.status().await;
        if let Some(original) = same_key.filter(|same_key| is_copy(&status, same_key, &named)) {
            return Err(format!("{original} is another gateway; {SAME_KEY}"));
        }
        let Some(member) = status.members.iter().find(|one| one.name == named) else {
            // If the joiner is already a member, it is retrying after a lost response.
            let is_member = members.list.contains_key(&request.store_id);
            let why = format!("no such member; see edge-broker site status: {named}");
            return is_member.then_some(None).ok_or(why);
        };
        match member
            .silent_ms
            .is_some_and(|silent_ms| silent_ms < ALIVE_MS)
        {
            true => Err(format!(
                "{named} runs; stop it before another takes its place"
            )),
            false => Ok(Some(named)),
        }
    }
}

fn refused_as(exclusion: Exclusion) -> Failure {
    Failure::refused(exclusion.text()).fix(Exclusion::FIX)
}

/// Whether a joiner is a clone of the member `original`, whose key it has, rather than the same
/// machine. `replaced` is the member that it wants to replace.
fn is_copy(status: &SiteStatus, original: &str, replaced: &str) -> bool {
    let member = status.members.iter().find(|one| one.name == original);
    let silent_ms = member.and_then(|one| one.silent_ms);
    original != replaced || silent_ms.is_some_and(|silent_ms| silent_ms < SURELY_ALIVE_MS)
}

fn has_key(members: &Members, name: &str, key: Key) -> bool {
    let mut members = members.list.values();
    members.any(|one| one.name == name && one.key == key.0)
}

fn welcome(members: &Members, name: String) -> Welcome {
    let list = members.list.iter();
    Welcome {
        site_id: members.site_id,
        site_name: members.site_name.clone(),
        name,
        members: list.map(|(id, member)| (*id, member.clone())).collect(),
    }
}

/// A name that no other member has.
fn name_for(
    members: &Members,
    request: &JoinRequest,
    replaced: Option<&str>,
) -> Result<String, String> {
    if let Some(member) = members.list.get(&request.store_id) {
        return Ok(member.name.clone());
    }
    let is_free = |name: &str| {
        let mut others = members
            .list
            .values()
            .filter(|one| Some(&*one.name) != replaced);
        others.all(|one| one.name != name)
    };
    if let Some(name) = &request.name {
        check_name(name).map_err(|failure| failure.message)?;
        return match is_free(name) {
            true => Ok(name.clone()),
            false => Err(format!(
                "a member has this name, choose another one with --name: {name}"
            )),
        };
    }
    if let Some(replaced) = replaced {
        return Ok(replaced.to_owned());
    }
    let host = gateway_name_from(&request.host);
    let numbered = (2..).map(|number| format!("{host}-{number}"));
    let mut names = std::iter::once(host.clone()).chain(numbered);
    Ok(names.find(|name| is_free(name)).unwrap_or_default())
}

/// This machine's host name, converted to a valid gateway name.
pub fn name_of_host() -> String {
    gateway_name_from(&rustix::system::uname().nodename().to_string_lossy())
}

/// Letters, digits and hyphens of the first part of a host's name.
fn gateway_name_from(host: &str) -> String {
    let first = host.split('.').next().unwrap_or_default().to_lowercase();
    let letters = first.chars().filter(|letter| is_name_char(*letter));
    // Leave space for a numeric suffix.
    let name: String = letters.take(NAME_LETTERS_MAX - 4).collect();
    match name.is_empty() {
        true => "gateway".to_owned(),
        false => name,
    }
}

fn is_name_char(letter: char) -> bool {
    letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '-'
}

/// Checks that `name` is a valid gateway name.
pub(super) fn check_name(name: &str) -> Result<&str, Failure> {
    match (1..=NAME_LETTERS_MAX).contains(&name.len()) && name.chars().all(is_name_char) {
        true => Ok(name),
        false => {
            let text = format!("a gateway's name has a-z, 0-9 and -, at most 40: {name}");
            Err(Failure::usage(text))
        }
    }
}

/// Formats the error of a membership change, with a hint if the site has no leader.
fn change_error_text(error: TopicError) -> String {
    match error {
        TopicError::Refused(edge_site::Refused::NoLeader) => {
            "no gateway leads the site now, so it cannot change; see edge-broker site status".into()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(host: &str) -> JoinRequest {
        JoinRequest {
            store_id: 9,
            name: None,
            host: host.into(),
            replaces: None,
            addresses: Vec::new(),
        }
    }

    fn members(names: &[&str]) -> Members {
        let member = |name: &&str| Member {
            name: (*name).to_owned(),
            ..Member::default()
        };
        Members {
            list: (1..).zip(names.iter().map(member)).collect(),
            ..Members::default()
        }
    }

    #[test]
    fn gateways_with_one_host_name_get_numbers() {
        let members = members(&["raspberrypi", "raspberrypi-2"]);
        let name = |host: &str| name_for(&members, &request(host), None).unwrap();
        assert_eq!(name("RaspberryPi.local"), "raspberrypi-3");
        assert_eq!(name("gw_7"), "gw7");
        assert_eq!(name("_"), "gateway");
    }

    #[test]
    fn a_replacement_inherits_the_name_of_the_old_gateway() {
        let members = members(&["gw1", "gw2"]);
        assert_eq!(
            name_for(&members, &request("host"), Some("gw2")).unwrap(),
            "gw2"
        );
        let mut named = request("host");
        named.name = Some("gw1".into());
        let refused = name_for(&members, &named, Some("gw2")).unwrap_err();
        assert!(refused.contains("--name"), "{refused}");
        named.name = Some("GW 3".into());
        assert!(name_for(&members, &named, None).is_err());
    }
}
