//! Refusals that leave the client connected.
//!
//! A refusal in a SUBACK or PUBACK reaches only the client, and few clients report it. So refusals
//! are collected here. The connection logs them with client, topic and setting, and counts them for
//! `status`.

use std::fmt;

use bytes::Bytes;

use crate::codec::packet::Limit;
use crate::message::name;

/// The refusals of one kind since they were last logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) what: &'static str,
    /// The topic or filter of the latest refusal.
    pub(crate) about: Bytes,
    /// The setting that caused the latest refusal, or `None` if a rule of MQTT did.
    pub(crate) limit: Option<Limit>,
    pub(crate) count: u64,
}

/// The refusals that have not been logged yet, with one entry per kind.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Refusals(pub(super) Vec<Refusal>);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, name(&self.about))?;
        match &self.limit {
            Some(limit) => write!(f, ": {limit}"),
            None => Ok(()),
        }
    }
}

impl Refusals {
    pub(super) fn add(&mut self, what: &'static str, about: &Bytes, limit: Option<Limit>) {
        let existing = self.0.iter_mut().find(|refusal| refusal.what == what);
        match existing {
            Some(refusal) => {
                (refusal.about, refusal.limit) = (about.clone(), limit);
                refusal.count += 1;
            }
            None => self.0.push(Refusal {
                what,
                about: about.clone(),
                limit,
                count: 1,
            }),
        }
    }
}
