//! Joins this gateway to a site, while it goes on serving its devices.
//!
//! ```text
//! new store ─▶ request with a token ─▶ welcome ─▶ plan ─▶ copy ─▶ swap ─▶ restart
//!                                                  └──── resumes here after a power cut
//! ```
//! The plan is stored in a file. Once it is written the token is no longer needed, because the
//! members know the gateway's key and its new store. An existing member needs no token at all to
//! rejoin when the site no longer accepts its store, for example after an older disk image was
//! restored or the disk lost data.

use std::sync::Arc;
use std::time::Duration;

use base::{background, lock, within};
use bytes::Bytes;
use cloud_sync::CentralReferee;
use edge_site::Members;
use edge_site::copy::{CopyRequest, copy_into, new_store};
use host::failure::Failure;
use peers::{Event, Identity, JOIN, Key, RequestError, ask};
use serde::de::DeserializeOwned;
use smol::channel::Sender;
use smol::lock::SemaphoreGuard;

use super::accounts::removals;
use super::invite::{check_name, name_of_host};
use super::log_transfer::{LogFetcher, LogTransfers};
use super::protocol::{JoinRequest, Proven, SAME_KEY, Welcome, decode, encode};
use super::swap::Plan;
use super::token::{Secret, Side, Token};
use super::{Exclusion, Membership, addresses, backfill, peer_of, swap};
use crate::api::{JoinSite, JoinStep, Joining};

/// The timeout of a join request. It is long, because the member consults the others before it
/// answers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(40);
/// A member that has been silent for this long is considered absent.
const SILENT_MS_MAX: u64 = 2000;
/// How long to wait for the `site join` command to accept a progress report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The channel that reports each step to the `site join` command, if that is still listening.
pub type StepSender = Sender<JoinStep>;

impl Membership {
    /// Joins a site and reports the progress to `steps`. A successful join ends with a restart of
    /// the gateway.
    pub async fn join(self: Arc<Self>, options: JoinSite, steps: StepSender) {
        let joined = match self.may_join(&options).await {
            Ok((token, _change_guard)) => {
                self.join_by(Credential::Token(&token), &options, &steps)
                    .await
            }
            Err(failure) => Err(failure),
        };
        if let Err(failure) = joined {
            log::warn!("this gateway did not join a site: {}", failure.message);
            report_step(&steps, JoinStep::Refused(failure.into())).await;
        }
    }

    /// Resumes a join that a restart interrupted.
    pub(super) async fn resume_join(&self) {
        let data = self.data.clone();
        let Some(plan) = background::unblock(move || Plan::left(&data)).await else {
            return;
        };
        let Some(_change_guard) = self.changes.try_acquire() else {
            return;
        };
        let (steps, _) = smol::channel::bounded(1);
        if let Err(failure) = self.copy(&plan, &steps).await {
            let site = &plan.welcome.site_name;
            log::error!("joining {site} stopped: {}", failure.message);
        }
    }

    /// Rejoins this gateway's own site with an empty store. Messages that only the old store has
    /// are backfilled later. The old store's frames up to `own_index` are known to match the
    /// site's.
    pub(super) async fn rejoin(self: &Arc<Self>, own_index: u64) -> Result<(), Failure> {
        let Some(_change_guard) = self.changes.try_acquire() else {
            return Err(Failure::refused("it is about to join already"));
        };
        let members = self.site.members();
        // Disconnect first. A member that still hears the old store would take it for another
        // gateway with the same key.
        self.close_links().await;
        let options = JoinSite::default();
        let (steps, _) = smol::channel::bounded(1);
        let credential = Credential::Member(&members, own_index);
        let joined = self.join_by(credential, &options, &steps).await;
        if joined.as_ref().is_err_and(has_same_key) {
            self.exclude(Exclusion::Copy).await;
        } else if joined.is_err() {
            // Reconnect, so that the gateways still appear in each other's status.
            self.link(&members).await?;
        }
        joined
    }

    async fn join_by(
        &self,
        credential: Credential<'_>,
        options: &JoinSite,
        steps: &StepSender,
    ) -> Result<(), Failure> {
        let joined = self.try_join(credential, options, steps).await;
        if joined.is_err() {
            let data = self.data.clone();
            background::unblock(move || Plan::give_up(&data)).await;
        }
        joined
    }

    async fn try_join(
        &self,
        credential: Credential<'_>,
        options: &JoinSite,
        steps: &StepSender,
    ) -> Result<(), Failure> {
        if let Credential::Token(token) = credential {
            self.save_file_users(token).await?;
        }
        let (dir, config) = (swap::joining(&self.data), self.store_config());
        let made = background::unblock(move || {
            swap::remove(&dir).map_err(Failure::io)?;
            new_store(&dir, &config).map_err(Failure::io)
        });
        let store_id = made.await?;
        let welcome = self
            .request_join_with_own_key(credential, options, store_id)
            .await?;
        self.may_move(&welcome, options)?;
        let welcomed = JoinStep::Welcome {
            site: welcome.site_name.clone(),
            name: welcome.name.clone(),
        };
        report_step(steps, welcomed).await;
        self.check_referee(&welcome, steps).await;
        let plan = Plan {
            store_id,
            welcome,
            forget: options.forget,
            own_index: credential.own_index(),
        };
        let (data, written) = (self.data.clone(), plan.clone());
        let written = background::unblock(move || written.write(&data)).await;
        written.map_err(Failure::io)?;
        self.copy(&plan, steps).await
    }

    /// Checks whether this gateway may join. Returns the token, and a guard that blocks other
    /// membership changes at this gateway.
    pub(super) async fn may_join(
        &self,
        options: &JoinSite,
    ) -> Result<(Token, SemaphoreGuard<'_>), Failure> {
        let token = options.token.parse();
        let token = token.map_err(Failure::usage)?;
        options.name.as_deref().map(check_name).transpose()?;
        let change_guard = self.changes.try_acquire().ok_or_else(|| {
            Failure::refused("this gateway is about to join a site already")
                .fix("see how far it is: edge-broker site status")
        })?;
        self.check_is_free(&token).await?;
        if swap::before(&self.data).exists() {
            let text = "messages of before this gateway joined the last time still wait";
            return Err(Failure::refused(text)
                .fix("see how many, and try again once there are none: edge-broker site status"));
        }
        Ok((token, change_guard))
    }

    /// Refuses the gateway that made the token, and a member that takes part in its site.
    async fn check_is_free(&self, token: &Token) -> Result<(), Failure> {
        if lock(&self.invitations).has(&token.secret) {
            return Err(Failure::refused("this gateway made the token")
                .fix("run the same command on the gateway that is to join"));
        }
        // Refuse only a member that is in contact with a working site. One that hears no leader may
        // have been removed unnoticed, and one that leads alone may be a copy.
        let mut heard = self.site.status().await.members;
        heard.retain(|one| one.silent_ms.is_some_and(|ms| ms < SILENT_MS_MAX));
        let has_leader = heard.len() > 1 && heard.iter().any(|one| one.leads);
        let members = self.site.members();
        match members.list.get(&self.store_id) {
            Some(own) if self.is_member() && has_leader && self.exclusion().is_none() => {
                let text = format!("this gateway is a member of {} already", members.site_name);
                let name = &own.name;
                let fix =
                    format!("to move it, run on another member: edge-broker site remove {name}");
                Err(Failure::refused(text).fix(fix))
            }
            _ => Ok(()),
        }
    }

    /// Whether this gateway shares its log with others, as far as it knows.
    fn is_member(&self) -> bool {
        let members = self.site.members();
        members.list.len() > 1 && members.list.contains_key(&self.store_id)
    }

    /// Refuses to move a member to another site without `--forget`, because it may hold the last
    /// copy of its current site's log.
    fn may_move(&self, welcome: &Welcome, options: &JoinSite) -> Result<(), Failure> {
        let members = self.site.members();
        if !self.is_member() || members.site_id == welcome.site_id || options.forget {
            return Ok(());
        }
        let text = format!(
            "this gateway has the log of another site: {}",
            members.site_name
        );
        let fix = "if the other gateways there still have it, join with a new token and --forget";
        Err(Failure::refused(text).fix(fix))
    }

    /// Sends the join request. If an invited gateway has another member's key, because its data
    /// folder is a copy, it generates a key of its own and joins as an additional member.
    async fn request_join_with_own_key(
        &self,
        credential: Credential<'_>,
        options: &JoinSite,
        store_id: u64,
    ) -> Result<Welcome, Failure> {
        let key = self.identity().await?.key();
        let is_copy = self.exclusion() == Some(Exclusion::Copy);
        if !is_copy || self.member_with(key).is_none() {
            let answer = self.request_join(credential, options, store_id).await;
            if credential.secret().is_none() || !answer.as_ref().is_err_and(has_same_key) {
                return answer;
            }
        }
        let noted = backfill::CopyNote::write(&self.data, &self.site).await;
        noted.map_err(Failure::io)?;
        let folder = swap::site(&self.data);
        let made = background::unblock(move || Identity::make(&folder)).await;
        made.map_err(Failure::io)?;
        log::info!("this gateway had the key of another one, and has made its own");
        self.request_join(credential, options, store_id).await
    }

    /// Sends the join request to the site.
    async fn request_join(
        &self,
        credential: Credential<'_>,
        options: &JoinSite,
        store_id: u64,
    ) -> Result<Welcome, Failure> {
        let request = JoinRequest {
            store_id,
            name: options.name.clone(),
            host: name_of_host(),
            replaces: options.replaces.clone(),
            addresses: addresses::own(&self.config, self.listen().await?),
        };
        self.ask_site(credential, &encode(&request)).await
    }

    /// Sends a request to the gateway that made a token.
    pub(super) async fn ask_inviter<A: DeserializeOwned>(
        &self,
        token: &Token,
        request: &[u8],
    ) -> Result<A, Failure> {
        self.ask_site(Credential::Token(token), request).await
    }

    /// Tries a request at each known address of the site, until a gateway answers.
    async fn ask_site<A: DeserializeOwned>(
        &self,
        credential: Credential<'_>,
        request: &[u8],
    ) -> Result<A, Failure> {
        let identity = self.identity().await?;
        let mut reasons = Vec::new();
        for (address, member) in credential.endpoints(identity.key()) {
            match request_at(&address, member, credential.secret(), &identity, request).await {
                Ok(answer) => {
                    let refused = |why| {
                        let text = format!("the gateway at {address} says no: {why}");
                        Failure::refused(text)
                    };
                    return answer.map_err(refused);
                }
                Err(error) => reasons.push((address, error)),
            }
        }
        Err(unreachable_error(&reasons))
    }

    /// The store settings for the copy of the site's log. They are read afresh, because a reload
    /// may have changed the size limit.
    fn store_config(&self) -> edge_site::StoreConfig {
        self.site.current_config().store.clone()
    }

    /// Warns if central is the referee but cannot act as one. A pair of gateways needs a referee,
    /// and the operator should find out now rather than when one of them fails.
    async fn check_referee(&self, welcome: &Welcome, steps: &StepSender) {
        if !super::referee::is_central(&self.config, &self.central.get()) {
            return;
        }
        let referee = CentralReferee::new(&self.central.get(), welcome.site_id);
        if let Err(error) = referee.probe().await {
            let text = format!("central cannot say which of two gateways goes on alone: {error}");
            log::warn!("{text}; {}", error.hint());
            let fix = error.hint();
            report_step(steps, JoinStep::Note { text, fix }).await;
        }
    }

    /// Copies the log on a separate thread, because writing blocks.
    async fn copy_by(
        &self,
        fetcher: LogFetcher,
        plan: &Plan,
        steps: &StepSender,
    ) -> Result<(), Failure> {
        let (dir, config) = (swap::joining(&self.data), self.store_config());
        let progress = self.progress(&plan.welcome.site_name, steps);
        let (old, own_index) = (self.site.clone(), plan.own_index);
        let copied = background::unblock(move || {
            let ask = async |request: CopyRequest| {
                let answer = fetcher.ask(request.clone()).await?;
                Some(old.add_own_frames(&request, answer, own_index).await)
            };
            smol::block_on(copy_into(&dir, &config, ask, progress))
        });
        copied.await.map(drop).map_err(Failure::io)
    }

    /// Returns a callback that publishes the progress of a copy, as bytes received and total bytes.
    pub(super) fn progress(&self, site: &str, steps: &StepSender) -> impl Fn(u64, u64) + use<> {
        let (joining, steps, site) = (self.joining.clone(), steps.clone(), site.to_owned());
        let progress = move |bytes, bytes_total| {
            *lock(&joining) = Some(Joining {
                site: site.clone(),
                bytes,
                bytes_total,
            });
            // Drop this update if the command has not read the previous one yet.
            let _ = steps.try_send(JoinStep::Copied { bytes, bytes_total });
        };
        progress(0, 0);
        progress
    }

    /// Copies the site's log to a folder beside this gateway's own log, and requests a restart.
    async fn copy(&self, plan: &Plan, steps: &StepSender) -> Result<(), Failure> {
        self.close_links().await;
        let (transfers, welcome) = (Arc::<LogTransfers>::default(), &plan.welcome);
        let receiver = transfers.clone();
        let on_event = move |event: Event| receiver.handle_peer_message(&event);
        let ignore_request = |_, _, _| async { Bytes::new() };
        let links = self
            .bind_links((welcome.site_id, plan.store_id), on_event, ignore_request)
            .await?;
        let members = welcome.members.iter();
        links.set_peers(members.map(|(id, member)| peer_of((id, member))).collect());
        let (listening, linked) = (transfers.clone(), links.clone());
        let _listening = background::spawn(async move { listening.run(None, &linked).await });
        let fetcher = LogFetcher::new(links.clone(), transfers, self.config.copy_mbit_max);
        let copied = self.copy_by(fetcher, plan, steps).await;
        links.close().await;
        *lock(&self.joining) = None;
        copied?;
        self.schedule_swap(plan, steps).await
    }

    /// Arranges for the next start to use the site's log, and requests the restart.
    async fn schedule_swap(&self, plan: &Plan, steps: &StepSender) -> Result<(), Failure> {
        let own = backfill::waiting(&self.site);
        let (data, forget) = (self.data.clone(), plan.forget);
        let removed = removals::read(&self.site, edge_site::OnDamage::Skip).await?;
        let begun = background::unblock(move || {
            removals::save(&data, &removed)?;
            if forget {
                backfill::forget(&data)?;
            }
            swap::begin(&data)
        });
        begun.await.map_err(Failure::io)?;
        if forget {
            log::warn!(
                "{own} messages that only this gateway has are dropped, as the command asked"
            );
        }
        report_step(steps, JoinStep::Restarting { own, forget }).await;
        // If the channel is full, a restart has been asked for already.
        let _ = self.restart.0.try_send(());
        Ok(())
    }
}

/// The credential with which a gateway asks to join.
#[derive(Clone, Copy)]
enum Credential<'a> {
    /// Somebody invited the gateway.
    Token(&'a Token),
    /// The gateway is already a member, and is recognised by its key. The number is the index up to
    /// which its frames match the site's.
    Member(&'a Members, u64),
}

impl Credential<'_> {
    /// Returns the addresses to try, each with the key expected there, if that is known.
    fn endpoints(self, own: Key) -> Vec<(String, Option<Key>)> {
        match self {
            Credential::Token(token) => token
                .addresses
                .iter()
                .map(|at| (at.clone(), None))
                .collect(),
            Credential::Member(members, _) => {
                let others = members.list.values().filter(|one| one.key != own.0);
                let endpoints = others.flat_map(|one| {
                    let addresses = one.addresses.iter();
                    addresses.map(|at| (at.clone(), Some(Key(one.key))))
                });
                endpoints.collect()
            }
        }
    }

    fn secret(&self) -> Option<&Secret> {
        match self {
            Credential::Token(token) => Some(&token.secret),
            Credential::Member(..) => None,
        }
    }

    fn own_index(self) -> u64 {
        match self {
            Credential::Token(_) => 0,
            Credential::Member(_, own_index) => own_index,
        }
    }
}

/// Sends a request to one address. The outer error means that no gateway answered, and the inner
/// one is a refusal.
async fn request_at<A: DeserializeOwned>(
    address: &str,
    member: Option<Key>,
    secret: Option<&Secret>,
    identity: &Identity,
    request: &[u8],
) -> Result<Result<A, String>, RequestError> {
    let (own, message) = (identity.key(), request.to_vec());
    let proof = secret.map(|secret| secret.prove(Side::Joiner, own, None, &message));
    let proof = proof.unwrap_or_default();
    let request = Bytes::from(encode(&Proven { proof, message }));
    match ask(address, member, identity, JOIN, request, RESPONSE_TIMEOUT).await {
        Ok((member, answer)) => Ok(read(secret, own, member, &answer)),
        Err(RequestError::Refused(why)) if !why.ends_with(SAME_KEY) => Ok(Err(why)),
        Err(error) => Err(error),
    }
}

/// Decodes a member's response, and verifies its proof of the token's secret. Without a token, the
/// member's key has already authenticated it.
fn read<A: DeserializeOwned>(
    secret: Option<&Secret>,
    own: Key,
    member: Key,
    answer: &[u8],
) -> Result<A, String> {
    let stranger = "it does not know the token, so it is another machine";
    let Proven { proof, message } = decode(answer).ok_or(stranger)?;
    let reply: Result<A, String> = decode(&message).ok_or(stranger)?;
    let parties = (Side::Member, own, Some(member));
    let is_proven = secret.is_none_or(|secret| secret.is_proven(parties, &message, &proof));
    match reply {
        // This refusal needs a proof, because it is the only one that makes the gateway change
        // anything.
        Err(why) if why.ends_with(SAME_KEY) && !is_proven => Err(stranger.into()),
        Err(why) => Err(why),
        Ok(_) if !is_proven => Err(stranger.into()),
        Ok(answer) => Ok(answer),
    }
}

fn has_same_key(failure: &Failure) -> bool {
    failure.message.ends_with(SAME_KEY)
}

/// Builds the error for a join at which no address answered, listing the error of each.
fn unreachable_error(reasons: &[(String, RequestError)]) -> Failure {
    let details = reasons.iter().map(|(at, error)| format!("{at}: {error}"));
    let details = details.collect::<Vec<_>>().join(", ");
    let text = match reasons {
        [] => "no address is known".to_owned(),
        _ => format!("nobody answers at the known addresses: {details}"),
    };
    let failure = Failure::refused(text);
    // Base the hints on the first address, which is the likeliest. Other kinds of error already
    // include their remedy.
    let Some((address, RequestError::Silent(_) | RequestError::OtherKey(_))) = reasons.first()
    else {
        return failure;
    };
    let (host, port) = base::parse_address(address).unwrap_or_default();
    failure
        .fix("check that the gateway runs there; see its site.listen and site.addresses")
        .fix(format!("let UDP port {port} through, both ways"))
        .fix(format!(
            "if ping -M do -s 1200 {host} fails and a plain ping works, raise the MTU of the \
             network between the gateways to 1280"
        ))
}

async fn report_step(steps: &StepSender, step: JoinStep) {
    // The join continues even if the command was interrupted.
    let _ = within(REPORT_TIMEOUT, steps.send(step)).await;
}
