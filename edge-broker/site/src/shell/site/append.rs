//! The methods through which the doors submit records to the site's inbox.

use std::time::Duration;

use super::Site;
use crate::model::append::Urgency;
use crate::model::{AckLevel, AppendRequest, Refused, TryAppendError};
use crate::shell::inbox::Linger;
use crate::shell::site_thread::read_clocks;
use crate::shell::ticket::Ticket;

impl Site {
    /// Submits records; waits while the queue is full (back-pressure, not an error).
    ///
    /// If the future is dropped before it returns, nothing is appended. Requests of one caller that
    /// awaits each `append` in turn keep their order; the ticket need not be awaited in between.
    pub async fn append(&self, request: AppendRequest) -> Result<Ticket, Refused> {
        self.shared().inbox.enter(request).await
    }

    /// Submits records without waiting. If the queue is full, `Busy` returns the request.
    pub fn try_append(&self, request: AppendRequest) -> Result<Ticket, TryAppendError> {
        self.shared().inbox.try_enter(request, Linger::default())
    }

    /// Like `try_append`, for a door that may have requests of more clients ready. A small request
    /// keeps its position in the order, but might not be stored until the door calls
    /// [`submit_deferred`](Site::submit_deferred).
    pub fn try_append_deferred(
        &self,
        request: AppendRequest,
        urgency: Urgency,
    ) -> Result<Ticket, TryAppendError> {
        let linger = Linger {
            urgency,
            is_deferred: true,
        };
        self.shared().inbox.try_enter(request, linger)
    }

    /// Makes a request count as accepted `age` ago, when a stall began in which it was not read.
    pub fn backdate(&self, request: &mut AppendRequest, age: Duration) {
        let age_ms = age.as_millis().min(i32::MAX as u128 / 2) as u64;
        request.note_stalled(read_clocks().mono_ms.saturating_sub(age_ms));
    }

    /// Submits all deferred requests together.
    pub fn submit_deferred(&self) {
        self.shared().inbox.submit_deferred();
    }

    /// Waits until all that was submitted before is stored or refused. Later records are in a later
    /// frame.
    pub async fn flush(&self) -> Result<(), Refused> {
        let nothing = AppendRequest::records(Vec::new(), AckLevel::Disk);
        self.append(nothing).await?.await.map(drop)
    }

    /// Keeps new requests in the queue until [`release_appends`](Site::release_appends), so that
    /// those of [`append_ahead`](Site::append_ahead) come first.
    ///
    /// The hold ends by itself after 45 s, or when nothing has gone ahead for 10 s.
    pub fn hold_appends(&self) {
        self.shared().inbox.hold_appends();
    }

    /// Ends the hold, and passes the held requests on in order.
    pub fn release_appends(&self) {
        self.shared().inbox.release_appends();
    }

    /// Submits records ahead of those that are held, even if these fill the queue. The caller
    /// awaits each ticket before it submits more.
    pub fn append_ahead(&self, request: AppendRequest) -> Result<Ticket, Refused> {
        self.shared().inbox.append_ahead(request)
    }
}
