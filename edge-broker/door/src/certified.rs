//! What a client's certificate proves, and how the removal of its user ends that. Does no I/O.
//!
//! Each removal draws a random number for the name, and all of those together give its present
//! mark.
//! `certificate client` writes that into the subject, and a certificate without it is older than
//! a removal. So no clock is involved, and nobody has to know which certificates exist.

use std::collections::BTreeSet;

use base::certificate::{issuer_name, unit_name};
use serde::{Deserialize, Serialize};

/// How the name of each authority of `edge-broker certificate` begins.
pub const AUTHORITY: &str = "edge-broker authority";

/// How the organizational unit begins that holds a mark.
const UNIT: &str = "after removal ";

/// All removals of one name, as they are stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovalHistory {
    /// The number that each has drawn. When two logs are joined, the name gets those of both.
    pub drawn: BTreeSet<u64>,
}

impl RemovalHistory {
    /// The history of a name that was removed once.
    pub fn of(drawn: u64) -> RemovalHistory {
        let drawn = BTreeSet::from([drawn]);
        RemovalHistory { drawn }
    }

    /// The stand-in for a history that cannot be read, which ends every certificate.
    pub fn unreadable() -> RemovalHistory {
        RemovalHistory::of(u64::MAX)
    }

    /// The present mark. It changes with each further removal, from whichever log that comes.
    pub fn last(&self) -> Removal {
        let mark = self.drawn.iter().fold(0, |mark, drawn| mark ^ drawn);
        Removal { mark }
    }
}

/// The mark of the last removal of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The result of all numbers that were drawn so far.
    pub mark: u64,
}

impl Removal {
    /// Stands for a removal by a version before 0.10, which drew no mark.
    pub const UNMARKED: Removal = Removal { mark: 0 };

    /// The removal after which a certificate was made, if there was one.
    pub fn before(certificate: &[u8]) -> Option<Removal> {
        let mark = u64::from_str_radix(unit_name(certificate)?.strip_prefix(UNIT)?, 16).ok()?;
        Some(Removal { mark })
    }

    /// The organizational unit of the certificates that are made after this removal.
    pub fn unit_name(self) -> String {
        format!("{UNIT}{:016x}", self.mark)
    }
}

/// What a verified certificate says about its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certified {
    /// The user name.
    pub name: String,
    pub(crate) maker: Maker,
}

/// Who made a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Maker {
    /// `certificate client`, after this removal.
    Command(Option<Removal>),
    /// Another program, whose certificates have no marks.
    Other,
}

impl Certified {
    /// Reads a certificate in DER, whose client is known by `name`.
    pub(crate) fn new(name: String, certificate: &[u8]) -> Certified {
        let maker = match issuer_name(certificate) {
            Some(it) if it.starts_with(AUTHORITY) => Maker::Command(Removal::before(certificate)),
            _ => Maker::Other,
        };
        Certified { name, maker }
    }
}

impl Maker {
    /// Whether the certificate is known to be older than the `last` removal of its user.
    pub(crate) fn is_ended_by(self, last: Option<Removal>) -> bool {
        matches!(self, Maker::Command(before) if last.is_some() && before != last)
    }
}
