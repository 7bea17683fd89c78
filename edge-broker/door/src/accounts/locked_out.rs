//! Decides whether programs on this machine keep being refused for want of a login. Does no I/O.
//!
//! A stranger who comes through a tunnel looks local, too, but does not keep trying. Many programs
//! draw a new client id for each try, so the refusals of all ids count together. The clients
//! that are refused most often are named, so made-up ids do not hide one that keeps trying.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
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
/// The number of the latest refusals among which those of each client are counted.
const RECENT_MAX: usize = 4096;

/// A client on this machine that was refused.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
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
    /// A hash of the client of each recent refusal.
    recent: VecDeque<u32>,
    /// The clients to name, the most persistent first.
    clients: Vec<Named>,
}

struct Named {
    client: LockedOut,
    /// The time of its last refusal, and the number of its recent ones at that time.
    last: Instant,
    count: usize,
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
        let (last, count) = (now, self.count_refusal_of(&client));
        self.clients
            .retain(|it| it.client != client && now - it.last <= silence);
        self.clients.push(Named {
            client,
            last,
            count,
        });
        self.clients.sort_by_key(|it| Reverse(it.count));
        self.clients.truncate(CLIENTS_MAX);
    }

    /// Notes a refusal, and returns how many of the recent ones are this client's.
    fn count_refusal_of(&mut self, client: &LockedOut) -> usize {
        let mut hasher = DefaultHasher::new();
        client.hash(&mut hasher);
        let hash = hasher.finish() as u32;
        self.recent.truncate(RECENT_MAX - 1);
        self.recent.push_front(hash);
        self.recent.iter().filter(|it| **it == hash).count()
    }

    /// The clients that keep being refused.
    pub(super) fn locked_out(&self, now: Instant) -> Vec<LockedOut> {
        let goes_on = self
            .period
            .is_some_and(|(_, last)| now - last <= self.silence());
        if !goes_on || !self.is_lasting() {
            return Vec::new();
        }
        Vec::from_iter(self.clients.iter().map(|it| it.client.clone()))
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
    fn clients_with_made_up_ids_hide_no_program_that_keeps_trying() {
        let (start, mut refusals) = (Instant::now(), Refusals::default());
        let at = |tenth: u64| start + Duration::from_millis(100 * tenth);
        let client = |client_id| LockedOut {
            client_id,
            user: None,
        };
        for tenth in 0..600 {
            // Five of them come back often enough to keep their places.
            let made_up = if tenth % 200 < 5 { tenth % 200 } else { tenth };
            refusals.handle_refusal(at(tenth), client(made_up.to_string()));
            if tenth % 50 == 25 {
                refusals.handle_refusal(at(tenth), client("z2m".into()));
            }
        }
        assert_eq!(refusals.locked_out(at(600))[0].client_id, "z2m");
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
