//! Decides whether this gateway's in-memory copy of a session agrees with the site's log. Does no
//! I/O.
//!
//! The copy in memory knows more than the log: the exact position of its client, and the messages
//! in flight. But it is right only while no other gateway has had the session in between.

use edge_site::state::{Epoch, SessionStart, State};

/// The log state that an in-memory copy of a session is based on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Basis {
    /// This gateway has held the session since the frame that [`Epoch::since`] names.
    Held(u64),
    /// The copy was loaded at startup, when this was the last applied frame. The log may have had
    /// later ones.
    Loaded(u64),
    /// The copy began with a claim that is not committed yet.
    Pending,
    /// The copy serves its client while there is no leader, and is replaced afterwards.
    Provisional,
}

/// A claim whose outcome was not known when its client was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenClaim {
    /// The claim has been submitted, with this as the last frame that the gateway had seen.
    Proposed(u64),
    /// This gateway could not store the claim.
    Refused,
}

/// A session as recorded in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Logged {
    /// The store id of the gateway that owns the session, or 0 if none does.
    pub(crate) gateway: u64,
    /// Whether this gateway owns the session.
    pub(crate) is_ours: bool,
    /// The session expiry in seconds.
    pub(crate) expiry_s: u32,
    /// Whether the client is offline at all gateways.
    pub(crate) is_away: bool,
    /// The frame in which the client disconnected. A handover clears this in the log.
    pub(crate) left_in: Option<u64>,
    /// The client has all messages before this frame.
    pub(crate) position: u64,
    /// Whether `position` is the owning gateway's shared mark, and so advances with it.
    pub(crate) shares_mark: bool,
    pub(crate) epoch: Epoch,
}

impl Logged {
    /// The session of a client, as the gateway with the store id `own` sees it.
    pub(crate) fn of(state: &State, client: &str, own: u64) -> Option<Logged> {
        let session = state.clients.get(client)?;
        let mark = state.clients.mark_of(session.gateway);
        Some(Logged {
            gateway: session.gateway,
            is_ours: session.gateway == own,
            expiry_s: session.expiry_s,
            is_away: session.away_since.is_some(),
            left_in: session.away_since,
            position: session.place.unwrap_or(mark),
            shares_mark: session.place.is_none(),
            epoch: state.clients.epoch_of(client),
        })
    }
}

/// All that a gateway knows about one client at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct View {
    /// The last frame that the gateway has applied.
    pub(crate) seen: u64,
    /// The site time of that frame.
    pub(crate) site_ms: i64,
    pub(crate) logged: Option<Logged>,
    /// The basis of the copy in memory, if there is one.
    pub(crate) basis: Option<Basis>,
    pub(crate) claim: Option<OpenClaim>,
    /// Whether another gateway was just asked for the session.
    pub(crate) was_asked_for: bool,
}

impl View {
    /// The logged session, unless this gateway owns it.
    pub(crate) fn foreign(&self) -> Option<Logged> {
        self.logged.filter(|logged| !logged.is_ours)
    }

    /// Whether the copy in memory is the best that a client can get before the log has answered.
    pub(crate) fn is_copy_usable(&self) -> bool {
        match (self.claim, self.logged) {
            (_, Some(logged)) if logged.is_ours => true,
            (Some(OpenClaim::Proposed(seen)), Some(logged)) => logged.epoch.claimed <= seen,
            (claim, logged) => claim.is_some() && logged.is_none(),
        }
    }

    /// Whether a new connection resumes the session, starts a new one, or requests a clean start.
    pub(crate) fn start(&self, is_clean: bool) -> SessionStart {
        let is_logged = self.logged.is_some_and(|logged| logged.expiry_s > 0);
        match is_logged || self.basis.is_some() && self.is_copy_usable() {
            _ if is_clean => SessionStart::Clean,
            true => SessionStart::Resume,
            false => SessionStart::New,
        }
    }

    /// Whether the log has a session that the copy does not match, leaving an open claim aside.
    pub(crate) fn is_superseded(&self) -> bool {
        let unclaimed = View {
            claim: None,
            ..*self
        };
        self.logged.is_some() && !unclaimed.is_confirmed()
    }

    /// Whether the session is this gateway's and its copy is right. The log must have everything
    /// that the gateway has submitted about the session.
    pub(crate) fn is_confirmed(&self) -> bool {
        let Some(Logged { epoch, .. }) = self.logged.filter(|logged| logged.is_ours) else {
            return false;
        };
        let is_claimed = match self.claim {
            Some(OpenClaim::Proposed(seen)) => epoch.claimed > seen,
            Some(OpenClaim::Refused) => false,
            None => true,
        };
        is_claimed
            && match self.basis {
                Some(Basis::Held(since)) => since == epoch.since,
                Some(Basis::Loaded(seen)) => epoch.changed <= seen,
                Some(Basis::Pending) | None => true,
                Some(Basis::Provisional) => false,
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(is_ours: bool, (claimed, since, changed): (u64, u64, u64), basis: Basis) -> View {
        let mut epoch = Epoch::default();
        (epoch.claimed, epoch.since, epoch.changed) = (claimed, since, changed);
        let logged = Logged {
            is_ours,
            expiry_s: 60,
            epoch,
            ..Logged::default()
        };
        View {
            was_asked_for: false,
            seen: 20,
            site_ms: 0,
            logged: Some(logged),
            basis: Some(basis),
            claim: None,
        }
    }

    #[test]
    fn a_copy_is_stale_if_the_session_moved_or_changed_after_loading() {
        assert!(view(true, (9, 5, 12), Basis::Held(5)).is_confirmed());
        assert!(!view(true, (9, 9, 12), Basis::Held(5)).is_confirmed());
        assert!(!view(false, (9, 5, 12), Basis::Held(5)).is_confirmed());
        assert!(view(true, (9, 5, 12), Basis::Loaded(12)).is_confirmed());
        assert!(!view(true, (9, 5, 12), Basis::Loaded(11)).is_confirmed());
    }

    #[test]
    fn a_copy_stays_usable_without_a_leader_until_the_log_has_a_newer_claim() {
        let mut view = view(false, (9, 9, 9), Basis::Provisional);
        assert!(!view.is_copy_usable());
        view.claim = Some(OpenClaim::Proposed(9));
        assert!(view.is_copy_usable() && !view.is_confirmed());
        view.claim = Some(OpenClaim::Proposed(8));
        assert!(!view.is_copy_usable());
        (view.logged, view.basis) = (None, Some(Basis::Pending));
        assert_eq!(view.start(false), SessionStart::Resume);
        view.claim = None;
        assert_eq!(view.start(false), SessionStart::New);
    }
}
