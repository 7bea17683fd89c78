//! Decides when the next connection is made, to which address, and in which dialect. The dialects,
//! best first, are MQTT 5, MQTT 3.1.1 as a bridge, and plain MQTT 3.1.1.
//!
//! Some old brokers refuse a dialect by closing the connection, which looks the same as a bad link.
//! MQTT 3.1.1 can lose messages silently, so after such a close a lower dialect is used only once
//! the better ones have failed several times in a row.

use uplink::{Backoff, ConnectError, Failure, Kind, Label, Ms, Tries};

use crate::settings::{Dialect, Settings};

/// The alarm `uplink.taken` is raised when the broker closes this many short-lived connections in a
/// row.
const CLOSES_MAX: u32 = 5;
/// A lower dialect is used once the broker has closed the connection this many times for the better
/// ones.
const GUESSES_MIN: u8 = 3;
/// Replaces `GUESSES_MIN` if the broker has spoken a better dialect before.
const GUESSES_MIN_FOR_DOWNGRADE: u8 = 10;
/// After a connection of this age, the first address is preferred again.
const FAILBACK_MS: Ms = 60_000;
/// The longest pause for a busy broker during its first `BRIEF_BUSY_RESPONSES_MAX` consecutive busy
/// responses.
const BUSY_MS_MAX: Ms = 8000;
const BRIEF_BUSY_RESPONSES_MAX: u32 = 20;
/// The approximate traffic of opening a TLS connection.
pub(super) const CONNECTION_BYTES: usize = 6000;

/// The way in which a working connection ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    /// The uplink ended it, or the broker gave a harmless reason.
    Expected,
    /// The broker closed it without saying why.
    Closed,
    /// The broker says that another client has connected with the same id.
    TakenOver,
}

#[derive(Default)]
pub(super) struct Reconnect {
    addresses: usize,
    pub(super) address: usize,
    dialects: Vec<Dialect>,
    dialect: usize,
    /// Whether a better dialect was abandoned only on the guess that the broker does not support
    /// it.
    is_guess: bool,
    /// The times in a row that the broker has accepted such a guess.
    guesses: u8,
    /// For each address, the index of the dialect that it last accepted.
    last_accepted: Vec<Option<usize>>,
    /// The time of the next attempt. `None` while a connection exists or is being made.
    pub(super) next_at: Option<Ms>,
    backoff: Backoff,
    tries: Tries,
    /// The errors of the addresses that have failed in this round.
    errors: Vec<ConnectError>,
    pub(super) failure: Option<Failure>,
    pub(super) is_reachable: bool,
    /// When a connection ended that the uplink did not end itself, if no new one works yet.
    pub(super) lost_at: Option<Ms>,
    /// The time at which the broker became reachable, or ceased to be.
    pub(super) since: Ms,
    /// The number of consecutive short-lived connections that the broker closed. A takeover counts
    /// twice.
    closes: u32,
    /// Connections younger than this count as short-lived. Another client with the same id would
    /// reconnect within this time.
    short_lived_ms: Ms,
    retry_ms_min: Ms,
}

impl Reconnect {
    pub(super) fn new(settings: &Settings, seed: u64, now: Ms) -> Reconnect {
        let (ms_min, ms_max) = (settings.config.retry_ms_min, settings.config.retry_ms_max);
        Reconnect {
            addresses: settings.addresses.len(),
            dialects: settings.dialects(),
            last_accepted: vec![None; settings.addresses.len()],
            next_at: (!settings.addresses.is_empty()).then_some(now),
            backoff: settings.config.backoff(seed),
            since: now,
            short_lived_ms: (2 * ms_max).max(5000),
            retry_ms_min: ms_min,
            ..Reconnect::default()
        }
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.dialects[self.dialect]
    }

    /// Falls back to the next dialect and reconnects immediately. Returns false if there is none.
    pub(super) fn lower_dialect(&mut self, is_guess: bool, now: Ms) -> bool {
        let has_lower = self.dialect + 1 < self.dialects.len();
        if has_lower {
            self.dialect += 1;
            self.is_guess |= is_guess;
            self.next_at = Some(now);
        }
        has_lower
    }

    /// Records that the broker has accepted the dialect. Returns false if the better dialects must
    /// be tried again first.
    pub(super) fn confirm_dialect(&mut self, now: Ms) -> bool {
        let needed = match self.last_accepted[self.address] {
            None => GUESSES_MIN,
            Some(better) if better < self.dialect => GUESSES_MIN_FOR_DOWNGRADE,
            Some(_) => 1,
        };
        self.guesses += 1;
        if std::mem::take(&mut self.is_guess) && self.guesses < needed {
            (self.dialect, self.next_at) = (0, Some(now));
            return false;
        }
        (self.guesses, self.last_accepted[self.address]) = (0, Some(self.dialect));
        true
    }

    fn switch_address(&mut self, address: usize) {
        (self.address, self.dialect) = (address, 0);
        (self.is_guess, self.guesses) = (false, 0);
    }

    /// Records that the connection is ready. Returns the length of the outage, if a failure had
    /// been reported.
    pub(super) fn handle_ready(&mut self, now: Ms) -> Option<Ms> {
        self.lost_at = None;
        let down_ms = self.failure.take().map(|_| now - self.since);
        if !self.is_reachable {
            (self.is_reachable, self.since) = (true, now);
        }
        self.tries = Tries::default();
        self.errors.clear();
        down_ms
    }

    /// Records a failed address and moves to the next. Returns true if that ends a round.
    pub(super) fn handle_failure(&mut self, error: ConnectError, label: &Label, now: Ms) -> bool {
        self.switch_address((self.address + 1) % self.addresses);
        // Once all addresses have refused the login, they take turns, one in each round.
        let is_denied_again = error.is_denied && self.tries.denial.is_current();
        let ends_round = is_denied_again && self.errors.is_empty();
        self.errors.push(error);
        self.next_at = Some(now);
        if self.errors.len() < self.addresses && !ends_round {
            return false;
        }
        // Errors from addresses that responded are more informative, so they come first.
        let mut errors = std::mem::take(&mut self.errors);
        errors.sort_by_key(ConnectError::is_early);
        self.report(&errors, label, now);
        let is_early = errors[0].is_early();
        let is_denied = errors.iter().all(|error| error.is_denied);
        self.tries.failed(is_early, is_denied, now);
        self.next_at = Some(now + self.backoff.wait_after(self.tries, is_early));
        self.closes = 0;
        true
    }

    /// Connects at once if the login or a certificate was refused.
    pub(super) fn retry_denied(&mut self, now: Ms) {
        if self.tries.denial.is_current() {
            self.next_at = self.next_at.map(|_| now);
        }
    }

    /// Shows errors in the status until a connection works.
    pub(super) fn report(&mut self, errors: &[ConnectError], label: &Label, now: Ms) {
        let tries = self.failure.as_ref().map_or(0, |failure| failure.tries) + 1;
        let descriptions: Vec<_> = errors.iter().map(|error| error.describe(label)).collect();
        let failure = |first| Failure {
            message: descriptions.join("; "),
            ..Failure::new(first, tries, label)
        };
        self.failure = errors.first().map(failure);
        if self.is_reachable {
            (self.is_reachable, self.since) = (false, now);
        }
    }

    /// Handles the end of a connection that worked for `age_ms`. `has_acked` is true if the broker
    /// acknowledged any message on it.
    pub(super) fn handle_loss(&mut self, loss: Loss, age_ms: Ms, has_acked: bool, now: Ms) {
        if age_ms >= FAILBACK_MS && self.address != 0 {
            self.switch_address(0);
        }
        let recent_closes = if age_ms < self.short_lived_ms {
            self.closes
        } else {
            0
        };
        self.closes = match loss {
            Loss::Expected => recent_closes,
            Loss::Closed => recent_closes.saturating_add(1),
            Loss::TakenOver => recent_closes.saturating_add(2),
        };
        let failures = self.closes.saturating_sub(CLOSES_MAX - 2).max(1);
        let wait_ms = match has_acked && loss != Loss::TakenOver {
            true => self.backoff.wait_within(failures, 4 * self.retry_ms_min),
            false => self.backoff.wait(failures),
        };
        self.next_at = Some(now + wait_ms);
    }

    /// Returns the pause after `busy_responses` consecutive busy responses. The last attempt cost
    /// `bytes` of traffic, and the first response arrived `age_ms` ago.
    pub(super) fn busy_ms(&mut self, busy_responses: u32, bytes: usize, age_ms: Ms) -> Ms {
        let ms_max = match busy_responses {
            ..=BRIEF_BUSY_RESPONSES_MAX => BUSY_MS_MAX,
            _ => Backoff::for_bytes(bytes + CONNECTION_BYTES).min(Backoff::for_age(age_ms)),
        };
        self.backoff.wait_within(busy_responses, ms_max)
    }

    /// Postpones the next connection, because a broker that throttles may count connections, too.
    pub(super) fn postpone(&mut self, now: Ms) {
        self.next_at = self.next_at.max(Some(now + 8 * self.retry_ms_min));
    }

    /// Whether several short connections in a row were closed.
    pub(super) fn keeps_closing(&self) -> bool {
        self.closes >= 2
    }

    /// Discounts the last closes, because a message that the broker refuses explains them.
    pub(super) fn excuse_closes(&mut self) {
        self.closes = 0;
    }

    /// Whether another client seems to use the same id, given the age of the current connection.
    pub(super) fn has_id_conflict(&self, age_ms: Ms) -> bool {
        self.closes >= CLOSES_MAX && age_ms < self.short_lived_ms
    }
}
