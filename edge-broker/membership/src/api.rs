//! The requests and responses of the `site` commands: invite, join and remove.

use host::failure::Refusal;
use serde::{Deserialize, Serialize};

/// The request of `site invite`, which allows one more gateway to join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteToSite {
    /// Name of this gateway, if the site is founded now. `None` means the name of its machine.
    pub name: Option<String>,
}

/// An invitation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invited {
    /// The secret token for `site join`. It admits one gateway.
    pub token: String,
    /// How long the token is valid, in seconds.
    pub valid_s: u64,
    /// The site's name.
    pub site: String,
    /// Names of its gateways.
    pub gateways: Vec<String>,
}

/// The request of `site join`, which makes this gateway join a site.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSite {
    /// The token that `site invite` printed.
    pub token: String,
    /// The name that this gateway should have in the site.
    pub name: Option<String>,
    /// The name of the member that this gateway replaces.
    pub replaces: Option<String>,
    /// Whether to drop the messages that only this gateway has.
    pub forget: bool,
}

/// A change that a join would mean for clients.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinWarning {
    /// The change, and the clients that it concerns.
    pub text: String,
    /// The remedy.
    pub fix: String,
}

/// A progress report during a join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum JoinStep {
    /// The site has admitted the gateway.
    Welcome {
        /// The site's name.
        site: String,
        /// The gateway's name in the site.
        name: String,
    },
    /// A notice for the operator.
    Note {
        /// One sentence.
        text: String,
        /// The remedy.
        fix: String,
    },
    /// How much of the log has been copied.
    Copied {
        /// The bytes copied so far.
        bytes: u64,
        /// The total bytes to copy, or 0 if not known yet.
        bytes_total: u64,
    },
    /// The gateway starts again, with the site's log.
    Restarting {
        /// The number of messages that only this gateway has.
        own: u64,
        /// Whether these messages are dropped. Otherwise they go to the site's log.
        forget: bool,
    },
    /// The gateway did not join.
    Refused(Refusal),
}

/// The request of `site remove`, which removes a gateway by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveFromSite {
    /// The gateway's name.
    pub name: String,
}

/// A copy of a site's log that is in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joining {
    /// The site's name.
    pub site: String,
    /// The bytes copied so far.
    pub bytes: u64,
    /// The total bytes to copy, or 0 if not known yet.
    pub bytes_total: u64,
}
