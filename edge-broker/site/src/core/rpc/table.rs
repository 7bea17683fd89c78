//! Tracks the requests that wait for a response from the leader, by request id.

use std::collections::BTreeMap;

use crate::model::Now;

/// How long a request may stay unanswered before it is resent or the leader is asked about it.
pub(super) const RETRY_MS: u64 = 1000;

/// The origin of a request, to which the leader's response goes.
pub enum Requester<L> {
    /// A caller at this gateway.
    Local(L),
    /// Another gateway's store id, and its id for the request.
    Remote(u64, u64),
}

/// A request with the body `B`, which gets the response `R`.
pub struct Request<B, R> {
    pub(super) body: B,
    /// The id and term of the leader that the request was sent to.
    pub(super) to: Option<(u64, u64)>,
    /// When the request was last sent or answered.
    pub(super) at_ms: u64,
    /// The index that must be applied locally before the response is delivered, and the response.
    pub(super) response: Option<(u64, R)>,
}

pub(super) struct RequestTable<B, R> {
    pub(super) open: BTreeMap<u64, Request<B, R>>,
    /// The last request id that was assigned.
    last: u64,
}

impl<B, R> RequestTable<B, R> {
    pub(super) fn new(last: u64) -> Self {
        let open = BTreeMap::new();
        RequestTable { open, last }
    }

    /// Adds a request and returns its id.
    pub(super) fn add(&mut self, request: Request<B, R>) -> u64 {
        self.last += 1;
        self.open.insert(self.last, request);
        self.last
    }

    pub(super) fn take_if(
        &mut self,
        matches: impl Fn(&Request<B, R>) -> bool,
    ) -> Vec<Request<B, R>> {
        let taken = self.open.extract_if(.., |_, request| matches(request));
        taken.map(|(_, request)| request).collect()
    }

    /// Removes and returns the requests whose responses can be delivered once the log is applied up
    /// to `applied`.
    pub(super) fn take_applied(&mut self, applied: u64) -> Vec<(B, R)> {
        let done = self.take_if(|one| one.response.as_ref().is_some_and(|it| it.0 <= applied));
        let done = done.into_iter();
        done.filter_map(|one| Some((one.body, one.response?.1)))
            .collect()
    }

    /// Calls `send` for each unanswered request that has not been sent to this leader within
    /// `RETRY_MS`.
    pub(super) fn retry(&mut self, now: Now, leader: (u64, u64), mut send: impl FnMut(u64, &B)) {
        for (&id, request) in &mut self.open {
            let sent_recently =
                request.to == Some(leader) && now.mono_ms < request.at_ms + RETRY_MS;
            if request.response.is_none() && !sent_recently {
                (request.to, request.at_ms) = (Some(leader), now.mono_ms);
                send(id, &request.body);
            }
        }
    }
}
