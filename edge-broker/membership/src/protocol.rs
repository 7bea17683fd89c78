//! The messages between a gateway that wants to join and a member of the site, in postcard.

use edge_site::Member;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The request with which a copy of a member's data folder says that it runs. It is no [`Proven`],
/// so version 0.2.0 ignores it.
pub const COPY_NOTICE: &[u8] = b"copy of a member";

/// The end of the refusal for a gateway that has the key of another member. Version 0.2.0 sends the
/// same words, and shows them as they are. Later versions make a new key instead.
pub const SAME_KEY: &str =
    "it has the same key, as a copied card: remove the data folder of the copy";

/// The refusal of a request that a gateway cannot decode.
pub const OTHER_VERSION: &str =
    "its version is another one: update edge-broker on the older gateway";

/// The start of the request for a page of accounts, which the id of the last known one follows. No
/// number begins like this, so a version before 0.6 cannot take it for a [`JoinRequest`].
pub const ACCOUNTS_REQUEST: &[u8] = &[0xff; 10];

/// A message, and the proof that its sender knows the secret of the invitation.
#[derive(Debug, Serialize, Deserialize)]
pub struct Proven {
    /// Empty where the keys alone prove it: the sender is a member already.
    pub proof: Vec<u8>,
    /// A [`JoinRequest`] or an [`ACCOUNTS_REQUEST`], or the answer to one.
    pub message: Vec<u8>,
}

/// A gateway wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// The gateway's new store.
    pub store_id: u64,
    /// The name that it wants to have. `None` means one like `host`.
    pub name: Option<String>,
    /// Name of its machine.
    pub host: String,
    /// The member whose place it takes.
    pub replaces: Option<String>,
    /// `HOST:PORT` of its door for the others.
    pub addresses: Vec<String>,
}

/// The answer to a [`JoinRequest`]: who is there, or why not, in words with a remedy.
pub type Answer = Result<Welcome, String>;

/// The gateway is a member now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The number that only members know.
    pub site_id: u128,
    /// The site's name.
    pub site_name: String,
    /// The name that it has there.
    pub name: String,
    /// All members by store id, itself included.
    pub members: Vec<(u64, Member)>,
}

/// Bytes of a message.
pub fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    // Plain data into memory: it fails only on a bug of ours, and then nobody understands it.
    postcard::to_stdvec(message).unwrap_or_default()
}

/// The message; none if it is not whole, or of another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes).ok()
}
