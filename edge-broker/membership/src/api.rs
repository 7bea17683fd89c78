//! The requests and responses of the `site` commands: invite, join and remove.

use host::failure::Refusal;
use serde::{Deserialize, Serialize};

/// One more gateway may join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InviteToSite {
    /// Name of this gateway, if the site is founded now. `None` means the name of its machine.
    pub name: Option<String>,
}

/// An invitation.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invited {
    /// For `site join`: a secret, good for one gateway.
    pub token: String,
    /// Seconds for which it is good.
    pub valid_s: u64,
    /// The site's name.
    pub site: String,
    /// Names of its gateways.
    pub gateways: Vec<String>,
}

/// This gateway wants to join a site.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinSite {
    /// The last word that `site invite` printed.
    pub token: String,
    /// The name that it wants to have there.
    pub name: Option<String>,
    /// The member whose place it takes.
    pub replaces: Option<String>,
    /// Messages that only this gateway has are dropped.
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

/// A step of joining.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "step", rename_all = "kebab-case")]
pub enum JoinStep {
    /// The site takes it in.
    Welcome {
        /// The site's name.
        site: String,
        /// The name that it has there.
        name: String,
    },
    /// Something to know.
    Note {
        /// One sentence.
        text: String,
        /// The remedy.
        fix: String,
    },
    /// How much of the log has been copied.
    Copied {
        /// Bytes.
        bytes: u64,
        /// Of so many. 0 means not known yet.
        bytes_total: u64,
    },
    /// The gateway starts again, with the site's log.
    Restarting {
        /// Messages that only this gateway has.
        own: u64,
        /// Whether these messages are dropped. Otherwise they go to the site's log.
        forget: bool,
    },
    /// The gateway did not join.
    Refused(Refusal),
}

/// A gateway to be taken out, by its name.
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
    /// Copied.
    pub bytes: u64,
    /// All. 0 means not known yet.
    pub bytes_total: u64,
}
