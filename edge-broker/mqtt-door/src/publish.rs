//! Publishes messages that have no connection: wills, presence, rule output and operator commands.
//!
//! ```text
//! target ─▶ index of retained messages ─▶ the site's queue ─▶ ticket
//! ```

mod batch;
pub(crate) mod birth;
pub(crate) mod correction;
pub(crate) mod large;
pub(crate) mod numbered;
pub(crate) mod presence;
mod rule;
pub(crate) mod unstored;
pub(crate) mod without_disk;

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use base::{wall_ms, within};
use bytes::Bytes;
use door::rights::{Action, Resource};
use edge_site::core::FRAME_BYTES_MAX;
use edge_site::{
    AckLevel, AppendRequest, Appended, Change, Items, LossCause, Refused, Ticket, Topic, TopicError,
};

use crate::codec::packet::{Publish, QoS, Will};
use crate::codec::topic::level_count;
use crate::digest::Digest;
use crate::hub::Hub;
use crate::message::{AsRecord, name};
use crate::order::{AppendNumber, OrderGuard, Storage};
use crate::protocol::{RIGHTS, TOPIC_LEVELS_MAX};
use crate::retained::{BIRTH_MARK, Retained, level_of};
use crate::router::cause_of;

/// The approximate extra size of a retained record compared with the message's own record.
const RETAINED_HEADERS_BYTES: usize = 64;

/// Publishes the will of a disconnected client if its user currently has the right to and no birth
/// has outdated it, and then deletes the stored will. This also applies after a restart and to the
/// wills of another gateway.
pub(crate) async fn send_will(hub: &Arc<Hub>, will: Will, client_id: &Bytes) {
    // The will of a connection whose claim is still open may be newer than all that the log knows.
    let unless_away = hub.sessions.claims.claim_of(client_id).is_some();
    send_fenced_will(hub, will, client_id, unless_away).await;
}

/// Like `send_will`, with the fence that [`Audience::OfWill`] describes.
pub(crate) async fn send_fenced_will(
    hub: &Arc<Hub>,
    will: Will,
    client_id: &Bytes,
    unless_away: bool,
) {
    let (accounts, id) = (&hub.accounts, String::from_utf8_lossy(client_id));
    let topic = &will.publish.topic;
    let owner = will.owner.as_ref();
    if !accounts.allows(owner, &id, Action::Write, Resource::Topic(topic)) {
        withhold(hub, &will.publish, client_id);
    } else if !hub.wills.judge.cancels(client_id, &will) {
        let judge = &hub.wills.judge;
        let (condition, mark) = (hub.wills.condition(client_id, &will), judge.mark(&will));
        let audience = Audience::OfWill {
            unless_away,
            condition: condition.as_deref(),
            mark: mark.as_deref(),
        };
        let owed = judge.note_will(client_id, &will).then(|| topic.clone());
        publish(hub, will.publish, client_id, audience).await;
        owed.inspect(|topic| judge.request_birth(topic));
    }
    hub.wills.keep(client_id, None).await;
}

fn withhold(hub: &Hub, will: &Publish, client_id: &Bytes) {
    if hub.monitor.should_log(client_id, "will") {
        let (name, topic) = (name(client_id), name(&will.topic));
        let by = match hub.presence.reserves(&will.topic) {
            true => "mqtt.presence_topic",
            false => RIGHTS,
        };
        log::warn!(
            "the will of client {name} is not sent, because its user may not publish to {topic}: \
             see {by}"
        );
    }
    hub.router
        .dropped_one(LossCause::NotPermitted, will, client_id);
}

/// Delivers a will or a birth, and waits until it is stored. The wait for capacity is limited.
async fn publish(hub: &Arc<Hub>, mut publish: Publish, client_id: &Bytes, audience: Audience<'_>) {
    let levels_max = hub.config.get().mqtt.topic_levels_max;
    let levels = level_count(&publish.topic);
    if levels > levels_max {
        hub.monitor.counters.refused.add(1);
        hub.monitor.count_limit(TOPIC_LEVELS_MAX, 1);
        if hub.monitor.should_log(client_id, "will") {
            let (name, limit) = (name(client_id), TOPIC_LEVELS_MAX);
            log::warn!(
                "the will of client {name} is refused, because its topic has {levels} levels and \
                 {limit} is {levels_max}"
            );
        }
        return;
    }
    hub.retained.limit(&mut publish, client_id);
    let is_qos_0 = publish.qos == QoS::AtMostOnce;
    // A retained will is delivered when it enters the retained index.
    let mut is_indexed = false;
    if is_qos_0 && !publish.retain {
        hub.sequencer.deliver(&publish, client_id);
    }
    if without_disk::applies(hub, &publish.topic, client_id) {
        if !is_qos_0 || publish.retain {
            without_disk::deliver(hub, &publish, client_id);
        }
        return without_disk::count(hub, &publish, client_id);
    }
    let timeout_s = hub.config.get().mqtt.hold_s_max.max(1);
    let submit = submit(hub, &publish, client_id, audience, &mut is_indexed);
    let submitted = within(Duration::from_secs(timeout_s), submit).await;
    if is_qos_0 && publish.retain && !is_indexed {
        let by_disk = matches!(&submitted, Some(Err(error)) if is_from_disk(error));
        without_disk::deliver_unappended(hub, &publish, client_id, by_disk);
    }
    let error = match submitted {
        Some(Ok(submitted)) => store_will(hub, &publish, client_id, submitted).await.err(),
        Some(Err(error)) if !is_qos_0 && goes_on(hub, &publish, client_id, &error) => {
            without_disk::deliver(hub, &publish, client_id);
            return without_disk::count(hub, &publish, client_id);
        }
        Some(Err(error)) => Some(error),
        None => {
            hub.monitor.count_limit("mqtt.hold_s_max", 1);
            let what = format!("the store had no room within mqtt.hold_s_max, {timeout_s} s");
            let cause = LossCause::QueueLimit;
            return count_lost(hub, &publish, client_id, audience, cause, &what);
        }
    };
    // The leader keeps out the will of a client that has connected to another gateway since.
    if error == Some(TopicError::Refused(Refused::Fenced)) {
        if is_qos_0 && publish.retain {
            let payload = Digest::of(&publish.payload);
            (hub.retained.index().corrections).handle_sent(&publish.topic, payload);
        }
    } else if let Some(error) = error {
        let cause = match &error {
            TopicError::Refused(refused) => cause_of(refused),
            _ => LossCause::QueueLimit,
        };
        count_lost(hub, &publish, client_id, audience, cause, &error);
    }
}

/// Waits until a will is stored, or has been delivered without the disk.
async fn store_will(
    hub: &Hub,
    will: &Publish,
    client_id: &Bytes,
    submitted: Submitted,
) -> Result<(), TopicError> {
    if will.qos == QoS::AtMostOnce || !hub.disk.may_go_on() {
        return submitted.stored().await.map(drop);
    }
    let stored_ms = submitted.stored_ms;
    let place = AppendNumber::outside(&hub.sequencer.order, Storage::Unwritten);
    let given_up = async {
        without_disk::until_it_applies(hub, &will.topic, client_id).await;
        Err(TopicError::Refused(Refused::ReadOnly))
    };
    match smol::future::or(submitted.stored(), given_up).await {
        Err(error) if goes_on(hub, will, client_id, &error) => {
            let retained = will.retain.then_some(place);
            without_disk::deliver_refused(hub, will, client_id, stored_ms, retained);
            Ok(())
        }
        outcome => outcome.map(drop),
    }
}

/// Whether the disk is the cause of an error.
pub(crate) fn is_from_disk(error: &TopicError) -> bool {
    matches!(error, TopicError::Refused(refused) if refused.is_from_disk())
}

/// Whether a will goes on without the disk after this error.
fn goes_on(hub: &Hub, will: &Publish, client_id: &Bytes, error: &TopicError) -> bool {
    is_from_disk(error) && (hub.disk).may_skip_topic(&hub.router.routes(), &will.topic, client_id)
}

fn count_lost(
    hub: &Hub,
    lost: &Publish,
    client_id: &Bytes,
    audience: Audience,
    cause: LossCause,
    what: &dyn Display,
) {
    if hub.monitor.should_log(client_id, "will") {
        let kind = match audience {
            Audience::OfBirth { .. } => "repeated birth",
            _ => "will",
        };
        let name = name(client_id);
        log::warn!("the {kind} of client {name} is not stored: {what}");
    }
    hub.router.lost_one(cause, lost, client_id);
}

/// The position of a message that was stored without a connection.
#[derive(Clone, Debug)]
pub struct Published {
    /// The topic its route leads to.
    pub topic: Arc<Topic>,
    /// The message's partition.
    pub partition: u32,
    /// The ack level reached, and the offset if it is known.
    pub appended: Appended,
}

/// Stores one message by the routes; waits until it is stored.
pub(crate) async fn store(
    hub: &Arc<Hub>,
    publish: &Publish,
    client_id: &Bytes,
) -> Result<Published, TopicError> {
    if let Some(refused) = hub.retained.refusal(publish) {
        return Err(TopicError::Refused(refused));
    }
    let submitted = submit(hub, publish, client_id, Audience::All, &mut false).await?;
    submitted.stored().await
}

/// The subscribers that get a message.
#[derive(Clone, Copy)]
pub(crate) enum Audience<'a> {
    All,
    /// All subscribers, unless the will's client has since connected to another gateway. With
    /// `unless_away`, the will is suppressed only while the client is still connected there.
    OfWill {
        unless_away: bool,
        /// Lets the leader leave the will out if its client has returned under another id.
        condition: Option<&'a str>,
        /// Lets the gateway of such a client repeat its birth.
        mark: Option<&'a str>,
    },
    /// The same subscribers, for a birth that is repeated.
    OfBirth {
        unless_away: bool,
    },
    /// All subscribers, for a message from an uplink. The remote broker discards the message once
    /// it is acknowledged, so it must reach at least the disk, whatever its route says.
    OfUplink,
    /// Only the clients with these NUL-separated ids. Such a message is not retained.
    Only(&'a [u8]),
}

impl<'a> Audience<'a> {
    /// The changes by which the leader decides whether it stores the message.
    fn fences(self, hub: &Hub, client_id: &Bytes) -> Vec<Change> {
        let (unless_away, condition) = match self {
            Audience::OfWill {
                unless_away,
                condition,
                ..
            } => (unless_away, condition),
            Audience::OfBirth { unless_away } => (unless_away, None),
            _ => return Vec::new(),
        };
        let fence = crate::session::fence(&hub.site, 0, client_id, unless_away);
        let condition = condition.map(|condition| Change::condition(0, condition));
        fence.into_iter().chain(condition).collect()
    }

    fn will_mark(self) -> Option<&'a str> {
        match self {
            Audience::OfWill { mark, .. } => mark,
            Audience::OfBirth { .. } => Some(BIRTH_MARK),
            _ => None,
        }
    }
}

/// Routes one message and submits it to the site, waiting for capacity. If the call is cancelled,
/// the message is not stored. Sets `is_indexed` once the retained index has the message.
pub(crate) async fn submit(
    hub: &Arc<Hub>,
    publish: &Publish,
    client_id: &Bytes,
    audience: Audience<'_>,
    is_indexed: &mut bool,
) -> Result<Submitted, TopicError> {
    let new_guard = || OrderGuard::new(&hub.sequencer.order, hub.monitor.now_ms());
    let mut guard = match publish.qos {
        QoS::AtMostOnce => new_guard(),
        _ => hub.sequencer.reserve_order(&publish.topic).await,
    };
    let target = large::ensure_target(hub, publish, client_id).await?;
    let now_ms = wall_ms();
    let mut record = AsRecord::new(publish, client_id, &target.key, &target.topic.config);
    if let Audience::Only(clients) = audience {
        record = record.only_for(clients);
    }
    let level = match audience {
        Audience::OfUplink if publish.qos == QoS::AtMostOnce => AckLevel::Disk,
        Audience::OfUplink => target.ack.max(AckLevel::Disk),
        // No client could resend this message, so it does not wait for other gateways or central.
        _ => level_of(target.ack.min(AckLevel::Disk), publish.retain),
    };
    let bytes = record.bytes();
    let mut request = AppendRequest::records(Vec::new(), level);
    request.changes = audience.fences(hub, client_id);
    let records = 1 + usize::from(publish.retain);
    request.items = Items::with_capacity(records, records * (bytes + RETAINED_HEADERS_BYTES));
    request.items.push(target.partition, now_ms, record.parts());
    let mut appends = Vec::new();
    if publish.retain && !matches!(audience, Audience::Only(_)) {
        let retained_topic = hub.retained.create_topic().await?;
        let mut record = hub.retained.record(&retained_topic, publish, client_id);
        record.will_mark = audience.will_mark().or(record.will_mark);
        let needs_own_append = bytes + record.bytes() > FRAME_BYTES_MAX;
        let mut apart = needs_own_append.then(new_guard);
        let number = apart.as_mut().unwrap_or(&mut guard).number();
        hub.sequencer.begin_retained(publish, client_id, number);
        *is_indexed = true;
        let partition = retained_topic.partition(0);
        if let Some(apart) = apart {
            let mut separate = AppendRequest::records(Vec::new(), level);
            separate.changes.clone_from(&request.changes);
            separate.items.push(partition, now_ms, record.parts());
            appends.push(append(hub, separate, apart).await?);
        } else {
            request.items.push(partition, now_ms, record.parts());
        }
    }
    appends.push(append(hub, request, guard).await?);
    Ok(Submitted {
        topic: target.topic,
        partition: target.partition.partition,
        level,
        stored_ms: now_ms,
        retained: hub.retained.clone(),
        appends,
    })
}

async fn append(
    hub: &Hub,
    request: AppendRequest,
    mut guard: OrderGuard,
) -> Result<(Ticket, OrderGuard), TopicError> {
    let ticket = hub.site.append(request).await?;
    guard.submitted(ticket.number());
    Ok((ticket, guard))
}

/// A submitted message whose outcome is pending.
pub(crate) struct Submitted {
    topic: Arc<Topic>,
    partition: u32,
    /// The ack level that the message must reach before it is acknowledged.
    pub(crate) level: AckLevel,
    /// The timestamp of the message's record.
    stored_ms: i64,
    retained: Arc<Retained>,
    /// The last append holds the message's record. A large retained record has its own append
    /// before it.
    appends: Vec<(Ticket, OrderGuard)>,
}

impl Submitted {
    /// Waits until the message is stored.
    pub(crate) async fn stored(self) -> Result<Published, TopicError> {
        let mut outcome = Err(Refused::Unknown);
        for (ticket, guard) in self.appends {
            outcome = ticket.await;
            if let Err(refused) = &outcome {
                if let Some(append) = guard.shared_number().filter(|_| refused.is_from_disk()) {
                    self.retained.keep_refused(append);
                }
                guard.refused();
                break;
            }
        }
        Ok(Published {
            topic: self.topic,
            partition: self.partition,
            appended: outcome?,
        })
    }
}
