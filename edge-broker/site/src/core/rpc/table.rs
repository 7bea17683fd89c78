//! The table of open requests, by the numbers that their responses carry.

use std::collections::BTreeMap;

use crate::model::Now;

/// A request of which nothing was heard for so long is sent again, or asked after.
pub(super) const RETRY_MS: u64 = 1000;

/// The one who waits for the leader's response.
pub enum Requester<L> {
    /// Somebody at this gateway.
    Local(L),
    /// Another gateway, with its number for the request.
    Remote(u64, u64),
}

/// A request with the body `B`, which gets the response `R`.
pub struct Request<B, R> {
    pub(super) body: B,
    /// The leader that it was sent to, and its term.
    pub(super) to: Option<(u64, u64)>,
    /// When the request was last sent or heard of.
    pub(super) at_ms: u64,
    /// The response, and the index that must be applied here before it counts.
    pub(super) response: Option<(u64, R)>,
}

pub(super) struct RequestTable<B, R> {
    pub(super) open: BTreeMap<u64, Request<B, R>>,
    last: u64,
}

impl<B, R> RequestTable<B, R> {
    pub(super) fn new(last: u64) -> Self {
        let open = BTreeMap::new();
        RequestTable { open, last }
    }

    /// Returns the number of the request.
    pub(super) fn add(&mut self, request: Request<B, R>) -> u64 {
        self.last += 1;
        self.open.insert(self.last, request);
        self.last
    }

    pub(super) fn take_if(&mut self, is_it: impl Fn(&Request<B, R>) -> bool) -> Vec<Request<B, R>> {
        let taken = self.open.extract_if(.., |_, request| is_it(request));
        taken.map(|(_, request)| request).collect()
    }

    /// Takes out the requests whose responses count once the log is applied up to this index.
    pub(super) fn take_applied(&mut self, applied: u64) -> Vec<(B, R)> {
        let done = self.take_if(|one| one.response.as_ref().is_some_and(|it| it.0 <= applied));
        let done = done.into_iter();
        done.filter_map(|one| Some((one.body, one.response?.1)))
            .collect()
    }

    /// Calls `send` for each request that this leader has not got, or has left unanswered for long.
    pub(super) fn retry(&mut self, now: Now, leader: (u64, u64), mut send: impl FnMut(u64, &B)) {
        for (&id, request) in &mut self.open {
            let has_it = request.to == Some(leader) && now.mono_ms < request.at_ms + RETRY_MS;
            if request.response.is_none() && !has_it {
                (request.to, request.at_ms) = (Some(leader), now.mono_ms);
                send(id, &request.body);
            }
        }
    }
}
