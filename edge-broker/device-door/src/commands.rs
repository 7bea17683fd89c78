//! Delivers commands, which are the messages on the MQTT topics that a device has subscribed to.
//!
//! ```text
//! committed frames ─▶ follow ─▶ a mailbox for each device ─▶ its connection, one at a time
//!                                   ▲ full: read again from the log, from the first one missed
//! ```
//! One shared scan of the log finds the messages of all devices, including sleeping ones. Each
//! device's log position is part of the site's state, so delivery resumes there after a restart. A
//! device never gets its own messages. Records of Kafka clients are delivered as they are to MQTT
//! subscribers, and a transaction's records come with the frame that commits it.

mod drops;
mod lapsed;
mod mailboxes;
mod missed;
mod resume;
mod retained;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::lock;
use edge_site::state::Session;
use edge_site::{
    AckLevel, AppendRequest, Change, CommittedFrame, FrameReadError, FrameReader, LogPosition,
    LossCause, Refused, Site, TopicPartition, Unpacked,
};
use mqtt_door::Broker;
use routes::Kind;
use smol::channel::{Receiver, Sender, bounded};

use self::lapsed::with_lapsed;
pub use self::mailboxes::Command;
use self::mailboxes::{Mailboxes, Message, Starts};
use self::missed::Unsettled;
use self::retained::PendingTopics;
pub use self::retained::Retained;

/// How often the scan's position is recorded in the site's state.
const RECORD_INTERVAL: Duration = Duration::from_secs(60);

/// How many bytes of the log are read at a time for a single device.
const READ_BYTES: usize = 64 << 10;

/// How often a withheld command is looked at again.
const WITHHELD_POLL: Duration = Duration::from_millis(100);

/// Command delivery for all devices that have subscriptions.
pub struct Commands {
    site: Site,
    broker: Arc<Broker>,
    mailboxes: Mutex<Mailboxes>,
    /// The retained messages still to be delivered, by device name.
    retained: Mutex<HashMap<String, PendingTopics>>,
    /// Signals that the first device has subscribed.
    first: (Sender<()>, Receiver<()>),
    /// The devices that have connected while the gateway may have lacked frames, by name.
    unsettled: Mutex<HashMap<String, Unsettled>>,
    /// Signals that `unsettled` has a new device.
    deferred: (Sender<()>, Receiver<()>),
}

/// The next message for a device.
pub enum Delivery {
    Queued(Command),
    Retained(Retained),
}

/// The state of a mailbox.
enum MailboxState {
    Command(Command),
    /// The mailbox is empty, or has only commands of lapsed filters. The receiver is notified when
    /// a command arrives.
    Empty(Receiver<()>),
    /// Further commands must be read from the log, starting at this position.
    Behind(Refill),
    /// The device has no mailbox, because it has no subscriptions.
    Unknown,
}

/// A read of the log for one mailbox. It ends if that mailbox is replaced meanwhile.
#[derive(Clone, Copy)]
struct Refill {
    id: u64,
    from: LogPosition,
}

/// The name of a device's session in the state.
fn client(name: &str) -> String {
    format!("device/{name}")
}

/// The request that stores the session of a device, or ends it.
fn request_to_store(name: &str, session: Option<Session>) -> AppendRequest {
    let mut request = AppendRequest::records(Vec::new(), AckLevel::Disk);
    request.changes = vec![Change::session(client(name), session)];
    request
}

impl Commands {
    /// Restores the stored sessions of devices.
    pub async fn open(site: Site, broker: Arc<Broker>) -> Arc<Commands> {
        // The query fails only if the site is already stopping.
        let sessions = site.ask(|state| state.sessions.clone()).await;
        let sessions = sessions.unwrap_or_default();
        let first = sessions.iter().map(|(_, _, position)| position.frame).min();
        // A device whose position is before the shared scan's reads the log separately.
        let scanned_to = first.unwrap_or(0).max(sessions.looked_to());
        let mut mailboxes = Mailboxes::from(scanned_to, site.memory().doors());
        mailboxes.started_after = site.open_report().last_index;
        for (client, session, position) in sessions.iter() {
            if let Some(name) = client.strip_prefix("device/") {
                mailboxes.open(name, session.clone(), position, Vec::new());
            }
        }
        Arc::new(Commands {
            site,
            broker,
            mailboxes: Mutex::new(mailboxes),
            retained: Mutex::default(),
            first: bounded(1),
            unsettled: Mutex::default(),
            deferred: bounded(1),
        })
    }

    /// Puts committed messages into the mailboxes until the site stops.
    pub async fn follow(self: Arc<Self>) {
        smol::future::or(self.follow_subscribed(), self.settle_deferred()).await;
    }

    async fn follow_subscribed(&self) {
        let is_empty = lock(&self.mailboxes).is_empty();
        if is_empty {
            let _ = self.first.1.recv().await;
        }
        smol::future::or(self.follow_log(), self.count_removals()).await;
    }

    async fn follow_log(&self) {
        let scanned_to = lock(&self.mailboxes).scanned_to;
        let mut frames = self.site.frames(Some(scanned_to)).read_committed();
        let mut last_recorded = Instant::now();
        loop {
            match frames.next().await {
                Ok(frame) => self.scan_frame(&frame, frames.is_midway()),
                Err(FrameReadError::Gone { partitions }) => {
                    lock(&self.mailboxes)
                        .iter()
                        .for_each(|one| one.has_gap = true);
                    partitions
                        .iter()
                        .for_each(|gone| self.site.count_gap(gone.topic));
                }
                Err(FrameReadError::Storage(error)) => {
                    log::warn!("commands for devices cannot be read, trying again: {error}");
                    smol::Timer::after(Duration::from_secs(1)).await;
                }
                Err(FrameReadError::Stopping) => return,
            }
            if last_recorded.elapsed() >= RECORD_INTERVAL {
                last_recorded = Instant::now();
                self.record_scan_position();
            }
            smol::future::yield_now().await;
        }
    }

    /// Distributes a frame's messages to the mailboxes. `is_midway` means that more pieces of the
    /// frame follow.
    fn scan_frame(&self, frame: &CommittedFrame, is_midway: bool) {
        let (mut mailboxes, topics) = (lock(&self.mailboxes), self.site.topics());
        self.walk(
            frame,
            LogPosition::start_of(frame.index),
            |position, message| {
                match topics.by_id(position.partition.topic) {
                    Some(_) => mailboxes.put(position, message),
                    None => mailboxes
                        .iter()
                        .filter(|one| one.resume_from.is_none())
                        .for_each(|one| self.count_deleted(Some(one), position, message)),
                }
                true
            },
        );
        mailboxes.note_scanned(frame.index, is_midway);
        self.count_too_large(&mut mailboxes);
    }

    /// Calls `visit` for each message of a non-internal topic, starting at `from`, until it returns
    /// false.
    fn walk(
        &self,
        frame: &CommittedFrame,
        from: LogPosition,
        mut visit: impl FnMut(LogPosition, &Message) -> bool,
    ) {
        let (topics, routes) = (self.site.topics(), self.broker.routes_at(frame.index));
        // Commands of a deleted topic are included, so that they can be counted as lost.
        let is_wanted =
            |tp: TopicPartition| !topics.by_id(tp.topic).is_some_and(|it| it.is_internal());
        for (first, batch) in frame.batches_from(from, is_wanted) {
            let topic = topics.by_id(first.partition.topic);
            let name = topic.map_or("", |topic| &topic.name);
            let viewer = routes.viewer_of(name, batch);
            for (offset, record) in Unpacked::new(batch, first.offset).records() {
                let Ok(record) = record else { continue };
                let mut view = viewer.view(record);
                if view.kind() == Kind::Produced {
                    // Expiry counts from the arrival, because a producer can set any timestamp.
                    view.record.timestamp_ms = frame.site_time_ms;
                }
                let message = Message::of(&view);
                if message.is_some_and(|one| !visit(LogPosition { offset, ..first }, &one)) {
                    return;
                }
            }
        }
    }

    /// Records the scan's position in the site's state.
    fn record_scan_position(&self) {
        let mut mailboxes = lock(&self.mailboxes);
        let waiting = mailboxes.iter().filter(|one| one.is_waiting());
        let mut waiting: Vec<String> = waiting.map(|one| client(&one.name)).collect();
        waiting.sort_unstable();
        self.site.note_looked(mailboxes.scanned_to, waiting);
    }

    /// Subscribes a device to these filters, for new messages and those already queued for it.
    /// Its other filters lapse (`lapsed`).
    ///
    /// `received` is the last command that the device remembers executing. A new subscription is
    /// stored before this function returns, unless the gateway may lack frames (`missed`).
    pub async fn subscribe(
        &self,
        name: &str,
        filters: &[String],
        received: u32,
    ) -> Result<(), Refused> {
        self.defer_if_missed(name, received);
        self.resume(name, received).await?;
        let stored = lock(&self.mailboxes).known(name).unzip().0;
        let all = with_lapsed(&stored.unwrap_or_default().filters, filters);
        self.set_filters(name, &all, received, LossCause::Unsubscribed)
            .await?;
        if let Some(mailbox) = lock(&self.mailboxes).of(name) {
            mailbox.note_named(filters, Instant::now());
        }
        if let Some(remaining) = self.check_lapsed(name) {
            Box::pin(self.keep_only(name, &remaining)).await;
        }
        Ok(())
    }

    /// Notes that a device is connected. If it has given up filters by now, returns the others, for
    /// `keep_only`. The filters of a deferred session stay, because they are not all known.
    pub fn check_lapsed(&self, name: &str) -> Option<Vec<String>> {
        let is_deferred = self.deferred_after(name).is_some();
        let mut mailboxes = lock(&self.mailboxes);
        let mailbox = mailboxes.of(name)?;
        mailbox.lapsed.handle_seen(Instant::now());
        if is_deferred {
            return None;
        }
        mailbox.remaining_filters()
    }

    /// Drops the other filters of a device, and the commands that wait for them. If that cannot be
    /// stored now, `check_lapsed` reports it again.
    pub async fn keep_only(&self, name: &str, filters: &[String]) {
        let stored = self.set_filters(name, filters, 0, LossCause::Unsubscribed);
        if let Err(why) = stored.await {
            log::debug!("device {name} keeps its old filters for now: {why}");
        }
    }

    /// Notes that a device has ended its session because it had nothing more to do.
    pub fn note_finished(&self, name: &str) {
        if let Some(mailbox) = lock(&self.mailboxes).of(name) {
            mailbox.lapsed.handle_finished();
        }
    }

    /// Replaces a device's filters. Queued commands that no longer match are counted as lost under
    /// `cause`.
    async fn set_filters(
        &self,
        name: &str,
        filters: &[String],
        received: u32,
        cause: LossCause,
    ) -> Result<(), Refused> {
        let current = lock(&self.mailboxes).known(name).unzip().0;
        if current.as_ref().map_or(&[][..], |current| &current.filters) == filters {
            return Ok(());
        }
        if self.has_skips(name) {
            self.catch_up().await;
        }
        let ((current, first_pending), skips) = {
            let mut mailboxes = lock(&self.mailboxes);
            (mailboxes.known(name).unzip(), mailboxes.pending_skips(name))
        };
        let unwanted = self.unwanted(name, filters).await;
        if filters.is_empty() {
            self.store(name, None).await?;
            self.site.count_dropped(cause, None, unwanted);
            lock(&self.mailboxes).close(name);
            return Ok(());
        }
        let now = self.site.deliverable_index();
        let from = first_pending.unwrap_or(LogPosition::start_of(now + 1));
        let starts = lock(&self.mailboxes).starts_of(name, filters, now);
        let session = Session {
            filters: filters.to_vec(),
            place: Some(from),
            done: current.map_or(0, |current| current.done).max(received),
        };
        let stored = Session {
            done: session.done.saturating_sub(skips),
            ..session.clone()
        };
        self.store(name, Some(stored)).await?;
        self.site.count_dropped(cause, None, unwanted);
        self.open_mailbox(name, session, from, starts);
        Ok(())
    }

    fn open_mailbox(&self, name: &str, session: Session, from: LogPosition, starts: Starts) {
        self.open_among(&mut lock(&self.mailboxes), name, session, from, starts);
    }

    fn open_among(
        &self,
        mailboxes: &mut Mailboxes,
        name: &str,
        session: Session,
        from: LogPosition,
        starts: Starts,
    ) {
        if mailboxes.is_empty() {
            // There were no subscribers, so earlier frames need no scan.
            mailboxes.scanned_to = mailboxes.scanned_to.max(from.frame);
        }
        mailboxes.open(name, session, from, starts);
        // If the channel is full, a signal is already pending.
        let _ = self.first.0.try_send(());
    }

    /// Drops everything that waits for a revoked device.
    pub async fn forget(&self, name: &str) -> Result<(), Refused> {
        self.forget_retained(name);
        self.note_revoked(name);
        self.take_over_session(name).await;
        self.set_filters(name, &[], 0, LossCause::SessionDeleted)
            .await
    }

    async fn store(&self, name: &str, session: Option<Session>) -> Result<(), Refused> {
        if self.deferred_after(name).is_some() {
            return Ok(());
        }
        let request = request_to_store(name, session);
        self.site.append(request).await?.await.map(drop)
    }

    /// Waits for the oldest command that a device has not executed or, if there is none, for a
    /// retained message. This method is cancel safe.
    pub async fn next(&self, name: &str) -> Delivery {
        loop {
            match self.mailbox_state(name) {
                MailboxState::Command(command) if self.is_withheld(name, &command) => {
                    smol::Timer::after(WITHHELD_POLL).await;
                }
                MailboxState::Command(command) if self.has_expired(&command) => {
                    self.expire(name, command).await
                }
                MailboxState::Command(command) if self.is_lapsed(name, &command) => {
                    smol::Timer::after(WITHHELD_POLL).await;
                }
                MailboxState::Command(command) => {
                    if let Some(mailbox) = lock(&self.mailboxes).of(name) {
                        mailbox.offered_frame = command.position.frame;
                    }
                    self.note_offered(name);
                    return Delivery::Queued(command);
                }
                MailboxState::Empty(wakeup) => match Box::pin(self.next_retained(name)).await {
                    Some(retained)
                        if matches!(self.mailbox_state(name), MailboxState::Empty(_)) =>
                    {
                        return Delivery::Retained(retained);
                    }
                    Some(_) => {}
                    None => drop(wakeup.recv().await),
                },
                MailboxState::Behind(refill) => self.refill_from_log(name, refill).await,
                MailboxState::Unknown => return std::future::pending().await,
            }
        }
    }

    fn is_lapsed(&self, name: &str, command: &Command) -> bool {
        let mut mailboxes = lock(&self.mailboxes);
        mailboxes.of(name).is_some_and(|it| it.is_lapsed(command))
    }

    fn has_expired(&self, command: &Command) -> bool {
        command.expiry.is_some_and(|(stored_ms, seconds)| {
            let (at, dates) = (
                command.position,
                self.site.dates(command.position.partition),
            );
            let age_ms = dates.now_ms - dates.stored_ms(at.frame, at.offset, stored_ms);
            age_ms >= i64::from(seconds) * 1000
        })
    }

    /// Skips a command without consuming its number. The skip is stored before the next command is
    /// sent. Otherwise, after a crash, the number that the device reports would match this one.
    async fn expire(&self, name: &str, mut command: Command) {
        command.id -= 1;
        match self.done(name, &command).await {
            Ok(()) => {
                let topic = Some(command.position.partition.topic);
                self.site.count_dropped(LossCause::Expired, topic, 1);
            }
            Err(_) => drop(smol::Timer::after(Duration::from_secs(1)).await),
        }
    }

    fn mailbox_state(&self, name: &str) -> MailboxState {
        let mut mailboxes = lock(&self.mailboxes);
        let Some(mailbox) = mailboxes.of(name) else {
            return MailboxState::Unknown;
        };
        match (mailbox.waiting.front(), mailbox.resume_from) {
            (Some(first), _) if mailbox.may_have_named() => MailboxState::Command(Command {
                id: mailbox.session.done + 1,
                ..first.clone()
            }),
            (None, Some(from)) => MailboxState::Behind(Refill {
                id: mailbox.id,
                from,
            }),
            _ => MailboxState::Empty(mailbox.wakeup.1.clone()),
        }
    }

    /// Reads the log for one device.
    fn reader_at(&self, from: LogPosition) -> FrameReader {
        let frames = self.site.frames(Some(from.frame));
        frames.reading(READ_BYTES).read_committed_from(from)
    }

    /// Fills the mailbox of a device from the log.
    async fn refill_from_log(&self, name: &str, refill: Refill) {
        let mut frames = self.reader_at(refill.from);
        while self.is_behind(name, refill, frames.next_index()) {
            match frames.next().await {
                Ok(frame) => {
                    if !self.fill(name, &frame, refill, frames.is_midway()) {
                        return;
                    }
                }
                Err(FrameReadError::Gone { .. }) => {
                    if let Some(mailbox) = lock(&self.mailboxes).of(name) {
                        mailbox.has_gap = true;
                    }
                }
                Err(_) => drop(smol::Timer::after(Duration::from_secs(1)).await),
            }
        }
    }

    /// Whether the mailbox lacks frames from `index` on that the shared scan has already passed.
    fn is_behind(&self, name: &str, refill: Refill, index: u64) -> bool {
        let mut mailboxes = lock(&self.mailboxes);
        let is_behind = index < mailboxes.first_unscanned();
        match mailboxes.of(name).filter(|it| it.id == refill.id) {
            Some(_) if is_behind => true,
            Some(mailbox) => {
                mailbox.resume_from = None;
                false
            }
            None => false,
        }
    }

    /// Puts one frame's messages for a device into its mailbox. False means that it is full, or
    /// that it has been replaced.
    fn fill(&self, name: &str, frame: &CommittedFrame, refill: Refill, is_midway: bool) -> bool {
        let mut mailboxes = lock(&self.mailboxes);
        if mailboxes.of(name).is_none_or(|it| it.id != refill.id) {
            return false;
        }
        if frame.index >= mailboxes.first_unscanned() {
            // The shared scan reaches this frame next.
            return true;
        }
        let mut fits = true;
        let topics = self.site.topics();
        self.walk(frame, refill.from, |position, message| {
            if topics.by_id(position.partition.topic).is_none() {
                self.count_deleted(mailboxes.of(name), position, message);
                return true;
            }
            fits = mailboxes.put_for(name, position, message);
            fits
        });
        self.count_too_large(&mut mailboxes);
        if let Some(mailbox) = mailboxes.of(name).filter(|_| fits && !is_midway) {
            // If the read is cancelled, the next one resumes here.
            mailbox.resume_from = Some(LogPosition::start_of(frame.index + 1));
        }
        fits
    }

    /// Records that a device executed its oldest command, and waits until that is stored.
    pub async fn done(&self, name: &str, command: &Command) -> Result<(), Refused> {
        let current = lock(&self.mailboxes)
            .of(name)
            .map(|one| one.session.clone());
        let Some(current) = current else {
            return Ok(());
        };
        let session = Session {
            place: current.place.max(Some(command.next_position())),
            done: command.id,
            ..current
        };
        self.store(name, Some(session.clone())).await?;
        lock(&self.mailboxes).pop(name, command, session);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
