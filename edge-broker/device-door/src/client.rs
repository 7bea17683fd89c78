//! Serves one device on a connection, starting with its first frame.
//!
//! `firmware_client::gateway::Session` implements the protocol, and this module carries out its
//! outputs. Only one append is in flight at a time, so a message never reaches the log without the
//! messages numbered before it.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use base::within;
use door::departures::Departure;
use door::rights::{Action, Resource, Rights};
use edge_site::{AckLevel, Held, LossCause, Pressure, Refused, TopicError};
use firmware_client::Level;
use firmware_client::gateway::{CommandError, Message, Output, Reason, Session};
use firmware_client::wire::down::{Denial, Refusal};
use host::machine;
use mqtt_door::{Ends, InFlightAppend, Numbered, Numbers, OfflineReason};
use smol::future::or;

use super::central_acks::CentralAcks;
use super::commands::{Command, Commands, Delivery, Retained};
use super::presence::{Arrival, Lease, Takeover};
use super::registry::Device;
use super::{Door, RETRY_DELAY};

/// How often an idle device's registration is checked, because another gateway may have changed it.
const POLL_MS: u64 = 4000;

/// The polling interval while a device has messages that wait for central.
const CENTRAL_POLL_MS: u64 = 500;

/// How long a device waits for its previous connection to end.
const TAKEOVER_WAIT_MAX: Duration = Duration::from_secs(5);

/// After this many challenges without a valid proof, the device probably has the wrong key.
const CHALLENGES_MAX: u32 = 3;

const WRONG_KEY: &str = "it does not prove its key, which is probably another one";

/// Why a device's session ends.
#[derive(Debug)]
pub enum End {
    /// The connection is closed.
    Gone,
    /// The device has connected elsewhere or was revoked, or the gateway is stopping.
    Evicted,
    /// The device's messages or session cannot be stored now. The device will retry.
    Refused(Refused),
}

/// An event for a client, other than bytes arriving on its connection.
pub enum ClientEvent {
    /// The append in flight has finished.
    Stored(Result<(AckLevel, Ends), Refused>),
    /// A command waits for the device.
    Command(Delivery),
    /// The device must be disconnected.
    Evicted,
}

/// The gateway's state for one device on a connection.
pub struct Client {
    /// Whether messages are forwarded to central. The protocol session has the same setting.
    has_central: bool,
    door: Arc<Door>,
    /// The name of the connection.
    line: Arc<str>,
    /// The device whose key the session requested most recently.
    claimed: Option<(String, Arc<Device>)>,
    /// The number of challenges since the last valid proof.
    challenges: u32,
    open: Option<Open>,
    /// Messages that wait for the append in flight.
    waiting: Vec<Message>,
    /// The memory charged for `waiting`.
    held: Held,
    in_flight: Option<Appending>,
    /// When the periodic checks last ran.
    checked_ms: u64,
    /// The session's frame count at the last check.
    frames: u64,
    /// The session's count of wrong proofs at the last check.
    wrong_proofs: u64,
    /// Logins are denied until this time.
    denied_until_ms: u64,
}

/// The state of a device that has proved its key.
struct Open {
    device: Arc<Device>,
    rights: Rights,
    /// The device's name and boot id, within which its messages are numbered.
    numbers: Numbers,
    /// This is dropped before the lease, so that the device's next session finds what it leaves.
    central: CentralAcks,
    /// The exclusive claim to the device's name, which a newer connection takes over.
    lease: Lease,
    has_filters: bool,
    /// The command that was sent to the device but is not yet confirmed, with its id.
    command: Option<(u32, Delivery)>,
    /// This future is preserved between polls, so that other events do not cancel a slow log read.
    next_command: Option<Pin<Box<dyn Future<Output = Delivery> + Send>>>,
    /// When something was last stored for the device.
    stored_ms: u64,
}

struct Appending {
    append: InFlightAppend,
    /// One past the number of the last message in the append.
    to: u64,
    asks_for_central: bool,
    /// How many of the messages were already acknowledged at the level `memory`.
    at_memory: u64,
}

impl Open {
    /// Ends the session if the device was revoked or changed, at this gateway or another.
    async fn check(&mut self, door: &Door) -> Result<(), End> {
        let name = &self.numbers.device;
        let current = door.registry.get(name).await;
        if current.is_ok_and(|current| current.is_none_or(|current| current != self.device)) {
            log::info!("device {name} is disconnected, because it was revoked or changed");
            self.lease
                .note_end(OfflineReason::Kicked, "it was revoked, or added anew");
            return Err(End::Evicted);
        }
        Ok(())
    }

    /// Submits messages to the site. Gives up if the device loses its lease while waiting for
    /// capacity.
    async fn append(
        &mut self,
        door: &Door,
        messages: Vec<Message>,
        asks_for_central: bool,
    ) -> Result<InFlightAppend, End> {
        self.check(door).await?;
        // Central's progress is compared with the messages' offsets, so they must go to the log.
        let in_log = asks_for_central || !self.central.is_empty();
        let in_log = in_log || messages.iter().any(|one| one.level == Level::Site);
        let (numbers, rights, lease) = (&self.numbers, &self.rights, &self.lease);
        let pause_ms = door.now_ms().saturating_sub(self.stored_ms);
        let append = async {
            let messages = numbered(messages);
            let appended = door
                .broker
                .append_numbered(pause_ms, numbers, rights, messages, in_log);
            appended.await.map_err(End::Refused)
        };
        let evicted = async {
            poll_fn(|cx| lease.poll_lost(cx)).await;
            Err(End::Evicted)
        };
        // The lease is polled first, so that a replaced connection cannot write after the takeover.
        or(evicted, append).await
    }

    /// Polls for the next command. Stays pending while an earlier command is unconfirmed.
    fn poll_command(&mut self, commands: &Arc<Commands>, cx: &mut Context<'_>) -> Poll<Delivery> {
        if !self.has_filters || self.command.is_some() {
            return Poll::Pending;
        }
        let next = self.next_command.get_or_insert_with(|| {
            let (commands, name) = (commands.clone(), self.numbers.device.clone());
            Box::pin(async move { commands.next(&name).await })
        });
        let command = ready!(next.as_mut().poll(cx));
        self.next_command = None;
        Poll::Ready(command)
    }
}

impl Client {
    pub fn new(door: Arc<Door>, line: Arc<str>, has_central: bool) -> Client {
        Client {
            has_central,
            waiting: Vec::new(),
            held: Held::of(door.site.memory().doors()),
            door,
            line,
            claimed: None,
            challenges: 0,
            open: None,
            in_flight: None,
            checked_ms: 0,
            frames: 0,
            wrong_proofs: 0,
            denied_until_ms: 0,
        }
    }

    /// Denies logins for `RETRY_DELAY`, because the device's messages cannot be stored now.
    pub fn pause_logins(&mut self) {
        self.denied_until_ms = self.door.now_ms() + RETRY_DELAY.as_millis() as u64;
    }

    /// Whether nothing more should be read for now.
    pub fn is_full(&self) -> bool {
        self.in_flight.is_some()
            && !self.waiting.is_empty()
            && self.door.site.memory().pressure() >= Pressure::ShedQos0
    }

    /// Whether the device has proved its key.
    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// The device's name, or "?" if it has sent none. The name is unverified until the session is
    /// open.
    pub fn name(&self) -> &str {
        match (&self.open, &self.claimed) {
            (Some(open), _) => &open.numbers.device,
            (None, Some((name, _))) => name,
            (None, None) => "?",
        }
    }

    /// Records why the device's session is about to end.
    pub fn note_end(&self, reason: OfflineReason, description: &str) {
        if let Some(open) = &self.open {
            open.lease.note_end(reason, description);
        }
    }

    /// Adds a device to the list of refused clients.
    fn note_refusal(&self, name: &str, reason: &str) {
        let departure = Departure::new(name.as_bytes(), None, &self.line, &reason);
        self.door.presence.departures.note(departure.refused());
    }

    /// When the next periodic check is due.
    pub fn deadline_ms(&self) -> Option<u64> {
        let open = self.open.as_ref()?;
        let every_ms = match open.central.is_empty() {
            true => POLL_MS,
            false => CENTRAL_POLL_MS,
        };
        Some(self.checked_ms + every_ms)
    }

    /// The next event, if there is one.
    pub fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<ClientEvent> {
        if let Some(in_flight) = &mut self.in_flight
            && let Poll::Ready(outcome) = Pin::new(&mut in_flight.append).poll(cx)
        {
            return Poll::Ready(ClientEvent::Stored(outcome));
        }
        let Some(open) = &mut self.open else {
            return Poll::Pending;
        };
        if open.lease.poll_lost(cx).is_ready() {
            return Poll::Ready(ClientEvent::Evicted);
        }
        open.poll_command(&self.door.commands, cx)
            .map(ClientEvent::Command)
    }

    pub async fn handle_event(
        &mut self,
        session: &mut Session,
        event: ClientEvent,
    ) -> Result<(), End> {
        match event {
            ClientEvent::Stored(outcome) => self.handle_stored(session, outcome).await,
            ClientEvent::Command(Delivery::Queued(it)) => self.send(session, it).await,
            ClientEvent::Command(Delivery::Retained(it)) => self.send_retained(session, it).await,
            ClientEvent::Evicted => Err(End::Evicted),
        }
    }

    pub async fn handle_output(
        &mut self,
        session: &mut Session,
        output: Output,
    ) -> Result<(), End> {
        match output {
            Output::WantKey { name } => self.give_key(session, &name).await,
            Output::Opened {
                name,
                boot,
                first,
                received,
                filters,
            } => {
                let numbers = Numbers { device: name, boot };
                self.handle_opened(session, numbers, first, received, filters)
                    .await?;
            }
            Output::Message(message) => self.take(session, message),
            Output::Done { id } => self.handle_done(id).await?,
            Output::Closed(reason) => self.handle_closed(reason),
            Output::Heard(text) => self.trace(&format!("▶ {text}")),
            Output::Said(text) => self.trace(&format!("◀ {text}")),
        }
        Ok(())
    }

    fn handle_closed(&mut self, reason: Reason) {
        log::debug!("device {}: {reason:?}", self.name());
        if let (Reason::Bye, Some(open)) = (&reason, &self.open) {
            self.door.commands.note_finished(&open.numbers.device);
        }
        let (reason, description) = match reason {
            Reason::Bye => (OfflineReason::Disconnect, "the device hung up"),
            Reason::Silent => (
                OfflineReason::KeepAlive,
                "it was silent for three times its keep-alive",
            ),
        };
        self.note_end(reason, description);
        self.open = None;
    }

    /// Passes a description of a frame to anyone who is watching this device.
    fn trace(&self, text: &str) {
        self.door.watchers.trace(self.name(), &self.line, text);
    }

    async fn give_key(&mut self, session: &mut Session, name: &str) {
        if self.door.now_ms() < self.denied_until_ms {
            return session.deny(Denial::Busy);
        }
        match self.door.registry.get(name).await {
            Ok(device) => {
                session.handle_key(device.as_ref().map(|device| &device.key));
                self.challenges += 1;
                self.warn_of_key(name, device.is_some());
                self.claimed = device.map(|device| (name.to_owned(), device));
            }
            Err(error) => {
                log::warn!("the keys of devices cannot be read: {error}");
                session.deny(Denial::Busy);
            }
        }
    }

    fn warn_of_key(&self, name: &str, is_known: bool) {
        if !is_known {
            self.note_refusal(name, "no device has this name: see edge-broker device add");
        }
        if !is_known && self.door.should_log(name, "unknown") {
            log::warn!(
                "a device on {} is not known, or was revoked: {name:?}; to let it in: \
                 edge-broker device add",
                self.line
            );
        }
        let is_wrong = is_known && self.challenges > CHALLENGES_MAX;
        if is_wrong {
            self.note_refusal(name, WRONG_KEY);
        }
        if is_wrong && self.door.should_log(name, "no proof") {
            log::warn!(
                "device {name} on {} does not prove its key, which is probably another one: \
                 edge-broker device revoke {name}, then add it again",
                self.line
            );
        }
    }

    fn warn_of_takeover(&self, name: &str, arrival: &Arrival) {
        let (door, line) = (&self.door, &self.line);
        match door.presence.takeover(name, arrival) {
            Some(Takeover::Twin(other)) if door.should_log(name, "twin") => log::warn!(
                "two devices are called {name}, on {other} and on {line}, and disconnect each \
                 other; give one of them its own name and key: edge-broker device add NAME"
            ),
            Some(Takeover::Alive(other)) if door.should_log(name, "takeover") => log::info!(
                "device {name} connects on {line}, which ends its session on {other}; it has \
                 restarted or moved, or two devices have this name"
            ),
            _ => {}
        }
    }

    /// Returns the authenticated device and its lease, or `None` if it cannot be admitted now.
    async fn admit(&mut self, name: &str, boot: u64) -> Option<(Arc<Device>, Lease)> {
        // The device will resend the messages of any earlier session on this connection.
        self.waiting.clear();
        self.held.set(0);
        self.note_end(
            OfflineReason::TakenOver,
            "it began a new session on the same line",
        );
        (self.in_flight, self.open) = (None, None);
        self.challenges = 0;
        let presence = &self.door.presence;
        let is_full =
            presence.count() >= self.door.settings.get().connections_max && !presence.has(name);
        if is_full {
            self.note_refusal(name, "too many are connected: see device.connections_max");
        }
        if is_full && self.door.should_log(name, "full") {
            log::warn!(
                "device {name} has to wait, because the limit device.connections_max is reached"
            );
        }
        let (_, device) = self.claimed.take().filter(|_| !is_full)?;
        let (line, now_ms) = (self.line.clone(), self.door.now_ms());
        let arrival = Arrival { line, boot, now_ms };
        self.warn_of_takeover(name, &arrival);
        // The wait is limited, because the device's previous connection may itself be blocked.
        let lease = within(TAKEOVER_WAIT_MAX, self.door.presence.enter(name, arrival)).await?;
        // The device may have been revoked since it sent its name.
        let current = self.door.registry.get(name).await.ok()??;
        (current == device).then_some((device, lease))
    }

    /// Opens the session of a device that has proved its key, after waiting for the outcome of
    /// everything it sent earlier.
    async fn handle_opened(
        &mut self,
        session: &mut Session,
        numbers: Numbers,
        first: u64,
        received: u32,
        filters: Vec<String>,
    ) -> Result<(), End> {
        let name = &numbers.device;
        let Some((device, mut lease)) = self.admit(name, numbers.boot).await else {
            session.deny(Denial::Busy);
            return Ok(());
        };
        let (next, mut central) =
            resume_point(&self.door, &numbers, first, self.has_central).await?;
        let rights = device.rights(name);
        let (filters, refused) = self.permitted(name, &device, &rights, filters);
        let subscribed = self.door.commands.subscribe(name, &filters, received).await;
        subscribed.map_err(End::Refused)?;
        let commands = &self.door.commands;
        match session.retained_request() {
            Some(request) => Box::pin(commands.queue_retained(name, &filters, request)).await,
            None => commands.forget_retained(name),
        }
        session.handle_opened(next, trusted_ms(), refused);
        // A sleeping device hangs up before the next periodic check.
        session.handle_central(central.reached(&self.door));
        lease.follow_presence(&self.door.broker);
        self.open = Some(Open {
            device,
            rights,
            numbers,
            lease,
            has_filters: !filters.is_empty(),
            command: None,
            next_command: None,
            central,
            stored_ms: self.door.now_ms(),
        });
        Ok(())
    }

    /// Returns the filters that a device may subscribe to, and a bit mask of the refused ones.
    fn permitted(
        &self,
        name: &str,
        device: &Device,
        rights: &Rights,
        filters: Vec<String>,
    ) -> (Vec<String>, u8) {
        let mut allowed = Vec::new();
        let mut refused = Vec::new();
        let mut mask = 0;
        for (at, filter) in (0_u32..).zip(filters) {
            if rights.allows(Action::Read, Resource::Filter(filter.as_bytes())) {
                allowed.push(filter);
            } else {
                mask |= 1_u8.checked_shl(at).unwrap_or(0);
                refused.push(format!("{filter:?}"));
            }
        }
        if !refused.is_empty() && self.door.should_log(name, "filter") {
            log::warn!(
                "device {name} may not subscribe to {}, only to {}; change its firmware, or revoke \
                 it and add it again with --allow",
                refused.join(" or "),
                device.allow.join(" ")
            );
        }
        (allowed, mask)
    }

    /// Queues a message for the next append, or refuses it if the device may not write to its
    /// topic.
    fn take(&mut self, session: &mut Session, message: Message) {
        let Some(open) = &self.open else { return };
        self.door.counters.received.add(1);
        open.lease.count_in();
        let topic = Resource::Topic(message.topic.as_bytes());
        if open.rights.allows(Action::Write, topic) {
            self.held.set(self.held.bytes() + bytes_of(&message));
            return self.waiting.push(message);
        }
        let (name, topic) = (&open.numbers.device, &message.topic);
        if self.door.should_log(name, "not permitted") {
            let allow = open.device.allow.join(" ");
            log::warn!("device {name} may not write to {topic:?}, only to {allow}");
        }
        self.refuse(session, message.number, Refusal::NotPermitted);
    }

    fn refuse(&self, session: &mut Session, number: u64, reason: Refusal) {
        self.door.counters.refused.add(1);
        session.handle_refused(number, reason);
    }

    /// Submits the queued messages to the site, unless an append is already in flight.
    pub async fn append(&mut self, session: &mut Session) -> Result<(), End> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        if self.in_flight.is_some() || self.waiting.is_empty() {
            return Ok(());
        }
        let messages = std::mem::take(&mut self.waiting);
        self.held.set(0);
        let to = messages.last().map_or(0, |last| last.number + 1);
        let count_at = |level| {
            messages
                .iter()
                .filter(move |one| one.level == level)
                .count()
        };
        let asks_for_central = self.has_central && count_at(Level::Central) > 0;
        let at_memory = count_at(Level::Memory) as u64;
        let mut append = open.append(&self.door, messages, asks_for_central).await?;
        self.refuse_all(session, &mut append);
        session.handle_stored(to, Level::Memory, false);
        self.in_flight = Some(Appending {
            append,
            to,
            asks_for_central,
            at_memory,
        });
        Ok(())
    }

    fn refuse_all(&self, session: &mut Session, append: &mut InFlightAppend) {
        for number in std::mem::take(&mut append.not_permitted) {
            if self.door.should_log(self.name(), "foreign key") {
                log::warn!(
                    "a message of device {} is refused: its topic is one of mqtt.presence_topic, \
                     or in a compacted topic its key would replace the message of an MQTT topic \
                     that the device may not write to",
                    self.name()
                );
            }
            self.refuse(session, number, Refusal::NotPermitted);
        }
        for (number, why) in std::mem::take(&mut append.refused) {
            if self.door.should_log(self.name(), "refused") {
                log::warn!("a message of device {} is refused: {why}", self.name());
            }
            self.refuse(session, number, reason_of(&why));
        }
    }

    async fn handle_stored(
        &mut self,
        session: &mut Session,
        outcome: Result<(AckLevel, Ends), Refused>,
    ) -> Result<(), End> {
        let Some(done) = self.in_flight.take() else {
            return Ok(());
        };
        let (level, ends) = match outcome {
            Ok((AckLevel::Site, ends)) => (Level::Site, ends),
            Ok((_, ends)) => (Level::Disk, ends),
            Err(why) => {
                // These messages are already acknowledged, so the device will not resend them.
                if done.at_memory > 0 {
                    let cause = LossCause::StorageFull;
                    self.door.site.count_dropped(cause, None, done.at_memory);
                }
                return Err(End::Refused(why));
            }
        };
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        open.stored_ms = self.door.now_ms();
        if done.asks_for_central || !open.central.is_empty() {
            open.central.wait(done.to, ends);
        }
        // While a message waits for central, later acknowledgements above the level `disk` wait
        // too.
        let is_final = open.central.is_empty();
        session.handle_stored(done.to, level, is_final);
        Ok(())
    }

    async fn send(&mut self, session: &mut Session, command: Command) -> Result<(), End> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        open.check(&self.door).await?;
        let topic = Resource::Topic(command.topic.as_bytes());
        let (site, name) = (&self.door.site, &open.numbers.device);
        let count_as = |cause| site.count_dropped(cause, Some(command.position.partition.topic), 1);
        if !open.rights.allows(Action::Read, topic) {
            count_as(LossCause::ReadDenied);
        } else {
            match session.command(command.id, &command.topic, &command.payload) {
                Ok(()) | Err(CommandError::Busy) => {
                    open.command = Some((command.id, Delivery::Queued(command)));
                    return Ok(());
                }
                Err(CommandError::TooLarge) => {
                    let topic = &command.topic;
                    log::warn!(
                        "a command on {topic} is too large for device {name}, so it is left out"
                    );
                    count_as(LossCause::TooLarge);
                }
                Err(_) => {}
            }
        }
        let noted = self.door.commands.done(name, &command).await;
        noted.map_err(End::Refused)
    }

    async fn send_retained(&mut self, session: &mut Session, message: Retained) -> Result<(), End> {
        let Some(open) = &mut self.open else {
            return Ok(());
        };
        open.check(&self.door).await?;
        let (commands, name, topic) = (&self.door.commands, &open.numbers.device, &message.topic);
        if open
            .rights
            .allows(Action::Read, Resource::Topic(topic.as_bytes()))
        {
            let id = commands.reserve_id(name).await.map_err(End::Refused)?;
            match session.command(id, topic, &message.payload) {
                Ok(()) => {
                    open.command = Some((id, Delivery::Retained(message)));
                    return Ok(());
                }
                Err(why) if self.door.should_log(name, "retained") => {
                    log::warn!("device {name} does not get the retained message of {topic}: {why}");
                }
                Err(_) => {}
            }
        }
        commands.dequeue_retained(name, topic);
        Ok(())
    }

    async fn handle_done(&mut self, id: u32) -> Result<(), End> {
        if let Some(open) = &mut self.open
            && let Some((_, delivery)) = open.command.take_if(|(sent, _)| *sent == id)
        {
            open.lease.count_out();
            let (commands, name) = (&self.door.commands, &open.numbers.device);
            let topic = match delivery {
                Delivery::Queued(command) => {
                    commands.done(name, &command).await.map_err(End::Refused)?;
                    command.topic
                }
                Delivery::Retained(retained) => retained.topic,
            };
            commands.dequeue_retained(name, &topic);
            open.stored_ms = self.door.now_ms();
        }
        Ok(())
    }

    /// Records whether the device has sent anything. Periodically also checks that the device is
    /// still registered, which of its messages have reached central, and whether it has given up a
    /// filter.
    pub async fn run_checks(&mut self, session: &mut Session, now_ms: u64) -> Result<(), End> {
        let before = std::mem::replace(&mut self.frames, session.counters().frames);
        if let Some(open) = self.open.as_ref().filter(|_| before != self.frames) {
            open.lease.note_heard(now_ms);
        }
        let wrong_proofs = session.counters().wrong_proofs;
        if std::mem::replace(&mut self.wrong_proofs, wrong_proofs) < wrong_proofs {
            self.note_refusal(self.name(), WRONG_KEY);
        }
        let is_due = self.deadline_ms().is_some_and(|at_ms| now_ms >= at_ms);
        let Some(open) = self.open.as_mut().filter(|_| is_due) else {
            return Ok(());
        };
        self.checked_ms = now_ms;
        open.check(&self.door).await?;
        open.lease.follow_presence(&self.door.broker);
        session.handle_central(open.central.reached(&self.door));
        let (commands, name) = (&self.door.commands, &open.numbers.device);
        if let Some(remaining) = commands.check_lapsed(name) {
            // The search for the next command may be about to store the old filters.
            open.next_command = None;
            Box::pin(commands.keep_only(name, &remaining)).await;
        }
        Ok(())
    }
}

/// Returns the first message number, from `first` on, that is not in the log, together with the
/// earlier messages that still wait for central.
async fn resume_point(
    door: &Door,
    numbers: &Numbers,
    first: u64,
    has_central: bool,
) -> Result<(u64, CentralAcks), End> {
    let written = door.site.written_by(&numbers.device, numbers.boot);
    let written = written.await.map_err(End::Refused)?;
    let next = written.next().unsigned_abs().max(first);
    let central = match first < next && has_central {
        true => CentralAcks::resume(door, numbers, first, next, written.partitions()),
        false => CentralAcks::new(door, numbers),
    };
    Ok((next, central))
}

fn bytes_of(message: &Message) -> usize {
    size_of::<Message>() + message.payload.len() + message.topic.len()
}

/// The time to send to a device, in milliseconds since 1970, or 0 if the gateway's clock is not
/// set.
fn trusted_ms() -> u64 {
    match machine::clock_trusted() {
        true => base::wall_ms().unsigned_abs(),
        false => 0,
    }
}

fn numbered(messages: Vec<Message>) -> Vec<Numbered> {
    let now_ms = base::wall_ms();
    let numbered = messages.into_iter().map(|message| Numbered {
        number: message.number,
        topic: message.topic.to_string(),
        key: message.key.map(Into::into),
        time_ms: now_ms.saturating_sub_unsigned(message.age_ms.unwrap_or(0)),
        payload: message.payload.into(),
    });
    numbered.collect()
}

fn reason_of(why: &TopicError) -> Refusal {
    match why {
        TopicError::Refused(Refused::TooLarge { .. }) => Refusal::TooLarge,
        TopicError::InvalidName(_) => Refusal::BadTopic,
        _ => Refusal::Store,
    }
}
