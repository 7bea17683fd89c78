//! Parses `mosquitto.db`, in which Mosquitto persists messages and sessions. It supports format
//! versions 5 and 6, which Mosquitto 1.6 and 2 write. This module does no I/O.
//!
//! ```text
//! 15 bytes that name it    checksum, always 0    version
//! kind    length    content                                    repeated to the end
//! ```
//! Integers of up to four bytes are big-endian. Those of eight bytes (message ids and times) are in
//! the writer's native byte order, which is little-endian on ARM and x86.
//!
//! Strings borrow from the file, so a corrupt length cannot cause an allocation.

use std::collections::BTreeMap;
use std::fmt;

/// Everything in the file that a gateway can use.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Database<'f> {
    /// Whether Mosquitto wrote the database at shutdown, rather than while running.
    pub is_final: bool,
    /// The stored messages by id. Ids increase with each message.
    pub messages: BTreeMap<u64, Message<'f>>,
    /// The clients with persistent sessions.
    pub clients: Vec<Client<'f>>,
    /// The subscriptions of those clients.
    pub subscriptions: Vec<Subscription<'f>>,
    /// The queued and in-flight messages of those clients.
    pub in_flight: Vec<InFlight<'f>>,
    /// Ids of retained messages.
    pub retained: Vec<u64>,
}

impl Database<'_> {
    /// Marks the clients with these ids as bridges. Newer versions of Mosquitto store a bridge with
    /// a `local_clientid` just like a client on a Unix socket.
    pub fn note_bridges(&mut self, ids: &[&str]) {
        for client in &mut self.clients {
            client.is_bridge |= ids.contains(&client.id);
        }
    }
}

/// A message.
#[derive(Debug, PartialEq, Eq)]
pub struct Message<'f> {
    /// MQTT topic.
    pub topic: &'f str,
    /// Payload.
    pub payload: &'f [u8],
    /// The QoS with which the message was published.
    pub qos: u8,
    /// The message was published with the retain flag.
    pub retain: bool,
    /// The properties, encoded as in an MQTT 5 PUBLISH with their length first. Empty if there are
    /// none.
    pub properties: &'f [u8],
    /// The id of the client that published it.
    pub sender: &'f str,
    /// The Unix time in seconds at which the message expires, or 0 if it never does.
    pub expires_s: i64,
}

/// A client with a session.
#[derive(Debug, PartialEq, Eq)]
pub struct Client<'f> {
    /// The client's id.
    pub id: &'f str,
    /// How many seconds the session outlives the client's connection. `u32::MAX` means forever.
    pub expiry_s: u32,
    /// The Unix time in seconds at which the session expires, or 0 if that is unknown or never.
    pub ends_s: i64,
    /// The client is the local end of one of Mosquitto's own bridges. The file does not always
    /// tell: see [`Database::note_bridges`].
    pub is_bridge: bool,
}

/// A filter that a client subscribed to.
#[derive(Debug, PartialEq, Eq)]
pub struct Subscription<'f> {
    /// The id of the client.
    pub client: &'f str,
    /// The filter.
    pub filter: &'f str,
    /// The subscription options byte, as in SUBSCRIBE (MQTT 5 §3.8.3.1).
    pub options: u8,
    /// The subscription's identifier. 0 means none.
    pub id: u32,
}

/// A message that has not yet been delivered to a client, or a QoS 2 message from a client that has
/// not yet been released.
#[derive(Debug, PartialEq, Eq)]
pub struct InFlight<'f> {
    /// The id of the client.
    pub client: &'f str,
    /// The id of the message.
    pub message: u64,
    /// Packet id. 0 means that it was not sent yet.
    pub pkid: u16,
    /// The QoS of the delivery to the client.
    pub qos: u8,
    /// The message came from the client.
    pub is_incoming: bool,
}

/// The reason why a file cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreadable {
    /// The file does not begin like a Mosquitto file.
    Foreign,
    /// The file has an unsupported format version.
    Version(u32),
    /// The field at this byte offset extends past the end of its chunk, or is not valid UTF-8.
    Damaged(usize),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreadable::Foreign => f.write_str("this is no database of Mosquitto"),
            Unreadable::Version(version) => write!(
                f,
                "only versions 5 and 6 of Mosquitto's database can be read, this is version \
                 {version}"
            ),
            Unreadable::Damaged(at) => write!(f, "the database is damaged at byte {at}"),
        }
    }
}

impl Unreadable {
    /// Returns advice on how to get a readable file.
    pub fn remedy(&self) -> &'static str {
        match self {
            Unreadable::Foreign => "name the file mosquitto.db in its persistence_location",
            Unreadable::Version(0..=4) => {
                "start it once with Mosquitto 2 and stop that: it writes the file anew"
            }
            Unreadable::Version(_) => "look for a newer edge-broker",
            Unreadable::Damaged(_) => {
                "if mosquitto still starts with it, stop that again: it writes the file anew"
            }
        }
    }
}

const MAGIC: &[u8; 15] = b"\x00\xb5\x00mosquitto db";

/// Reads a whole file.
pub fn read(file: &[u8]) -> Result<Database<'_>, Unreadable> {
    let mut cursor = Cursor { file, at: 0 };
    if cursor.array() != Ok(*MAGIC) {
        return Err(Unreadable::Foreign);
    }
    let _checksum = cursor.u32()?;
    let version = cursor.u32()?;
    if !(5..=6).contains(&version) {
        return Err(Unreadable::Version(version));
    }
    let mut database = Database::default();
    while cursor.at < file.len() {
        let (kind, mut chunk) = cursor.chunk()?;
        match kind {
            1 => database.is_final = chunk.is_final()?,
            2 => {
                let (id, message) = chunk.message()?;
                database.messages.insert(id, message);
            }
            3 => database.in_flight.push(chunk.in_flight()?),
            4 => database.retained.push(chunk.u64()?),
            5 => database.subscriptions.push(chunk.subscription()?),
            6 => database.clients.push(chunk.client(version)?),
            // Skip unknown kinds of chunk, as Mosquitto does.
            _ => {}
        }
    }
    Ok(database)
}

/// A read cursor. `file` is cut off at the end of the chunk being read.
struct Cursor<'f> {
    file: &'f [u8],
    at: usize,
}

impl<'f> Cursor<'f> {
    fn take(&mut self, count: usize) -> Result<&'f [u8], Unreadable> {
        let rest = self.file.get(self.at..).unwrap_or_default();
        let taken = rest.get(..count).ok_or(Unreadable::Damaged(self.at))?;
        self.at += count;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Unreadable> {
        let at = self.at;
        let taken = self.take(N)?.first_chunk();
        taken.copied().ok_or(Unreadable::Damaged(at))
    }

    fn u8(&mut self) -> Result<u8, Unreadable> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Result<u16, Unreadable> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, Unreadable> {
        self.array().map(u32::from_be_bytes)
    }

    fn u64(&mut self) -> Result<u64, Unreadable> {
        self.array().map(u64::from_le_bytes)
    }

    fn seconds(&mut self) -> Result<i64, Unreadable> {
        self.array().map(i64::from_le_bytes)
    }

    fn text(&mut self, bytes: u16) -> Result<&'f str, Unreadable> {
        let at = self.at;
        let text = std::str::from_utf8(self.take(bytes.into())?);
        text.map_err(|_| Unreadable::Damaged(at))
    }

    /// Returns the kind of the next chunk and a cursor over its content.
    fn chunk(&mut self) -> Result<(u32, Cursor<'f>), Unreadable> {
        let (kind, length) = (self.u32()?, self.u32()?);
        let at = self.at;
        self.take(length as usize)?;
        let file = &self.file[..self.at];
        Ok((kind, Cursor { file, at }))
    }

    /// Skips to the last `bytes` bytes of the chunk, past any platform-dependent padding after the
    /// numeric fields.
    fn skip_to_last(&mut self, bytes: usize) -> Result<(), Unreadable> {
        let last = self.file.len().checked_sub(bytes);
        let last = last.filter(|last| *last >= self.at);
        self.at = last.ok_or(Unreadable::Damaged(self.at))?;
        Ok(())
    }

    fn is_final(&mut self) -> Result<bool, Unreadable> {
        let _last_id = self.u64()?;
        Ok(self.u8()? != 0)
    }

    fn message(&mut self) -> Result<(u64, Message<'f>), Unreadable> {
        let (id, expires_s) = (self.u64()?, self.seconds()?);
        let payload_bytes = self.u32()?;
        let _pkid = self.u16()?;
        let (sender_bytes, user_bytes, topic_bytes) = (self.u16()?, self.u16()?, self.u16()?);
        let _port = self.u16()?;
        let (qos, retain) = (self.u8()?, self.u8()? != 0);
        let sender = self.text(sender_bytes)?;
        let _user = self.take(user_bytes.into())?;
        let message = Message {
            topic: self.text(topic_bytes)?,
            payload: self.take(payload_bytes as usize)?,
            qos,
            retain,
            properties: &self.file[self.at..],
            sender,
            expires_s,
        };
        Ok((id, message))
    }

    fn in_flight(&mut self) -> Result<InFlight<'f>, Unreadable> {
        let message = self.u64()?;
        let (pkid, client_bytes) = (self.u16()?, self.u16()?);
        let (qos, _state, _flags) = (self.u8()?, self.u8()?, self.u8()?);
        let is_incoming = self.u8()? == 0;
        Ok(InFlight {
            client: self.text(client_bytes)?,
            message,
            pkid,
            qos,
            is_incoming,
        })
    }

    fn subscription(&mut self) -> Result<Subscription<'f>, Unreadable> {
        let id = self.u32()?;
        let (client_bytes, filter_bytes) = (self.u16()?, self.u16()?);
        let (qos, options) = (self.u8()?, self.u8()?);
        self.skip_to_last(usize::from(client_bytes) + usize::from(filter_bytes))?;
        Ok(Subscription {
            client: self.text(client_bytes)?,
            filter: self.text(filter_bytes)?,
            options: options | qos,
            id,
        })
    }

    fn client(&mut self, version: u32) -> Result<Client<'f>, Unreadable> {
        let (ends_s, expiry_s) = (self.seconds()?, self.u32()?);
        let (_last_pkid, id_bytes) = (self.u16()?, self.u16()?);
        let (port, user_bytes) = match version {
            5 => (None, 0),
            _ => (Some(self.u16()?), self.u16()?),
        };
        self.skip_to_last(usize::from(id_bytes) + usize::from(user_bytes))?;
        let id = self.text(id_bytes)?;
        // A bridge has port 0, because it uses no listener. Version 5 stores no port. Older
        // versions of Mosquitto also give a bridge an expiry of 0, which no kept session has.
        let is_bridge = match port {
            Some(port) => port == 0 && (id.starts_with("local.") || expiry_s == 0),
            None => id.starts_with("local.") && expiry_s == 0,
        };
        Ok(Client {
            id,
            expiry_s,
            ends_s,
            is_bridge,
        })
    }
}

#[cfg(test)]
mod tests;
