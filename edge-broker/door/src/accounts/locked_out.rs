//! Decides whether programs on this machine keep being refused for want of a login. Does no I/O.
//!
//! A stranger who comes through a tunnel looks local, too, but does not keep trying. Many programs
//! draw a new client id for each try, so the refusals of all ids count together.

use std::time::{Duration, Instant};

/// A series of refusals counts once it has this many, and has lasted for [`LASTING_MIN`].
const COUNT_MIN: u64 = 5;
const LASTING_MIN: Duration = Duration::from_secs(10);

/// A series ends after a silence of three times its longest pause, within these bounds. The upper
/// one allows for a job that runs every five minutes.
const SILENCE_MIN: Duration = Duration::from_secs(30);
const SILENCE_MAX: Duration = Duration::from_secs(360);

/// The most clients that are named.
const CLIENTS_MAX: usize = 5;

/// A client on this machine that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockedOut {
    /// The client's id, which may be empty.
    pub client_id: String,
    /// The name that it gave, which no user has.
    pub user: Option<String>,
}

/// The latest series of refusals.
#[derive(Default)]
pub(super) struct Refusals {
    /// The times of the first and the last refusal.
    period: Option<(Instant, Instant)>,
    count: u64,
    longest_pause: Duration,
    /// The clients, each with the time of its last refusal.
    clients: Vec<(LockedOut, Instant)>,
}

impl Refusals {
    pub(super) fn handle_refusal(&mut self, now: Instant, client: LockedOut) {
        let silence = if self.is_lasting() {
            self.silence()
        } else {
            SILENCE_MAX
        };
        if self.period.is_some_and(|(_, last)| now - last > silence) {
            *self = Refusals::default();
        }
        let (first, last) = self.period.unwrap_or((now, now));
        self.period = Some((first, now));
        self.count += 1;
        self.longest_pause = self.longest_pause.max(now - last);
        let silence = self.silence();
        self.clients.retain(|(_, last)| now - *last <= silence);
        if let Some((_, last)) = self.clients.iter_mut().find(|it| it.0 == client) {
            *last = now;
        } else if self.clients.len() < CLIENTS_MAX {
            self.clients.push((client, now));
        }
    }

    /// The clients that keep being refused.
    pub(super) fn locked_out(&self, now: Instant) -> Vec<LockedOut> {
        let goes_on = self
            .period
            .is_some_and(|(_, last)| now - last <= self.silence());
        if !goes_on || !self.is_lasting() {
            return Vec::new();
        }
        Vec::from_iter(self.clients.iter().map(|(client, _)| client.clone()))
    }

    fn is_lasting(&self) -> bool {
        let has_lasted = |(first, last): (Instant, Instant)| last - first >= LASTING_MIN;
        self.count >= COUNT_MIN && self.period.is_some_and(has_lasted)
    }

    fn silence(&self) -> Duration {
        (self.longest_pause * 3).clamp(SILENCE_MIN, SILENCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of clients that are named at the second `asked`, after refusals at these seconds.
    fn named(seconds: &[u64], has_one_id: bool, asked: u64) -> usize {
        let (start, mut refusals) = (Instant::now(), Refusals::default());
        let at = |second| start + Duration::from_secs(second);
        for second in seconds {
            let client = LockedOut {
                client_id: if has_one_id {
                    "z2m".into()
                } else {
                    second.to_string()
                },
                user: None,
            };
            refusals.handle_refusal(at(*second), client);
        }
        refusals.locked_out(at(asked)).len()
    }

    #[test]
    fn a_burst_or_strangers_now_and_then_are_not_enough() {
        assert_eq!(named(&[0], true, 20), 0);
        assert_eq!(named(&[0, 0, 1, 1, 2, 2, 3], true, 20), 0);
        assert_eq!(named(&[0, 400, 800, 1200, 1600], true, 1600), 0);
    }

    #[test]
    fn a_program_is_named_at_any_pace_until_it_stops() {
        let each_second = Vec::from_iter(0..=100);
        assert_eq!(named(&each_second, true, 130), 1);
        assert_eq!(named(&each_second, false, 130), CLIENTS_MAX);
        assert_eq!(named(&each_second, true, 131), 0);
        assert_eq!(named(&[&each_second[..], &[200]].concat(), true, 200), 0);
        assert_eq!(named(&[0, 1, 3, 7, 15, 31, 63, 127], true, 247), 1);
        let by_cron = [0, 300, 600, 900, 1200];
        assert_eq!(named(&by_cron, true, 1500), 1);
        assert_eq!(named(&by_cron, true, 1561), 0);
    }
}
