//! The device's end: publish, receive commands, and one call that moves the bytes.
//!
//! ```
//! use firmware_client::{Client, Device, Level};
//!
//! let device = Device { name: "press-7", key: [7; 16] };
//! let mut client = Client::new(device, *b"8 random");
//! let temperature = client.topic("dev/press-7/temperature").unwrap();
//! let now_ms = 0;
//! client.publish(temperature, b"", b"21.5", Level::Disk, now_ms).unwrap();
//! // Then, again and again: client.drive(&mut uart, now_ms)
//! assert_eq!(client.next_wakeup(now_ms), Some(now_ms));
//! ```

mod buffers;
mod drive;
mod handshake;
mod incoming;
mod outgoing;
mod session;
#[cfg(feature = "postcard")]
mod value;

use core::fmt;

use buffers::{Inbox, Outgoing};
use session::Session;

use crate::outbox::{Entry, Outbox, Ram};
use crate::proof::Key;
use crate::wire::down::{Denial, Refusal};
use crate::wire::up::RetainedRequest;
use crate::wire::{Down, FILTER_BYTES_MAX, KEY_BYTES_MAX, Level, NAME_BYTES_MAX};

pub use drive::LineError;
#[cfg(feature = "postcard")]
pub use value::ValueError;

/// Identity of the device.
#[derive(Clone, Copy)]
pub struct Device<'a> {
    /// Name, 1 to 32 bytes, as the gateway's configuration has it.
    pub name: &'a str,
    /// Key that only this device and its gateway know. It is never sent.
    pub key: Key,
}

/// A topic that was registered with `Client::topic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic(u8);

impl Topic {
    /// The topic that was registered as number `id`, from 0.
    pub const fn by_id(id: u8) -> Self {
        Self(id)
    }

    /// Its number, for `by_id`.
    pub const fn id(self) -> u8 {
        self.0
    }
}

/// Number of a message, to recognise it in an `Event`.
pub type Number = u32;

/// Reason why a message was not queued.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishError {
    /// The outbox is full until the gateway acknowledges something.
    Full,
    /// Topic, key and payload do not fit into one frame.
    TooLarge,
    /// No more topics or filters can be registered, or the name is too long.
    TooMany,
}

impl fmt::Display for PublishError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full => "the outbox is full: call drive, then try again",
            Self::TooLarge => {
                "the topic, filter, key or payload does not fit into a frame: shorten it, or raise \
                 FRAME"
            }
            Self::TooMany => {
                "the topic is not registered, or there are more than TOPICS topics or four \
                 filters: call Client::topic, raise TOPICS, or join filters with + and #"
            }
        })
    }
}

impl core::error::Error for PublishError {}

/// News for the application. The four newest are kept for `Client::event`.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The gateway took the device in. Filters that it refused have their bit set.
    Opened {
        /// Bit 0 is the first filter.
        refused_filters: u8,
    },
    /// A message left the outbox because it reached this level.
    Reached(Number, Level),
    /// A message was refused for ever and left the outbox.
    Refused(Number, Refusal),
    /// No session is possible: the gateway says so, or it proves another key than ours
    /// (`Denial::Unknown`). The client goes on trying.
    Denied(Denial),
}

/// A message for the device.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command<'c> {
    /// Number of the command.
    pub id: u32,
    /// Its topic, in UTF-8.
    pub topic: &'c [u8],
    /// Its payload.
    pub payload: &'c [u8],
}

/// The device client.
///
/// `FRAME` bytes are the largest frame in each direction, `TOPICS` the topics that can be
/// registered, and `O` keeps the messages.
#[repr(C)]
pub struct Client<'a, O = Ram<1024>, const FRAME: usize = 256, const TOPICS: usize = 8> {
    inbox: Inbox<FRAME>,
    outgoing: Outgoing<FRAME>,
    session: Session<'a, O, TOPICS>,
}

impl<'a> Client<'a> {
    /// A client of the usual size. `random` are 8 random bytes, new at each start.
    ///
    /// **Sealing needs fresh bytes.** If they repeat, messages still arrive once, but somebody who
    /// records the line and writes to it can replay a session and read the sealed messages. Only
    /// the outbox in flash guards against that, with a stored count of starts.
    pub const fn new(device: Device<'a>, random: [u8; 8]) -> Self {
        Self::with_outbox(device, random, Ram::new())
    }
}

impl<'a, O: Outbox, const FRAME: usize, const TOPICS: usize> Client<'a, O, FRAME, TOPICS> {
    /// A client with an outbox and sizes of your own. `random` are 8 random bytes, new at each
    /// start. Sealing needs them to be fresh: see [`Client::new`].
    pub const fn with_outbox(device: Device<'a>, random: [u8; 8], outbox: O) -> Self {
        const {
            assert!(FRAME >= 128 && FRAME <= crate::wire::FRAME_BYTES_MAX);
            assert!(TOPICS < crate::wire::TOPIC_UNNAMED as usize);
        }
        Self {
            inbox: Inbox::new(),
            outgoing: Outgoing::new(),
            session: Session::new(device, random, outbox),
        }
    }

    /// Registers a topic; messages then need one byte for it. Register all of them at the start,
    /// always in the same order.
    ///
    /// A waiting message knows its topic only by that order, so new firmware adds topics at the
    /// end. A message whose topic is still missing at `finish`, or 30 s into a session, is refused.
    pub fn topic(&mut self, name: &'a str) -> Result<Topic, PublishError> {
        let id = self.session.topics.len() as u8;
        if name.len() > FRAME / 2 {
            return Err(PublishError::TooLarge);
        }
        let topic = session::KnownTopic {
            name,
            is_named: false,
        };
        self.session
            .topics
            .push(topic)
            .map_err(|_| PublishError::TooMany)?;
        Ok(Topic(id))
    }

    /// Asks for the commands of a topic, or of several with `+` and `#`. At most four filters.
    /// Call it before the first `drive`.
    pub fn subscribe(&mut self, filter: &'a str) -> Result<(), PublishError> {
        if filter.len() > FILTER_BYTES_MAX
            || self.session.filters_len + filter.len() + handshake::PROOF_BYTES > FRAME
        {
            return Err(PublishError::TooLarge);
        }
        self.session.filters_len += filter.len() + 1;
        self.session
            .filters
            .push(filter)
            .map_err(|_| PublishError::TooMany)
    }

    /// Asks for the retained messages that match the filters, such as a setpoint. They come as
    /// commands, after those that wait. Call it before the first `drive`.
    pub fn request_retained(&mut self) {
        self.session.retained = Some(RetainedRequest::All);
    }

    /// Queues a message and returns its number at once. `drive` sends it.
    ///
    /// An empty key is none. The message stays in the outbox until it reached `level`.
    pub fn publish(
        &mut self,
        topic: Topic,
        key: &[u8],
        payload: &[u8],
        level: Level,
        now_ms: u64,
    ) -> Result<Number, PublishError> {
        self.check_size(topic, key, payload)?;
        self.session.now_ms = now_ms;
        self.session.wake();
        let number = self.session.outbox.next_number();
        let entry = Entry {
            number,
            topic: topic.0,
            level,
            has_key: !key.is_empty(),
            queued_ms: Some(now_ms as u32),
        };
        let key_len = [key.len() as u8];
        let key_len = if key.is_empty() {
            &[][..]
        } else {
            &key_len[..]
        };
        let pushed = self.session.outbox.push(entry, &[key_len, key, payload]);
        pushed.map_err(|_| PublishError::Full)?;
        Ok(number)
    }

    /// Checks that a message fits into one frame with its topic's name.
    fn check_size(&self, topic: Topic, key: &[u8], payload: &[u8]) -> Result<(), PublishError> {
        let topic = self.session.topics.get(usize::from(topic.0));
        let name = topic.ok_or(PublishError::TooMany)?.name;
        let len = name.len() + key.len() + payload.len();
        if key.len() > KEY_BYTES_MAX || len + outgoing::PUBLISH_BYTES + FRAME / 254 > FRAME {
            return Err(PublishError::TooLarge);
        }
        Ok(())
    }

    /// The command that waits, if there is one. Call `command_done` when it is carried out.
    pub fn command(&self) -> Option<Command<'_>> {
        match Down::parse(self.inbox.waiting()?)? {
            Down::Command { id, topic, payload } => Some(Command { id, topic, payload }),
            _ => None,
        }
    }

    /// Confirms the command, so that the gateway sends the next one.
    ///
    /// Call it after the work: a reset in between makes the command come again. The next `drive`
    /// tells the gateway, in a new session if the client has hung up. For work that resets the
    /// board, use [`Client::confirm_command`].
    pub fn command_done(&mut self) {
        if let Some(command) = self.command() {
            let id = command.id;
            self.session.note_done(id);
            self.inbox.release();
        }
    }

    /// Like `command_done`, for a command that has to be confirmed before its work, such as a
    /// reset. Copy what you need of it, call this, `drive` until `is_confirmed`, and act then.
    /// That takes two round trips.
    pub fn confirm_command(&mut self) {
        self.session.is_confirming |= self.session.has_command;
        self.command_done();
    }

    /// Whether the gateway has answered `confirm_command`.
    pub fn is_confirmed(&self) -> bool {
        !self.session.is_confirming && (self.is_open() || self.session.is_idle())
    }

    /// Makes `finish` wait for so many milliseconds for a command, and as long again after each
    /// one; 0 at first. Allow for a round trip and a write to the gateway's disk.
    pub fn wait_for_commands(&mut self, quiet_ms: u16) {
        self.session.linger_ms = quiet_ms;
    }

    /// The oldest news that the application has not seen.
    pub fn event(&mut self) -> Option<Event> {
        self.session.events.pop_front()
    }

    /// Milliseconds since 1970, if the gateway told them.
    pub fn time_ms(&self, now_ms: u64) -> Option<u64> {
        self.session
            .time_at_zero
            .map(|zero| zero.wrapping_add(now_ms))
    }

    /// Whether the outbox is empty. One in flash is read by the first `drive` or `publish`.
    pub fn is_empty(&mut self) -> bool {
        self.session.outbox.find(0).is_none()
    }

    /// Whether the session is open.
    pub fn is_open(&self) -> bool {
        self.session.is_open()
    }

    /// Hangs up as soon as the gateway has everything. `is_idle` then says that the device may
    /// sleep; the next `publish` calls again. A command that has arrived gets a second for its
    /// `command_done`.
    pub fn finish(&mut self) {
        self.session.is_finishing = true;
    }

    /// Whether the client hung up after `finish`.
    pub fn is_idle(&self) -> bool {
        self.session.is_idle() && self.outgoing.unsent().is_empty()
    }

    /// Begins a session, because the line is a new one or the device wakes up to listen.
    ///
    /// Needed after each new connection of TCP or a modem. A UART needs it never.
    pub fn connect(&mut self, now_ms: u64) {
        self.inbox.restart();
        self.outgoing.clear();
        self.session.now_ms = now_ms;
        self.session.wake();
        self.session.begin();
    }

    /// Sends the first messages of a start together with the proof, which saves a round trip.
    ///
    /// Only for devices whose `random` comes from a real random generator. If it ever returns,
    /// messages can be lost.
    pub fn trust_random(&mut self) {
        self.session.is_known = true;
    }

    /// Seconds of silence before the client asks for a sign of life; 30 at first. After three
    /// times as long it begins a new session.
    pub fn set_keep_alive(&mut self, seconds: u16) {
        self.session.keep_alive_ms = u32::from(seconds.max(1)) * 1000;
    }

    /// Address of the device on a line with many devices, 1 to 254. It then speaks only when the
    /// gateway gives it the turn.
    pub fn set_address(&mut self, address: u8) {
        self.session.link.address = Some(address);
    }

    /// Talks only to a gateway that seals the session. Otherwise the gateway decides.
    #[cfg(feature = "seal")]
    pub fn require_sealed(&mut self) {
        self.session.is_sealed_only = true;
    }

    /// Frames that came damaged, or were none.
    pub fn damaged_frames(&self) -> u32 {
        self.inbox.damaged
    }

    /// The outbox, for the C library, which sets it up after the client is made.
    #[doc(hidden)]
    pub fn outbox_mut(&mut self) -> &mut O {
        &mut self.session.outbox
    }

    /// Gives the outbox back, for a device that keeps it while it sleeps.
    pub fn into_outbox(self) -> O {
        self.session.outbox
    }

    /// Moment at which `drive` should be called again if no bytes come. Nothing: not before the
    /// next `publish`.
    pub fn next_wakeup(&mut self, now_ms: u64) -> Option<u64> {
        if !self.outgoing.unsent().is_empty() {
            return Some(now_ms + u64::from(self.session.is_stalled) * drive::STALL_MS);
        }
        self.session.now_ms = now_ms;
        let wait = self.session.until_wakeup()?;
        Some(now_ms + u64::from(wait))
    }

    /// Takes bytes from the line. `drive` does it for you.
    pub fn receive(&mut self, bytes: &[u8], now_ms: u64) {
        self.session.now_ms = now_ms;
        for byte in bytes {
            if self.inbox.push(*byte) {
                self.session.handle_frame(&mut self.inbox);
            }
        }
    }

    /// Bytes for the line. Call `sent` with the number of those that it took. `drive` does it for
    /// you.
    pub fn transmit(&mut self, now_ms: u64) -> &[u8] {
        if self.outgoing.unsent().is_empty() {
            self.outgoing.clear();
            self.session.now_ms = now_ms;
            self.session.fill(&mut self.outgoing);
        }
        self.outgoing.unsent()
    }

    /// Notes how many bytes of `transmit` the line took.
    pub fn sent(&mut self, len: usize) {
        self.outgoing.sent(len);
    }
}

/// Whether a device can have this name.
pub fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}
