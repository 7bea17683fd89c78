//! The device side of the protocol. A `Client` queues messages and receives commands, and its
//! `drive` method does all the I/O.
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
    /// The device's name, 1 to 32 bytes, as registered with the gateway.
    pub name: &'a str,
    /// Key that only this device and its gateway know. It is never sent.
    pub key: Key,
}

/// A topic that was registered with `Client::topic`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic(u8);

impl Topic {
    /// Returns the topic with the given index. Topics are numbered from 0 in the order of
    /// registration.
    pub const fn by_id(id: u8) -> Self {
        Self(id)
    }

    /// Returns the topic's index, as used by `by_id`.
    pub const fn id(self) -> u8 {
        self.0
    }
}

/// The sequence number of a message, which identifies it in an `Event`.
pub type Number = u32;

/// Reason why a message was not queued.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishError {
    /// The outbox is full until the gateway acknowledges something.
    Full,
    /// Topic, key and payload do not fit into one frame.
    TooLarge,
    /// No more topics or filters can be registered, or the topic is not registered.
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

/// An event for the application. The four most recent ones are queued for `Client::event`.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The gateway has accepted the session.
    Opened {
        /// A bit mask of the filters that the gateway refused. Bit 0 is the first filter.
        refused_filters: u8,
    },
    /// A message left the outbox because it reached this level.
    Reached(Number, Level),
    /// A message was permanently refused and removed from the outbox.
    Refused(Number, Refusal),
    /// No session could be opened, because the gateway denied it or has a different key
    /// (`Denial::Unknown`). The client keeps retrying.
    Denied(Denial),
}

/// A message for the device.
#[cfg_attr(feature = "defmt", derive(defmt::Format))]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Command<'c> {
    /// The command's sequence number.
    pub id: u32,
    /// The topic, in UTF-8.
    pub topic: &'c [u8],
    /// The payload.
    pub payload: &'c [u8],
}

/// The device client.
///
/// `FRAME` is the maximum frame size in bytes in each direction, `TOPICS` is the maximum number of
/// registered topics, and `O` is the outbox that stores the messages.
#[repr(C)]
pub struct Client<'a, O = Ram<1024>, const FRAME: usize = 256, const TOPICS: usize = 8> {
    inbox: Inbox<FRAME>,
    outgoing: Outgoing<FRAME>,
    session: Session<'a, O, TOPICS>,
}

impl<'a> Client<'a> {
    /// Creates a client with the default sizes. `random` must be 8 random bytes, fresh at each
    /// start.
    ///
    /// **Sealing (encryption) needs fresh bytes.** If they repeat, messages are still delivered
    /// once, but an attacker who can record and write to the line can replay a session and read the
    /// sealed messages. Only the flash outbox guards against that, with a persistent start counter.
    pub const fn new(device: Device<'a>, random: [u8; 8]) -> Self {
        Self::with_outbox(device, random, Ram::new())
    }
}

impl<'a, O: Outbox, const FRAME: usize, const TOPICS: usize> Client<'a, O, FRAME, TOPICS> {
    /// Creates a client with a custom outbox and sizes. `random` must be 8 random bytes, fresh at
    /// each start. Sealing depends on that: see [`Client::new`].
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

    /// Registers a topic, so that messages can refer to it with one byte. Register all topics at
    /// start-up, in any order.
    ///
    /// A queued message knows its topic by a checksum of the name. It is refused if that name is
    /// still unregistered at `finish`, or 30 s into a session.
    pub fn topic(&mut self, name: &'a str) -> Result<Topic, PublishError> {
        let id = self.session.topics.len() as u8;
        if name.len() > FRAME / 2 {
            return Err(PublishError::TooLarge);
        }
        let topic = session::KnownTopic {
            name,
            name_sent: false,
        };
        self.session
            .topics
            .push(topic)
            .map_err(|_| PublishError::TooMany)?;
        Ok(Topic(id))
    }

    /// Subscribes to the commands that match `filter`, which may contain `+` and `#`. There can be
    /// up to four filters. A filter that the client already has changes nothing.
    ///
    /// In the middle of a session, the client starts a new one to tell the gateway. The commands
    /// that wait for the filter are kept until the device has run without it for ten minutes, or
    /// for 30 s if they hold up others.
    pub fn subscribe(&mut self, filter: &'a str) -> Result<(), PublishError> {
        if self.session.filters.contains(&filter) {
            return Ok(());
        }
        if filter.len() > FILTER_BYTES_MAX
            || self.session.filters_len + filter.len() + handshake::PROOF_BYTES > FRAME
        {
            return Err(PublishError::TooLarge);
        }
        let session = &mut self.session;
        let pushed = session.filters.push(filter);
        pushed.map_err(|_| PublishError::TooMany)?;
        session.filters_len += filter.len() + 1;
        session.retained = session.retained.and(Some(RetainedRequest::All));
        session.renew();
        Ok(())
    }

    /// Requests the retained messages that match the filters, such as a setpoint. They arrive as
    /// commands, after any that are already queued. They all come again after a later `subscribe`.
    pub fn request_retained(&mut self) {
        let before = self.session.retained.replace(RetainedRequest::All);
        if before.is_none() {
            self.session.renew();
        }
    }

    /// Queues a message and returns its number at once. `drive` sends it.
    ///
    /// An empty `key` means no key. The message stays in the outbox until it has reached `level`.
    pub fn publish(
        &mut self,
        topic: Topic,
        key: &[u8],
        payload: &[u8],
        level: Level,
        now_ms: u64,
    ) -> Result<Number, PublishError> {
        let name = self.check_size(topic, key, payload)?;
        self.session.now_ms = now_ms;
        self.session.wake();
        let number = self.session.outbox.next_number();
        let entry = Entry {
            number,
            topic: session::topic_checksum(name),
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

    /// Checks that a message fits into one frame with its topic's name, and returns that name.
    fn check_size(
        &self,
        topic: Topic,
        key: &[u8],
        payload: &[u8],
    ) -> Result<&'a str, PublishError> {
        let topic = self.session.topics.get(usize::from(topic.0));
        let name = topic.ok_or(PublishError::TooMany)?.name;
        let len = name.len() + key.len() + payload.len();
        if key.len() > KEY_BYTES_MAX || len + outgoing::PUBLISH_BYTES + FRAME / 254 > FRAME {
            return Err(PublishError::TooLarge);
        }
        Ok(name)
    }

    /// Returns the pending command, if any. Call `command_done` once it has been carried out.
    pub fn command(&self) -> Option<Command<'_>> {
        match Down::parse(self.inbox.pending_command()?)? {
            Down::Command { id, topic, payload } => Some(Command { id, topic, payload }),
            _ => None,
        }
    }

    /// Confirms the command, so that the gateway sends the next one.
    ///
    /// Call this after carrying out the command, so that it is redelivered if the device resets
    /// first. The next `drive` sends the confirmation, opening a new session if necessary. For a
    /// command that resets the board, use [`Client::confirm_command`].
    pub fn command_done(&mut self) {
        if let Some(command) = self.command() {
            let id = command.id;
            self.session.note_done(id);
            self.inbox.release();
        }
    }

    /// Like `command_done`, but for a command that must be confirmed before it is carried out, such
    /// as a reset. Copy what you need from the command, call this, call `drive` until
    /// `is_confirmed` is true, and only then act. This takes two round trips.
    pub fn confirm_command(&mut self) {
        self.session.is_confirming |= self.session.has_command;
        self.command_done();
    }

    /// Whether the gateway has answered `confirm_command`.
    pub fn is_confirmed(&self) -> bool {
        !self.session.is_confirming && (self.is_open() || self.session.is_idle())
    }

    /// Makes `finish` wait until no command has arrived for `quiet_ms`. The default is 0. Allow for
    /// a round trip and a write to the gateway's disk.
    pub fn wait_for_commands(&mut self, quiet_ms: u16) {
        self.session.linger_ms = quiet_ms;
    }

    /// Removes and returns the oldest queued event.
    pub fn event(&mut self) -> Option<Event> {
        self.session.events.pop_front()
    }

    /// Returns the Unix time in milliseconds, if the gateway has sent its time.
    pub fn time_ms(&self, now_ms: u64) -> Option<u64> {
        self.session
            .time_at_zero
            .map(|zero| zero.wrapping_add(now_ms))
    }

    /// Whether the outbox is empty. A flash outbox is not loaded until the first `drive` or
    /// `publish`.
    pub fn is_empty(&mut self) -> bool {
        self.session.outbox.find(0).is_none()
    }

    /// Whether the session is open.
    pub fn is_open(&self) -> bool {
        self.session.is_open()
    }

    /// Closes the session as soon as the gateway has all messages. The device may sleep once
    /// `is_idle` is true, and the next `publish` opens a new session. If a command is pending, the
    /// client waits up to a second for `command_done`.
    pub fn finish(&mut self) {
        self.session.is_finishing = true;
    }

    /// Whether the session has closed after `finish`.
    pub fn is_idle(&self) -> bool {
        self.session.is_idle() && self.outgoing.unsent().is_empty()
    }

    /// Starts a new session, after reconnecting or when the device wakes up to receive commands.
    ///
    /// Call this after each new TCP or modem connection. A UART does not need it.
    pub fn connect(&mut self, now_ms: u64) {
        self.inbox.restart();
        self.outgoing.clear();
        self.session.now_ms = now_ms;
        self.session.wake();
        self.session.begin();
    }

    /// Sends the first messages after a start together with the handshake's PROOF frame, which
    /// saves a round trip.
    ///
    /// Use this only if `random` comes from a true random generator. If its value ever repeats,
    /// messages can be refused or lost.
    pub fn trust_random(&mut self) {
        self.session.is_known = true;
    }

    /// Sets the number of seconds of silence after which the client sends a ping. The default
    /// is 30. After three times as long, both ends give the session up.
    ///
    /// Gateways before 0.7 ignore the value and end a session after 90 s of silence, so stay below
    /// that with them. Otherwise commands wait until the client next sends something.
    pub fn set_keep_alive(&mut self, seconds: u16) {
        let keep_alive_ms = u32::from(seconds.max(1)) * 1000;
        if self.session.keep_alive_ms != keep_alive_ms {
            self.session.keep_alive_ms = keep_alive_ms;
            self.session.renew();
        }
    }

    /// Sets the device's address on a shared bus, from 1 to 254. The device then transmits only
    /// when the gateway polls it.
    pub fn set_address(&mut self, address: u8) {
        self.session.link.address = Some(address);
    }

    /// Refuses sessions that are not sealed (encrypted). By default, the gateway decides whether to
    /// seal.
    #[cfg(feature = "seal")]
    pub fn require_sealed(&mut self) {
        self.session.is_sealed_only = true;
    }

    /// Returns the number of corrupt or invalid frames received.
    pub fn damaged_frames(&self) -> u32 {
        self.inbox.damaged
    }

    /// The outbox, for the C library, which sets it up after the client is made.
    #[doc(hidden)]
    pub fn outbox_mut(&mut self) -> &mut O {
        &mut self.session.outbox
    }

    /// Consumes the client and returns its outbox, for a device that preserves it during sleep.
    pub fn into_outbox(self) -> O {
        self.session.outbox
    }

    /// Returns when `drive` should next be called if no bytes arrive. `None` means that there is
    /// nothing to do until the next `publish`.
    pub fn next_wakeup(&mut self, now_ms: u64) -> Option<u64> {
        if !self.outgoing.unsent().is_empty() {
            return Some(now_ms + u64::from(self.session.is_stalled) * drive::STALL_MS);
        }
        self.session.now_ms = now_ms;
        let wait = self.session.until_wakeup()?;
        Some(now_ms + u64::from(wait))
    }

    /// Processes bytes received from the line. `drive` calls this for you.
    pub fn receive(&mut self, bytes: &[u8], now_ms: u64) {
        self.session.now_ms = now_ms;
        for byte in bytes {
            if self.inbox.push(*byte) {
                self.session.handle_frame(&mut self.inbox);
            }
        }
    }

    /// Returns the bytes to write to the line. Then call `sent` with the number that were written.
    /// `drive` does both for you.
    pub fn transmit(&mut self, now_ms: u64) -> &[u8] {
        if self.outgoing.unsent().is_empty() {
            self.outgoing.clear();
            self.session.now_ms = now_ms;
            self.session.fill(&mut self.outgoing);
        }
        self.outgoing.unsent()
    }

    /// Records that `len` bytes from `transmit` were written.
    pub fn sent(&mut self, len: usize) {
        self.outgoing.sent(len);
    }
}

/// Whether `name` is a valid device name.
pub fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
}
