//! Compares this gateway's clock with that of an uplink's server.
//!
//! Kafka's response to each status record includes its log append time. Unless a time service has
//! synchronised the machine's clock, the gateway uses that time as follows:
//!
//! | the machine's clock is | the gateway |
//! |---|---|
//! | behind central's | uses central's date, see [`base::date`], and its stamps are corrected |
//! | ahead of it | judges commands by central's date; no stamp is ever made older for that |
//!
//! After a start or a clock step, forwarded records and incoming commands wait until the clocks
//! have been compared.
//!
//! They wait for at most 15 s, and the clock counts as behind if it lags by more than 5 s. If there
//! is no central that reports its time, the `Date` header of InfluxDB's responses is used instead.
//! MQTT brokers do not report their time.

use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::time::Duration;

use base::date::{self, AGREED_MS};
use base::{Broadcast, lock, within};

/// The clock difference above which the server's time is used.
const TOLERANCE_MS: i64 = 5_000;
/// The wall clock counts as stepped if it has moved by more than this relative to the steady
/// (monotonic) clock.
const CLOCK_STEP_MS: i64 = 2_000;
/// The maximum time that records and commands wait for a comparison.
const WAIT_MS_MAX: i64 = 15_000;
/// The minimum interval between comparisons triggered by timestamps from the future.
const REQUERY_MS: i64 = 60_000;
/// How often a task that waits for a comparison checks whether a time service has synchronised the
/// clock.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long the alarm stays raised after a command dated in the future.
const FUTURE_ALARM_MS: i64 = 900_000;
/// The maximum time that records wait for the log to record a clock correction.
const CORRECTIONS_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which the site checks the clock. It is also the threshold above which the site
/// treats a change as a clock step.
const SITE_POLL_MS: u64 = 1000;

/// Returns wall-clock time minus steady time, which changes only when the date jumps.
pub fn offset_ms() -> i64 {
    base::wall_ms() - date::steady_ms()
}

/// Returns whether the date has jumped since [`offset_ms`] was `before_ms`. If so, it first waits
/// until the resulting timestamp corrections are in the log.
pub async fn await_corrections(site: &edge_site::Site, before_ms: i64) -> bool {
    let has_jumped = offset_ms().abs_diff(before_ms) > SITE_POLL_MS;
    if has_jumped {
        smol::Timer::after(Duration::from_millis(SITE_POLL_MS)).await;
        // The empty request makes the site check the clock, and the flush commits the frame with
        // its correction.
        let _ = site.ask(|_| ()).await;
        within(CORRECTIONS_TIMEOUT, site.flush()).await;
    }
    has_jumped
}

/// An estimate of the clock of one uplink's server.
pub struct ServerClock {
    /// Whether a time service says that the machine's clock is right.
    is_synced: fn() -> bool,
    /// Whether this is central's clock, which the whole gateway may follow.
    is_central: bool,
    /// Whether the uplink queries the server's time at all. If it does not, nothing waits for a
    /// comparison.
    queries_server: bool,
    state: Mutex<Comparison>,
    answers: Broadcast,
}

/// Evidence that either this gateway's clock or the remote one is wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Skew {
    /// The server's clock is this many milliseconds ahead of the machine's, or behind it if
    /// negative.
    Server(i64),
    /// The server does not report its time, and a command was dated this many milliseconds in the
    /// future.
    Command(i64),
}

/// The current time according to both clocks, used to check a command's age.
#[derive(Debug, Clone, Copy)]
pub struct Dates {
    /// The gateway's time.
    pub own_ms: i64,
    /// The server's time, if it differs and no time service has synchronised the gateway's clock.
    pub server_ms: Option<i64>,
    /// Whether the time is known from a time service or from the server.
    pub is_known: bool,
}

/// A reading of the steady clock, and the offset of the machine's wall clock from it.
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

    /// Whether the machine's clock has run without a step since `then`. False if `then` is `None`.
    fn no_step_since(self, then: Option<Now>) -> bool {
        then.is_some_and(|then| (self.offset_ms - then.offset_ms).abs() <= CLOCK_STEP_MS)
    }
}

/// The state of the clock comparison. It does no I/O, and is given the current time.
#[derive(Debug, Default)]
struct Comparison {
    /// The possible range of the server clock's offset from the steady clock. Its width is the
    /// round-trip time.
    measured: Option<RangeInclusive<i64>>,
    /// When `measured` was measured.
    measured_at: Option<Now>,
    /// When the server's time was last requested.
    asked_at: Option<Now>,
    /// When the last wait for a comparison ended, whether or not the server responded.
    settled_at: Option<Now>,
    /// The steady time at which the current wait began.
    awaited_since_ms: Option<i64>,
    /// The steady time at which a timestamp from the future last triggered a comparison.
    requeried_ms: Option<i64>,
    /// When the last command dated in the future arrived, and by how many milliseconds it was
    /// ahead.
    future_command: Option<(Now, i64)>,
}

impl Comparison {
    /// Returns the minimum amount by which the server is ahead of a clock with `offset_ms`. The
    /// result is negative if the server is behind.
    fn lead_ms(&self, offset_ms: i64) -> Option<i64> {
        let measured = self.measured.as_ref()?;
        Some(offset_ms.clamp(*measured.start(), *measured.end()) - offset_ms)
    }

    /// Returns the offset to use instead of the machine's, if the machine's clock is behind. The
    /// current one, `followed_ms`, is retained while it is plausible, because every change is a
    /// clock step.
    fn to_follow(&self, now: Now, followed_ms: Option<i64>) -> Option<i64> {
        let lead_ms = self
            .lead_ms(now.offset_ms)
            .filter(|ms| *ms > TOLERANCE_MS)?;
        let is_plausible = |ms: &i64| {
            self.lead_ms(*ms)
                .is_some_and(|it| it.abs() <= CLOCK_STEP_MS)
        };
        followed_ms
            .filter(is_plausible)
            .or(Some(now.offset_ms + lead_ms))
    }

    fn must_wait(&mut self, now: Now) -> bool {
        if now.no_step_since(self.settled_at) {
            return false;
        }
        if now.steady_ms - *self.awaited_since_ms.get_or_insert(now.steady_ms) < WAIT_MS_MAX {
            return true;
        }
        self.settle(now);
        false
    }

    /// Records a measurement of the server's clock. A comparison from before a clock step is
    /// discarded, so that it does not count again if the clock steps back.
    fn handle_time(&mut self, now: Now, measured: RangeInclusive<i64>) {
        (self.measured, self.measured_at) = (Some(measured), Some(now));
        self.settled_at.take_if(|at| !now.no_step_since(Some(*at)));
    }

    /// Completes the comparison, provided that the machine's clock has not stepped between the
    /// request, the measurement and now. Otherwise the server is queried again.
    fn handle_answer(&mut self, now: Now) {
        let Some(asked_at) = self.asked_at else {
            return;
        };
        let measured_at = (self.measured_at).filter(|at| at.steady_ms >= asked_at.steady_ms);
        if now.no_step_since(Some(asked_at)) && now.no_step_since(measured_at.or(Some(asked_at))) {
            self.settle(asked_at);
        }
    }

    fn handle_stamp(&mut self, now: Now, stamp_ms: i64) {
        let latest_ms = self.measured.as_ref().map(|it| it.end() + now.steady_ms);
        let is_ahead = latest_ms.is_some_and(|ms| stamp_ms > ms + TOLERANCE_MS);
        let is_recent = |ms: i64| now.steady_ms - ms < REQUERY_MS;
        if is_ahead && !self.requeried_ms.is_some_and(is_recent) {
            (self.settled_at, self.requeried_ms) = (None, Some(now.steady_ms));
        }
    }

    fn settle(&mut self, at: Now) {
        (self.settled_at, self.awaited_since_ms) = (Some(at), None);
    }

    fn skew(&self, now: Now) -> Option<Skew> {
        let Some(lead_ms) = self.lead_ms(now.offset_ms) else {
            let (at, ahead_ms) = self.future_command?;
            let still_applies =
                now.no_step_since(Some(at)) && now.steady_ms - at.steady_ms < FUTURE_ALARM_MS;
            return still_applies.then_some(Skew::Command(ahead_ms));
        };
        // The steady clock stops while the machine is suspended, so a forward step since the
        // measurement may be correct.
        let is_ahead = lead_ms < -AGREED_MS && now.no_step_since(self.measured_at);
        (is_ahead || lead_ms > AGREED_MS).then_some(Skew::Server(lead_ms))
    }
}

/// The default never queries the server, and trusts the machine's clock.
impl Default for ServerClock {
    fn default() -> Self {
        ServerClock::new(|| true, false, false)
    }
}

impl ServerClock {
    /// Creates a clock with no measurement yet.
    pub fn new(is_synced: fn() -> bool, is_central: bool, queries_server: bool) -> ServerClock {
        ServerClock {
            is_synced,
            is_central,
            queries_server,
            state: Mutex::default(),
            answers: Broadcast::default(),
        }
    }

    /// Whether the server's time should be requested now, because a task is waiting for it or the
    /// machine's clock has stepped.
    pub fn is_due(&self) -> bool {
        let state = lock(&self.state);
        state.awaited_since_ms.is_some() || !Now::read().no_step_since(state.asked_at)
    }

    /// Records that the server's time is being requested.
    pub fn handle_request(&self) {
        lock(&self.state).asked_at = Some(Now::read());
    }

    /// Records that the server's clock read `server_ms` at some point between the steady time
    /// `sent_ms` and now.
    pub fn handle_time(&self, server_ms: i64, sent_ms: i64) {
        let (now, is_synced) = (Now::read(), (self.is_synced)());
        let mut state = lock(&self.state);
        let earliest_ms = server_ms - now.steady_ms;
        state.handle_time(now, earliest_ms..=earliest_ms.max(server_ms - sent_ms));
        if self.is_central && !is_synced {
            let followed_ms = state.to_follow(now, date::followed_ms());
            let measured_ms = now.offset_ms + state.lead_ms(now.offset_ms).unwrap_or(0);
            date::set_central(followed_ms.unwrap_or(measured_ms), followed_ms.is_some());
        }
    }

    /// Wakes the waiting tasks once the server has responded, whether or not it reported its time.
    pub fn handle_answer(&self) {
        lock(&self.state).handle_answer(Now::read());
        self.answers.notify();
    }

    /// Checks a timestamp from another machine. One in the future triggers a new comparison,
    /// because both the wall clock and the steady clock of a virtual machine stop while its host is
    /// suspended.
    pub fn handle_stamp(&self, stamp_ms: i64) {
        lock(&self.state).handle_stamp(Now::read(), stamp_ms);
    }

    /// Records that a command was dated `ahead_ms` in the future.
    pub fn handle_future_command(&self, ahead_ms: i64) {
        lock(&self.state).future_command = Some((Now::read(), ahead_ms));
    }

    /// Waits until the clocks have been compared, for at most `WAIT_MS_MAX`. Returns immediately if
    /// a comparison is unnecessary or impossible.
    pub async fn compared(&self) {
        loop {
            let answered = self.answers.next();
            if !self.queries_server || !lock(&self.state).must_wait(Now::read()) {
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
        !self.queries_server || Now::read().no_step_since(lock(&self.state).settled_at)
    }

    /// Returns the current time according to the gateway and the server.
    pub fn dates(&self) -> Dates {
        let (now, own_ms, is_synced) = (Now::read(), base::wall_ms(), (self.is_synced)());
        let state = lock(&self.state);
        let lead_ms = state.lead_ms(own_ms - now.steady_ms);
        let lead_ms =
            lead_ms.filter(|ms| *ms >= -TOLERANCE_MS || now.no_step_since(state.measured_at));
        let differs = |ms: &i64| !is_synced && ms.abs() > TOLERANCE_MS;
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

    fn showing(measured: RangeInclusive<i64>) -> Comparison {
        Comparison {
            measured: Some(measured),
            measured_at: Some(at(0, 0)),
            ..Comparison::default()
        }
    }

    #[test]
    fn only_a_server_that_is_surely_ahead_is_followed_and_jitter_makes_no_step() {
        let follows = |measured, followed_ms| showing(measured).to_follow(at(0, 0), followed_ms);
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
        let skew = |measured, offset_ms| showing(measured).skew(at(0, offset_ms));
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
