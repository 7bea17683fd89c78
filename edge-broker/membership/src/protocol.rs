//! The messages between a gateway that wants to join and a member of the site, in postcard.

use edge_site::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The request with which a copy of a member's data folder reports that it is running. It is not a
/// valid [`Proven`].
pub const COPY_NOTICE: &[u8] = b"copy of a member";

/// The suffix of the refusal for a gateway that has another member's key. That gateway then
/// generates a new key.
pub const SAME_KEY: &str =
    "it has the same key, as a copied card: remove the data folder of the copy";

/// The refusal of a request that a gateway cannot decode.
pub const OTHER_VERSION: &str =
    "its version is another one: update edge-broker on the older gateway";

/// The prefix of a request for a page of accounts. It is followed by the id of the last account
/// received. No postcard integer begins with these bytes, so it cannot be mistaken for a
/// [`JoinRequest`].
pub const ACCOUNTS_REQUEST: &[u8] = &[0xff; 10];

/// A message, and the proof that its sender knows the secret of the invitation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Proven {
    /// The proof. It is empty if the sender is already a member, whose key is enough.
    pub proof: Vec<u8>,
    /// A [`JoinRequest`] or an [`ACCOUNTS_REQUEST`], or the answer to one.
    pub message: Vec<u8>,
}

/// A gateway's request to join the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The gateway's new store.
    pub store_id: u64,
    /// The requested gateway name. With `None`, a name is derived from `host`.
    pub name: Option<String>,
    /// The host name of the gateway's machine.
    pub host: String,
    /// The name of the member that the gateway replaces.
    pub replaces: Option<String>,
    /// The `HOST:PORT` addresses at which the other gateways can reach it.
    pub addresses: Vec<String>,
}

/// The response to a [`JoinRequest`]. A refusal is a message with the reason and a remedy.
pub type Answer = Result<Welcome, String>;

/// The response to a gateway that has been admitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The site's id, which only members know.
    pub site_id: u128,
    /// The site's name.
    pub site_name: String,
    /// The new member's name in the site.
    pub name: String,
    /// All members by store id, including the new one.
    pub members: Vec<(u64, Member)>,
}

/// Encodes a message.
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    // Encoding plain data fails only on a bug. The receiver then cannot decode the empty message.
    postcard::to_vec(message).unwrap_or_default()
}

/// Decodes a message. Returns `None` if it is truncated or from an incompatible version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}
