//! Notices that central has stopped while there is nothing to forward.
//!
//! Nothing is sent to find that out. A closed connection or a failed status record causes a query
//! for metadata, which is repeated for as long as it fails.

use uplink::ConnectError;

use super::{
    Forwarder,
    reach::Source,
    types::{LinkId, Ms},
};

impl Forwarder {
    /// Handles the end of a connection to central that was idle for `idle_ms`.
    pub fn handle_idle_close(&mut self, idle_ms: Ms, now: Ms) {
        if let Some(at) = self.closes.handle_close(idle_ms, now) {
            self.refresh_metadata(at);
        }
    }

    /// Like `handle_idle_close`, for a link.
    pub fn handle_idle_link_close(&mut self, id: LinkId, now: Ms) {
        if let Some(link) = self.links.get(&id) {
            self.handle_idle_close(now - link.answered_at, now);
        }
    }

    /// Handles the outcome of a status record that took `took_ms`. A refusal is no `error`, because
    /// central has answered.
    pub fn handle_reported(&mut self, error: Option<ConnectError>, took_ms: Ms, now: Ms) {
        let Some(error) = error else {
            if self.reach.is_failing(Source::Report) {
                self.note_reached(Source::Report, now);
            }
            return;
        };
        // The attempt may be left over from an outage that has ended.
        if now.saturating_sub(took_ms) >= self.reach.since() {
            self.note_unreached(Source::Report, error, now);
        }
        self.refresh_metadata(now);
    }
}
