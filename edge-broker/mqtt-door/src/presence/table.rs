//! Decides which presence messages to publish, by comparing this gateway's connections with the
//! retained messages. Does no I/O.
//!
//! | the client is | the last message is | this gateway publishes |
//! |---|---|---|
//! | newly connected | anything | online |
//! | connected | not its own online | online again |
//! | gone for the delay | its own online | offline |
//! | unknown | an online that it is responsible for | offline, with `gateway_lost` |
//! | unknown | an offline that it is responsible for | nothing, until it clears that |
//!
//! A gateway is responsible for the messages that it published, and the leader also for those of
//! failed gateways. Since only states are compared, a message that is refused, lost or overtaken is
//! corrected later.
//!
//! No separate will is stored for presence, because a second record per client would double the
//! writes. The "online" message itself shows that an "offline" is still due.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use edge_site::heap::{block_bytes, slot_bytes};

use super::Door;
use super::message::{Mark, OfflineReason, Update};
use super::policy::Policy;

/// A refused message is tried again after this time, and a correction is not repeated sooner.
const RETRY_MS: u64 = 5000;
/// The minimum delay of an "offline" after a takeover, which gives the new connection time to
/// start.
const TAKEOVER_MS: u64 = 5000;
/// The minimum interval between full scans of the table.
const SCAN_PAUSE_MS: u64 = 500;
/// The maximum number of messages from one poll, which are committed together.
const WRITES_MAX: usize = 512;

/// The clocks at one moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Now {
    /// The time since the start of this gateway.
    pub(crate) mono_ms: u64,
    /// The running time of the site.
    pub(crate) ran_ms: u64,
    pub(crate) wall_ms: i64,
}

/// The site as this gateway sees it. Gateways are named by their store ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SiteView {
    pub(crate) own: u64,
    pub(crate) leads: bool,
    /// Whether there is a leader and the log has everything that this gateway submitted before it
    /// restarted.
    pub(crate) is_current: bool,
    /// Whether the clients that were connected before the restart have had time to reconnect.
    pub(crate) is_grace_over: bool,
    pub(crate) members: Vec<u64>,
    /// The members that this gateway, as leader, has declared failed.
    pub(crate) lost: Vec<u64>,
}

impl SiteView {
    fn is_responsible_for(&self, gateway: u64) -> bool {
        let is_gone = self.lost.contains(&gateway) || !self.members.contains(&gateway);
        self.is_current && (gateway == self.own || self.leads && is_gone)
    }
}

/// A retained message to be published.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) topic: Bytes,
    pub(crate) client: Bytes,
    /// The message to publish, or `None` to clear the topic.
    pub(crate) update: Option<Update>,
    /// If set, the write is rejected when the client has connected to another gateway. The value is
    /// the fence's `unless_away` flag.
    pub(crate) fence: Option<bool>,
}

/// The result of a [`Write`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The write is in the log or in the spool.
    Stored,
    /// The client has connected to another gateway since.
    Fenced,
    Refused,
}

/// The clients that have a presence message, or are about to.
#[derive(Default)]
pub(crate) struct Table {
    policy: Option<Policy>,
    view: SiteView,
    /// By MQTT topic.
    entries: HashMap<Bytes, Box<Entry>>,
    /// The topics of the entries that the next poll has to check.
    changed: HashSet<Bytes>,
    /// The entries with an [`Entry::assumed`].
    assumed: Vec<Bytes>,
    /// The topics of clients that disconnected before any message was published for them, oldest
    /// first. Most have been published since.
    backlog: VecDeque<Bytes>,
    scan_due_ms: u64,
    scanned_ms: Option<u64>,
    is_stopping: bool,
    text_bytes: usize,
    /// The number of clients evicted early since the last call of `take_evicted`.
    evicted: u64,
}

#[derive(Default)]
struct Entry {
    client: Bytes,
    /// Whether the current settings assign this topic to the client.
    is_wanted: bool,
    local: Option<Local>,
    /// The retained message, as the log has it.
    logged: Option<Mark>,
    /// This gateway's last write, which is assumed to be in effect until the log shows its result.
    assumed: Option<Option<Mark>>,
    retry_ms: u64,
    corrected_ms: Option<u64>,
    was_fenced: bool,
    /// Whether the entry is to be evicted as one of the oldest beyond `mqtt.presence_offline_max`.
    is_surplus: bool,
}

/// A client that is connected here, or was a moment ago.
struct Local {
    user: Option<Arc<str>>,
    /// The number of open connections. A new one may start before the old one has ended, and a
    /// device may have the same id as an MQTT client.
    connections: u32,
    /// The door of the client's newest connection.
    door: Door,
    connected_wall_ms: i64,
    is_announced: bool,
    left: Option<Left>,
}

/// Why and when a client disconnected, and when its "offline" is due.
#[derive(Clone, Copy)]
struct Left {
    reason: OfflineReason,
    wall_ms: i64,
    due_ms: u64,
}

/// The next action for an entry.
enum Step {
    Online,
    Offline(Left),
    Lost,
    Clear,
    WaitUntil(u64),
    Forget,
}

const IDLE: Step = Step::WaitUntil(u64::MAX);

impl Table {
    pub(super) fn policy(&self) -> Option<&Policy> {
        self.policy.as_ref()
    }

    pub(super) fn set_policy(&mut self, policy: Option<Policy>) {
        self.policy = policy;
        for (topic, entry) in &mut self.entries {
            entry.is_wanted = is_wanted(self.policy.as_ref(), topic, &entry.client);
        }
        self.scan_due_ms = 0;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether a poll with the same view could return anything.
    pub(crate) fn is_due(&self, now_ms: u64, view: &SiteView) -> bool {
        !self.is_empty()
            && (!self.changed.is_empty() || now_ms >= self.scan_due_ms || *view != self.view)
    }

    /// Whether all changed entries have been polled.
    pub(crate) fn is_drained(&self) -> bool {
        self.changed.is_empty()
    }

    /// The memory of the table, assuming a short user name for each client.
    pub(crate) fn held_bytes(&self) -> usize {
        let entry = slot_bytes::<(Bytes, Box<Entry>)>() + block_bytes(size_of::<Entry>());
        self.entries.len() * (entry + 2 * block_bytes(32)) + self.text_bytes
    }

    /// The number of clients that `mqtt.presence_offline_max` has pushed out since the last call.
    pub(crate) fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }

    pub(super) fn handle_connect(
        &mut self,
        topic: &Bytes,
        door: Door,
        client: &[u8],
        user: Option<&str>,
        wall_ms: i64,
    ) {
        let entry = self.entry(topic, client);
        let before = entry.local.take();
        let connections = before.as_ref().map_or(0, |it| it.connections) + 1;
        entry.local = Some(Local {
            user: user.map(Arc::from),
            connections,
            door,
            connected_wall_ms: wall_ms,
            is_announced: before.is_some_and(|it| it.is_announced && it.user.as_deref() == user),
            left: None,
        });
        (entry.retry_ms, entry.corrected_ms) = (0, None);
        (entry.was_fenced, entry.is_surplus) = (false, false);
    }

    pub(super) fn handle_leave(
        &mut self,
        topic: &Bytes,
        reason: OfflineReason,
        now_ms: u64,
        wall_ms: i64,
    ) {
        let Some(entry) = self.entries.get_mut(topic) else {
            return;
        };
        let Some(local) = &mut entry.local else {
            return;
        };
        local.connections -= 1;
        if local.connections > 0 {
            return;
        }
        let delay_ms = self.policy.as_ref().map_or(0, |it| it.delay_ms);
        let delay_ms = match reason {
            OfflineReason::TakenOver => delay_ms.max(TAKEOVER_MS),
            _ => delay_ms,
        };
        local.left = Some(Left {
            reason,
            wall_ms,
            due_ms: now_ms + delay_ms,
        });
        self.changed.insert(topic.clone());
        if entry.last().is_none() {
            self.backlog.push_back(topic.clone());
            self.limit_backlog();
        }
    }

    /// Limits the backlog, so that clients with random ids cannot fill the memory while the log
    /// accepts no writes.
    fn limit_backlog(&mut self) {
        let count_max = self.policy.as_ref().map_or(0, |it| it.offline_max);
        let is_unpublished = |entry: &Entry| {
            let has_left = |local: &Local| local.left.is_some() && !local.is_announced;
            entry.last().is_none() && entry.local.as_ref().is_some_and(has_left)
        };
        while self.backlog.len() > count_max
            && let Some(oldest) = self.backlog.pop_front()
        {
            if let Some(entry) = self.entries.get(&oldest)
                && is_unpublished(entry)
            {
                self.evicted += u64::from(self.policy.is_some());
                self.remove(&oldest);
            }
        }
    }

    /// Handles a topic's new retained message in the log. `mark` is `None` if it is not a presence
    /// message.
    pub(crate) fn handle_logged(&mut self, topic: &Bytes, client: &[u8], mark: Option<Mark>) {
        if mark.is_none() && !self.entries.contains_key(topic) {
            return;
        }
        let count_max = self.policy.as_ref().map_or(0, |it| it.offline_max);
        if self.entries.len() >= count_max && mark.as_ref().is_some_and(|it| !it.is_online) {
            self.scan_due_ms = 0;
        }
        let own = self.view.own;
        let entry = self.entry(topic, client);
        if mark.as_ref().is_some_and(|it| it.gateway != own) {
            // The client has been elsewhere since it left here.
            let is_outdated = |it: &mut Local| it.left.is_some() && !it.is_announced;
            entry.local.take_if(is_outdated);
        }
        entry.logged = mark;
        entry.is_surplus = false;
    }

    pub(crate) fn handle_outcome(&mut self, write: Write, outcome: Outcome, now_ms: u64) {
        let Some(entry) = self.entries.get_mut(&write.topic) else {
            return;
        };
        let mark = write.update.map(|update| update.mark);
        entry.was_fenced = outcome == Outcome::Fenced;
        if outcome == Outcome::Stored {
            if entry.assumed.replace(mark).is_none() {
                self.assumed.push(write.topic.clone());
            }
        } else {
            entry.retry_ms = now_ms + RETRY_MS;
            let is_owed = outcome == Outcome::Refused && mark.is_some_and(|it| it.is_online);
            if let Some(local) = entry.local.as_mut().filter(|_| is_owed) {
                local.is_announced = false;
            }
        }
        self.changed.insert(write.topic);
    }

    /// Records that the log has decided all writes so far, and that the results were passed to
    /// [`Table::handle_logged`].
    pub(crate) fn handle_settled(&mut self) {
        for topic in std::mem::take(&mut self.assumed) {
            if let Some(entry) = self.entries.get_mut(&topic) {
                entry.assumed = None;
                self.changed.insert(topic);
            }
        }
    }

    /// Records that the gateway is stopping, so "offline" messages are no longer delayed.
    pub(crate) fn handle_stop(&mut self) {
        self.is_stopping = true;
        (self.scan_due_ms, self.scanned_ms) = (0, None);
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Returns the next messages to publish. Their outcomes must be reported before the next poll.
    pub(crate) fn poll(&mut self, now: Now, view: SiteView) -> Vec<Write> {
        if view != self.view {
            (self.view, self.scan_due_ms) = (view, 0);
        }
        let has_paused = |at_ms: u64| now.mono_ms >= at_ms + SCAN_PAUSE_MS;
        if now.mono_ms >= self.scan_due_ms && self.scanned_ms.is_none_or(has_paused) {
            self.scan(now);
        }
        let mut writes = Vec::new();
        while writes.is_empty() && !self.changed.is_empty() {
            let batch = self.changed.extract_if(|_| true).take(WRITES_MAX);
            let topics: Vec<Bytes> = batch.collect();
            writes.extend(topics.into_iter().filter_map(|it| self.advance(it, now)));
        }
        writes
    }

    /// Marks the entries that are due as changed, and schedules the next scan.
    fn scan(&mut self, now: Now) {
        self.mark_surplus();
        (self.scan_due_ms, self.scanned_ms) = (u64::MAX, Some(now.mono_ms));
        for (topic, entry) in &self.entries {
            match self.step(entry, now) {
                Step::WaitUntil(at_ms) => self.scan_due_ms = self.scan_due_ms.min(at_ms),
                _ => drop(self.changed.insert(topic.clone())),
            }
        }
    }

    fn mark_surplus(&mut self) {
        let count_max = self.policy.as_ref().map_or(usize::MAX, |it| it.offline_max);
        if self.entries.len() <= count_max {
            return;
        }
        // Drop finished clients first, so that a just stored "offline" is counted too.
        for entry in self.entries.values_mut() {
            entry.drop_finished(self.view.own);
        }
        let offline_since = |entry: &Entry| {
            let last = entry.last().filter(|_| entry.local.is_none())?;
            (!last.is_online && self.view.is_responsible_for(last.gateway)).then_some(last.ran_ms)
        };
        let all = self.entries.values().filter_map(|it| offline_since(it));
        let mut times: Vec<u64> = all.collect();
        let Some(last) = times.len().checked_sub(count_max + 1) else {
            return;
        };
        times.sort_unstable();
        let newest_ms = times[last];
        // The messages of one poll share a timestamp, so only some of the tied entries may be
        // surplus.
        let mut ties_left = last + 1 - times.partition_point(|ms| *ms < newest_ms);
        for entry in self.entries.values_mut() {
            let since_ms = offline_since(entry).unwrap_or(u64::MAX);
            let is_tied = since_ms == newest_ms && ties_left > 0;
            ties_left -= usize::from(is_tied);
            let is_surplus = since_ms < newest_ms || is_tied;
            self.evicted += u64::from(is_surplus && !entry.is_surplus);
            entry.is_surplus |= is_surplus;
        }
    }

    fn step(&self, entry: &Entry, now: Now) -> Step {
        match self.due_step(entry, now) {
            step @ (Step::WaitUntil(_) | Step::Forget) => step,
            _ if now.mono_ms < entry.retry_ms => Step::WaitUntil(entry.retry_ms),
            step => step,
        }
    }

    /// Chooses the next step for an entry, following the table at the top of this file.
    fn due_step(&self, entry: &Entry, now: Now) -> Step {
        let at = |due_ms: u64, step| match now.mono_ms >= due_ms {
            true => step,
            false => Step::WaitUntil(due_ms),
        };
        let online_at = entry.last().filter(|it| it.is_online).map(|it| it.gateway);
        let is_online_here = online_at == Some(self.view.own);
        if let Some(local) = entry.local.as_ref().filter(|_| entry.is_wanted) {
            match local.left {
                _ if !local.is_announced => return Step::Online,
                Some(left) if is_online_here && self.is_stopping => return Step::Offline(left),
                Some(left) if is_online_here => return at(left.due_ms, Step::Offline(left)),
                Some(_) => {}
                None if is_online_here => return IDLE,
                // Without a fence, two gateways would correct each other for ever.
                None if online_at.is_some() && !local.is_fenced() => return IDLE,
                None => {
                    let due_ms = entry.corrected_ms.map_or(0, |ms| ms + RETRY_MS);
                    return at(due_ms, Step::Online);
                }
            }
        }
        let Some(last) = entry.last() else {
            let is_connected = entry.local.as_ref().is_some_and(|it| it.left.is_none());
            let is_needed = is_connected || entry.assumed.is_some();
            return if is_needed { IDLE } else { Step::Forget };
        };
        if !self.view.is_responsible_for(last.gateway) || self.is_stopping {
            return IDLE;
        }
        match self.policy.as_ref().filter(|_| entry.is_wanted) {
            None => Step::Clear,
            Some(_) if last.is_online => {
                let is_lost = self.view.is_grace_over || self.view.lost.contains(&last.gateway);
                if is_lost { Step::Lost } else { IDLE }
            }
            Some(_) if entry.is_surplus => Step::Clear,
            Some(policy) => {
                let age_ms = now.ran_ms.saturating_sub(last.ran_ms);
                let left_ms = policy.keep_ms.saturating_sub(age_ms);
                at(now.mono_ms + left_ms, Step::Clear)
            }
        }
    }

    /// Takes the next step of one entry.
    fn advance(&mut self, topic: Bytes, now: Now) -> Option<Write> {
        let step = self.step(self.entries.get(&topic)?, now);
        let own = self.view.own;
        let entry = self.entries.get_mut(&topic)?;
        if let Some(mark) = entry.logged.as_mut().filter(|_| self.view.is_current) {
            // A gateway that joins brings marks with the running time of its former log.
            mark.ran_ms = mark.ran_ms.min(now.ran_ms);
        }
        let update = |user: &Option<Arc<str>>, gateway, time_ms, reason: Option<_>| Update {
            mark: Mark {
                is_online: reason.is_none(),
                gateway: own,
                ran_ms: now.ran_ms,
                user: user.clone(),
            },
            gateway,
            time_ms,
            reason,
        };
        let (update, fence) = match step {
            Step::Online => {
                let local = entry.local.as_mut()?;
                let mut time_ms = local.connected_wall_ms;
                if std::mem::replace(&mut local.is_announced, true) {
                    time_ms = now.wall_ms;
                    entry.corrected_ms = Some(now.mono_ms);
                }
                let fence = local.is_fenced().then_some(false);
                (Some(update(&local.user, own, time_ms, None)), fence)
            }
            Step::Offline(left) => {
                let local = entry.local.as_ref()?;
                // The gateway that took the session may never have served its client.
                let fence = local.is_fenced().then_some(entry.was_fenced);
                let offline = update(&local.user, own, left.wall_ms, Some(left.reason));
                (Some(offline), fence)
            }
            Step::Lost => {
                let (last, reason) = (entry.last()?, Some(OfflineReason::GatewayLost));
                let offline = update(&last.user, last.gateway, now.wall_ms, reason);
                (Some(offline), Some(true))
            }
            // A topic that the client no longer uses can be cleared without a fence.
            Step::Clear => (None, entry.is_wanted.then_some(true)),
            Step::WaitUntil(at_ms) => {
                self.scan_due_ms = self.scan_due_ms.min(at_ms);
                entry.drop_finished(own);
                return None;
            }
            Step::Forget => {
                self.remove(&topic);
                return None;
            }
        };
        let client = entry.client.clone();
        Some(Write {
            topic,
            client,
            update,
            fence,
        })
    }

    /// Returns the entry of a topic, creating it if necessary, and marks it for the next poll.
    fn entry(&mut self, topic: &Bytes, client: &[u8]) -> &mut Entry {
        self.changed.insert(topic.clone());
        self.entries.entry(topic.clone()).or_insert_with(|| {
            self.text_bytes += text_bytes(topic, client);
            Box::new(Entry {
                client: Bytes::copy_from_slice(client),
                is_wanted: is_wanted(self.policy.as_ref(), topic, client),
                ..Entry::default()
            })
        })
    }

    fn remove(&mut self, topic: &Bytes) {
        if let Some(entry) = self.entries.remove(topic) {
            self.text_bytes -= text_bytes(topic, &entry.client);
        }
        self.changed.remove(topic);
    }
}

impl Entry {
    /// The retained message, as far as this gateway can tell.
    fn last(&self) -> Option<&Mark> {
        self.assumed.as_ref().unwrap_or(&self.logged).as_ref()
    }

    /// Forgets a disconnected client once this gateway has nothing more to publish for it.
    fn drop_finished(&mut self, own: u64) {
        let is_online_here = |it: &Mark| it.is_online && it.gateway == own;
        if self.assumed.is_none() && !self.logged.as_ref().is_some_and(is_online_here) {
            self.local
                .take_if(|it| it.left.is_some() && it.is_announced);
        }
    }
}

impl Local {
    /// Whether the log knows at which gateway the client has connected last.
    fn is_fenced(&self) -> bool {
        self.door == Door::Mqtt
    }
}

fn is_wanted(policy: Option<&Policy>, topic: &Bytes, client: &[u8]) -> bool {
    policy.and_then(|it| it.topic_of(client)).as_ref() == Some(topic)
}

fn text_bytes(topic: &[u8], client: &[u8]) -> usize {
    block_bytes(topic.len()) + block_bytes(client.len())
}

#[cfg(test)]
mod tests;
