//! Compares this gateway's clock with that of an uplink's server.
//!
//! Kafka answers each status record with the time at which it has appended it. Unless a time
//! service vouches for the machine's clock, that time decides:
//!
//! | the machine's clock is | the gateway |
//! |---|---|
//! | behind central's | goes by central's date, see [`door::date`], and its stamps are corrected |
//! | ahead of it | judges commands by central's date; no stamp is ever made older for that |
//!
//! After a start and after a step of the clock, records and commands wait for one comparison.
//!
//! That wait is 15 s at most, and a clock counts as behind from 5 s on. Without such a central,
//! the `Date` of InfluxDB's responses takes its place. An MQTT broker tells no time.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use door::date::{self, AGREED_MS};
use door::{Broadcast, lock, within};

/// A smaller difference is left alone.
const CORRECTED_MS: i64 = 5_000;
/// A clock that has moved by more than this against the steady one has jumped.
const CLOCK_STEP_MS: i64 = 2_000;
/// Records and commands wait at most so long for a comparison.
const WAIT_MS_MAX: i64 = 15_000;
/// A producer whose clock is ahead causes one comparison in this time.
const ASK_AGAIN_MS: i64 = 60_000;
/// Meanwhile they ask this often whether a time service has confirmed the clock.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A command from the future keeps the alarm raised for so long.
const DOUBT_MS: i64 = 900_000;
/// Records wait at most so long until the log has taken note of a corrected date.
const CORRECTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// The site looks at the clock again after so long, and takes a change of this size for a clock
/// step.
const SITE_POLL_MS: u64 = 1000;

/// The date less the steady clock. It changes when the date jumps.
pub fn offset_ms() -> i64 {
    door::wall_ms() - date::steady_ms()
}

/// Returns whether the date has jumped since [`offset_ms`] was `before_ms`. If so, it first waits
/// until the log has the corrections that follow from that.
pub async fn await_corrections(site: &edge_site::Site, before_ms: i64) -> bool {
    let has_jumped = offset_ms().abs_diff(before_ms) > SITE_POLL_MS;
    if has_jumped {
        smol::Timer::after(Duration::from_millis(SITE_POLL_MS)).await;
        // The first call has the site look at the clock, and its note goes with the next frame.
        let _ = site.ask(|_| ()).await;
        within(CORRECTIONS_TIMEOUT, site.flush()).await;
    }
    has_jumped
}

/// The clock of one uplink's server, as far as it is known.
pub struct ServerClock {
    /// Whether a time service says that the machine's clock is right.
    is_synced: fn() -> bool,
    /// Whether the clock is central's, by which the whole gateway may go.
    is_central: bool,
    /// Whether anybody asks the server, so that waiting has a point.
    is_asked: bool,
    state: Mutex<Comparison>,
    answers: Broadcast,
}

/// A sign that this gateway's clock is wrong, or else the other one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skew {
    /// The server's clock is ahead of the machine's by so much, or behind it.
    Server(i64),
    /// The server shows no time, and a command was dated so far in the future.
    Command(i64),
}

/// The dates by which a command is judged.
#[derive(Debug, Clone, Copy)]
pub struct Dates {
    /// This gateway's.
    pub own_ms: i64,
    /// The server's, if it differs and no time service confirms the own one.
    pub server_ms: Option<i64>,
    /// Whether a time service or the server has told the date.
    pub is_known: bool,
}

/// The steady clock, and what the machine's clock showed when that showed 0.
#[derive(Debug, Clone, Copy)]
struct Now {
    steady_ms: i64,
    offset_ms: i64,
}

impl Now {
    fn read() -> Now {
        let steady_ms = date::steady_ms();
        Now {
            steady_ms,
            offset_ms: date::machine_ms() - steady_ms,
        }
    }

    /// Whether the machine's clock has run evenly since then.
    fn continues(self, then: Option<Now>) -> bool {
        then.is_some_and(|then| (self.offset_ms - then.offset_ms).abs() <= CLOCK_STEP_MS)
    }
}

/// The decisions. Pure.
#[derive(Debug, Default)]
struct Comparison {
    /// The dates that the server can have had when the steady clock showed 0.
    shown: Option<RangeInclusive<i64>>,
    shown_at: Option<Now>,
    asked_at: Option<Now>,
    /// When the last wait ended, with an answer or without.
    settled_at: Option<Now>,
    awaited_since_ms: Option<i64>,
    /// When a timestamp from the future has last caused a comparison.
    asked_again_ms: Option<i64>,
    /// The last command from the future, and how far ahead it was.
    doubt: Option<(Now, i64)>,
}

impl Comparison {
    /// How far the server is at least ahead of a clock with this offset; below 0, behind.
    fn lead_ms(&self, offset_ms: i64) -> Option<i64> {
        let shown = self.shown.as_ref()?;
        Some(offset_ms.clamp(*shown.start(), *shown.end()) - offset_ms)
    }

    /// The offset to go by, in the place of the machine's. One that is in use stays while it can be
    /// true, because each change is a clock step.
    fn to_follow(&self, now: Now, followed_ms: Option<i64>) -> Option<i64> {
        let lead_ms = self
            .lead_ms(now.offset_ms)
            .filter(|ms| *ms > CORRECTED_MS)?;
        let can_be = |ms: &i64| {
            self.lead_ms(*ms)
                .is_some_and(|it| it.abs() <= CLOCK_STEP_MS)
        };
        followed_ms.filter(can_be).or(Some(now.offset_ms + lead_ms))
    }

    fn must_wait(&mut self, now: Now) -> bool {
        if now.continues(self.settled_at) {
            return false;
        }
        if now.steady_ms - *self.awaited_since_ms.get_or_insert(now.steady_ms) < WAIT_MS_MAX {
            return true;
        }
        self.settle(now);
        false
    }

    /// The comparison with an earlier clock is gone, even if the machine returns to that clock.
    fn handle_time(&mut self, now: Now, shown: RangeInclusive<i64>) {
        (self.shown, self.shown_at) = (Some(shown), Some(now));
        self.settled_at.take_if(|at| !now.continues(Some(*at)));
    }

    /// An answer counts only if the machine's clock was the same when it was asked for, when its
    /// time was taken, and now. Otherwise the server is asked again.
    fn handle_answer(&mut self, now: Now) {
        let Some(asked_at) = self.asked_at else {
            return;
        };
        let shown_at = (self.shown_at).filter(|at| at.steady_ms >= asked_at.steady_ms);
        if now.continues(Some(asked_at)) && now.continues(shown_at.or(Some(asked_at))) {
            self.settle(asked_at);
        }
    }

    fn handle_stamp(&mut self, now: Now, stamp_ms: i64) {
        let latest_ms = self.shown.as_ref().map(|it| it.end() + now.steady_ms);
        let is_ahead = latest_ms.is_some_and(|ms| stamp_ms > ms + CORRECTED_MS);
        let is_recent = |ms: i64| now.steady_ms - ms < ASK_AGAIN_MS;
        if is_ahead && !self.asked_again_ms.is_some_and(is_recent) {
            (self.settled_at, self.asked_again_ms) = (None, Some(now.steady_ms));
        }
    }

    fn settle(&mut self, at: Now) {
        (self.settled_at, self.awaited_since_ms) = (Some(at), None);
    }

    fn skew(&self, now: Now) -> Option<Skew> {
        let Some(lead_ms) = self.lead_ms(now.offset_ms) else {
            let (at, ahead_ms) = self.doubt?;
            let stands = now.continues(Some(at)) && now.steady_ms - at.steady_ms < DOUBT_MS;
            return stands.then_some(Skew::Command(ahead_ms));
        };
        // The steady clock stands still while a machine sleeps, so a step forward may be right.
        let is_ahead = lead_ms < -AGREED_MS && now.continues(self.shown_at);
        (is_ahead || lead_ms > AGREED_MS).then_some(Skew::Server(lead_ms))
    }
}

/// A clock that nobody asks for, beside a machine's clock that is believed.
impl Default for ServerClock {
    fn default() -> Self {
        ServerClock::new(|| true, false, false)
    }
}

impl ServerClock {
    /// Knows nothing yet.
    pub fn new(is_synced: fn() -> bool, is_central: bool, is_asked: bool) -> ServerClock {
        ServerClock {
            is_synced,
            is_central,
            is_asked,
            state: Mutex::default(),
            answers: Broadcast::default(),
        }
    }

    /// Whether the server is to be asked now: somebody waits, or the machine's clock has jumped.
    pub fn is_due(&self) -> bool {
        let state = lock(&self.state);
        state.awaited_since_ms.is_some() || !Now::read().continues(state.asked_at)
    }

    /// Notes that the server is being asked.
    pub fn handle_request(&self) {
        lock(&self.state).asked_at = Some(Now::read());
    }

    /// Takes a date that the server has had between the steady clock's `sent_ms` and now.
    pub fn handle_time(&self, server_ms: i64, sent_ms: i64) {
        let (now, is_synced) = (Now::read(), (self.is_synced)());
        let mut state = lock(&self.state);
        let earliest_ms = server_ms - now.steady_ms;
        state.handle_time(now, earliest_ms..=earliest_ms.max(server_ms - sent_ms));
        if self.is_central && !is_synced {
            let followed_ms = state.to_follow(now, date::followed_ms());
            let shown_ms = now.offset_ms + state.lead_ms(now.offset_ms).unwrap_or(0);
            date::set_central(followed_ms.unwrap_or(shown_ms), followed_ms.is_some());
        }
    }

    /// Ends the wait, because the server has answered the request, with a time or without.
    pub fn handle_answer(&self) {
        lock(&self.state).handle_answer(Now::read());
        self.answers.notify();
    }

    /// Takes a timestamp of somebody else. One from the future is a reason to ask the server again,
    /// because both clocks of a virtual machine stand still while its host sleeps.
    pub fn handle_stamp(&self, stamp_ms: i64) {
        lock(&self.state).handle_stamp(Now::read(), stamp_ms);
    }

    /// Notes that a command was dated so far in the future.
    pub fn handle_future_command(&self, ahead_ms: i64) {
        lock(&self.state).doubt = Some((Now::read(), ahead_ms));
    }

    /// Waits until the clocks have been compared, if that is needed and can be had.
    pub async fn compared(&self) {
        loop {
            let answered = self.answers.next();
            if !self.is_asked || !lock(&self.state).must_wait(Now::read()) {
                return;
            }
            match (self.is_synced)() {
                true => lock(&self.state).settle(Now::read()),
                false => drop(within(POLL_INTERVAL, answered).await),
            }
        }
    }

    /// Whether the machine's clock has not jumped since [`ServerClock::compared`] has returned.
    pub fn is_compared(&self) -> bool {
        !self.is_asked || Now::read().continues(lock(&self.state).settled_at)
    }

    /// The dates now.
    pub fn dates(&self) -> Dates {
        let (now, own_ms, is_synced) = (Now::read(), door::wall_ms(), (self.is_synced)());
        let state = lock(&self.state);
        let lead_ms = state.lead_ms(own_ms - now.steady_ms);
        let lead_ms = lead_ms.filter(|ms| *ms >= -CORRECTED_MS || now.continues(state.shown_at));
        let differs = |ms: &i64| !is_synced && ms.abs() > CORRECTED_MS;
        Dates {
            own_ms,
            server_ms: lead_ms.filter(differs).map(|ms| own_ms + ms),
            is_known: is_synced || lead_ms.is_some(),
        }
    }

    /// The reason for an alarm, if there is one.
    pub fn skew(&self) -> Option<Skew> {
        lock(&self.state).skew(Now::read())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn at(steady_ms: i64, offset_ms: i64) -> Now {
        Now {
            steady_ms,
            offset_ms,
        }
    }

    fn showing(shown: RangeInclusive<i64>) -> Comparison {
        Comparison {
            shown: Some(shown),
            shown_at: Some(at(0, 0)),
            ..Comparison::default()
        }
    }

    #[test]
    fn only_a_server_that_is_surely_ahead_is_followed_and_jitter_makes_no_step() {
        let follows = |shown, followed_ms| showing(shown).to_follow(at(0, 0), followed_ms);
        assert_eq!(follows(HOUR..=HOUR + 300, None), Some(HOUR));
        assert_eq!(follows(HOUR - 9_000..=HOUR, Some(HOUR)), Some(HOUR));
        assert_eq!(follows(HOUR..=HOUR, Some(2 * HOUR)), Some(HOUR));
        assert_eq!(follows(-100..=HOUR, None), None, "the answer was slow");
        assert_eq!(follows(-HOUR..=-HOUR, Some(HOUR)), None);
    }

    #[test]
    fn records_go_on_as_soon_as_the_server_has_answered() {
        let clock = ServerClock::new(|| false, false, true);
        let mut compared = std::pin::pin!(clock.compared());
        let mut is_over = || smol::block_on(smol::future::poll_once(&mut compared)).is_some();
        clock.handle_request();
        assert!(!is_over());
        clock.handle_answer();
        assert!(is_over());
    }

    #[test]
    fn a_machine_that_may_have_slept_is_not_called_ahead() {
        let skew = |shown, offset_ms| showing(shown).skew(at(0, offset_ms));
        assert_eq!(skew(-HOUR..=-HOUR, 0), Some(Skew::Server(-HOUR)));
        assert_eq!(skew(0..=0, HOUR), None);
        assert_eq!(skew(0..=0, -HOUR), Some(Skew::Server(HOUR)));
    }

    #[test]
    fn a_clock_that_returns_to_an_earlier_error_is_compared_again() {
        let mut comparison = Comparison::default();
        comparison.settle(at(0, HOUR));
        comparison.asked_at = Some(at(500, HOUR));
        comparison.handle_time(at(1000, 0), 0..=0);
        assert!(comparison.must_wait(at(2000, HOUR)));
        comparison.handle_answer(at(2000, HOUR));
        assert!(comparison.must_wait(at(2000, HOUR)));
    }

    #[test]
    fn a_server_that_is_silent_is_awaited_once_after_the_start_and_once_after_a_step() {
        let mut comparison = Comparison::default();
        let moments = [
            at(HOUR, 0),
            at(HOUR + WAIT_MS_MAX, 0),
            at(2 * HOUR, 0),
            at(2 * HOUR, HOUR),
        ];
        let waits = moments.map(|now| comparison.must_wait(now));
        assert_eq!(waits, [true, false, false, true]);
    }
}
