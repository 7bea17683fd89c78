//! Log messages about a connection. Each appears at most once per client and `log.repeat_s`.

use std::fmt;

use door::departures::Departure;

use super::{Connection, Transport};
use crate::codec::packet::Publish;
use crate::message::name;
use crate::protocol::{Cause, Close, MEMORY_BYTES_MAX};

impl<S: Transport> Connection<S> {
    pub(super) fn name(&self) -> String {
        name(self.protocol.sender())
    }

    /// Whether to log this message for the client. Returns false if it was logged recently.
    pub(super) fn should_log(&self, what: &'static str) -> bool {
        let client_id = self.protocol.sender();
        self.hub.monitor.should_log(client_id, what)
    }

    /// Logs and counts the refusals that did not close the connection.
    pub(super) fn log_refusals(&mut self) {
        for refusal in self.protocol.take_refusals() {
            if let Some(limit) = &refusal.limit {
                self.hub.monitor.count_limit(limit.key, refusal.count);
                if limit.key == MEMORY_BYTES_MAX {
                    self.hub.site.memory().note_refusal("a subscription");
                }
            }
            if self.should_log(refusal.what) {
                let access = self.protocol.session().access.as_ref();
                let user = access.and_then(|access| access.user());
                let user = user.map_or_default(|user| format!(" (user {user})"));
                log::warn!("client {}{user}: {refusal}", self.name());
            }
        }
    }

    /// Logs a refusal. `publish` is the first refused message, if that is known.
    pub(super) fn log_refused(&self, publish: Option<&Publish>, why: &impl fmt::Display) {
        if self.should_log("refused") {
            let to = publish.map_or_default(|publish| format!(" to {}", name(&publish.topic)));
            log::warn!("client {}: publish{to} refused: {why}", self.name());
        }
    }

    /// Adds the client to the list of recent departures.
    fn note_departure(&self, close: &Close) {
        let Some(registered) = &self.registered else {
            return;
        };
        let access = self.protocol.session().access.as_ref();
        let user = access.and_then(|access| access.user()).map(str::as_bytes);
        let client_id = self.protocol.sender();
        let departure = Departure::new(client_id, user, &registered.peer, &close.why);
        self.hub.monitor.departures.note(departure);
    }

    pub(super) fn log_close(&self, close: &Close) {
        // Answered HTTP requests would push all other clients off the list.
        if self.protocol.sender.is_none() || close.cause != Cause::Client {
            self.note_departure(close);
        }
        match close.cause {
            Cause::Client | Cause::ClientWithWill => {
                return log::debug!("client {} disconnected", self.name());
            }
            Cause::Gateway if close.why.limit.is_none() => {
                return log::debug!("client {} closed: {}", self.name(), close.why);
            }
            Cause::Gateway | Cause::Violation | Cause::Refused => {}
        }
        if let Some(limit) = &close.why.limit {
            self.hub.monitor.count_limit(limit.key, 1);
            if limit.key == MEMORY_BYTES_MAX {
                self.hub.site.memory().note_refusal("a connected client");
            }
        }
        if self.should_log(close.why.what) {
            let (name, reason) = (self.name(), close.why.reason);
            log::warn!("client {name} closed ({reason:?}): {}", close.why);
        }
    }
}
