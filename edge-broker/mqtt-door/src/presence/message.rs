//! The format of presence messages: a JSON payload for subscribers, and a header for the gateways.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;

/// The reason why a client is offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OfflineReason {
    /// The client sent DISCONNECT.
    Disconnect,
    /// The client's connection ended without a DISCONNECT.
    Closed,
    /// A new connection with the same client id is taking over. Subscribers see this as `closed`.
    #[serde(rename = "closed")]
    TakenOver,
    /// The client was silent for too long.
    KeepAlive,
    /// An operator disconnected the client or revoked its login.
    Kicked,
    /// The client broke a rule of the protocol, or reached a limit.
    Error,
    /// The client's gateway stopped or failed.
    GatewayLost,
}

/// The header that identifies a retained record as a presence message, even after the settings have
/// changed. Its stored format is `ONLINE/GATEWAY/RAN_MS`, followed by `/USER` if there is a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mark {
    pub(crate) is_online: bool,
    /// The store id of the gateway that published the message.
    pub(crate) gateway: u64,
    /// The running time of the site at that moment.
    pub(crate) ran_ms: u64,
    pub(crate) user: Option<Arc<str>>,
}

impl Mark {
    /// Reads the text that `Display` writes.
    pub(crate) fn parse(text: &[u8]) -> Option<Mark> {
        let mut parts = str::from_utf8(text).ok()?.splitn(4, '/');
        Some(Mark {
            is_online: parts.next()? == "1",
            gateway: parts.next()?.parse().ok()?,
            ran_ms: parts.next()?.parse().ok()?,
            user: parts.next().map(Arc::from),
        })
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let online = u8::from(self.is_online);
        write!(out, "{online}/{}/{}", self.gateway, self.ran_ms)?;
        self.user.iter().try_for_each(|user| write!(out, "/{user}"))
    }
}

/// The next message about a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Update {
    pub(crate) mark: Mark,
    /// The store id of the gateway at which the client is or was.
    pub(crate) gateway: u64,
    pub(crate) time_ms: i64,
    /// Why the client is offline, or `None` if it is online.
    pub(crate) reason: Option<OfflineReason>,
}

#[derive(Serialize)]
struct Payload<'a> {
    online: bool,
    client: &'a str,
    user: Option<&'a str>,
    gateway: &'a str,
    time_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<OfflineReason>,
}

impl Update {
    /// The JSON that subscribers get. `gateway` is the name of [`Update::gateway`].
    pub(crate) fn payload(&self, client: &[u8], gateway: &str) -> Bytes {
        let payload = Payload {
            online: self.mark.is_online,
            client: &String::from_utf8_lossy(client),
            user: self.mark.user.as_deref(),
            gateway,
            time_ms: self.time_ms,
            reason: self.reason,
        };
        let json = serde_json::to_vec(&payload);
        json.expect("texts and numbers can be written").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_keeps_its_stored_form() {
        for (text, user) in [("1/7/900", None), ("1/7/900/a/b", Some("a/b"))] {
            let mark = Mark::parse(text.as_bytes()).unwrap();
            assert_eq!((mark.is_online, mark.gateway, mark.ran_ms), (true, 7, 900));
            assert_eq!(mark.user.as_deref(), user);
            assert_eq!(mark.to_string(), text);
        }
        assert_eq!(Mark::parse(b"1/7"), None);
    }
}
