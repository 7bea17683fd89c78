//! Bytes on the way at a time, over links from 9.6 kbit/s to a far data centre.

use std::collections::VecDeque;

use super::*;

const IN_FLIGHT_MAX: usize = 5;
const REQUEST_BYTES_MAX: usize = 512 << 10;

/// A modem: takes everything, delivers it in order at its rate.
struct Way {
    bytes_per_s: u64,
    round_trip_ms: Ms,
    /// The broker's own time for each request.
    broker_ms: Ms,
    /// Nothing is delivered in this time.
    stalls: std::ops::Range<Ms>,
    /// Something on the way acknowledges bytes before they are there.
    tunnel: bool,
}

const MODEM: Way = Way {
    bytes_per_s: 8_000,
    round_trip_ms: 300,
    broker_ms: 5,
    stalls: 0..0,
    tunnel: false,
};

/// How a backlog went.
struct Drained {
    took_ms: Ms,
    /// Longest time from sending to answer, without the first three requests.
    answer_ms_max: Ms,
    /// Longest time between two answers.
    gap_ms_max: Ms,
}

impl Way {
    /// When the last of `bytes` is delivered that are handed over at `from`.
    fn delivered_at(&self, from: Ms, bytes: usize) -> Ms {
        let until = from + (bytes as u64 * 1000).div_ceil(self.bytes_per_s);
        match self.stalls.contains(&until) || from < self.stalls.start && self.stalls.end < until {
            true => until + self.stalls.end - self.stalls.start.max(from),
            false => until,
        }
    }

    /// Sends a backlog, as much at a time as the link allows.
    fn drain(&self, mut bytes: usize) -> Drained {
        let mut link = Link::new(0);
        link.state = LinkState::Up {
            in_flight: Vec::new(),
        };
        let (mut now, mut number, mut free_at, mut broker_free_at) = (0, 0, 0, 0);
        let mut in_flight: VecDeque<(u64, Ms, Ms, Ms)> = VecDeque::new();
        let (mut answer_ms_max, mut gap_ms_max, mut answered_at) = (0, 0, 0);
        while bytes > 0 || !in_flight.is_empty() {
            while bytes > 0 && link.has_capacity(IN_FLIGHT_MAX) {
                let size = bytes.min(REQUEST_BYTES_MAX.min(link.pace.request_bytes_max()));
                (bytes, number) = (bytes - size, number + 1);
                link.push(number, size, Vec::new(), now);
                free_at = self.delivered_at(free_at.max(now), size);
                let transmitted_at = if self.tunnel {
                    now
                } else {
                    free_at + self.round_trip_ms
                };
                broker_free_at = broker_free_at.max(free_at) + self.broker_ms;
                in_flight.push_back((
                    number,
                    now,
                    transmitted_at,
                    broker_free_at + self.round_trip_ms,
                ));
            }
            now += 1;
            // As the shell does: it looks twice a second whether all that was written has left.
            if now.is_multiple_of(500)
                && in_flight
                    .iter()
                    .all(|(_, _, transmitted_at, _)| *transmitted_at <= now)
            {
                link.note_transmitted(number, now);
            }
            while in_flight.front().is_some_and(|(.., at)| *at <= now) {
                let (answered, sent_at, ..) = in_flight.pop_front().unwrap();
                let window_max = IN_FLIGHT_MAX * REQUEST_BYTES_MAX;
                link.answered(answered, window_max, now).unwrap();
                gap_ms_max = gap_ms_max.max(now - answered_at);
                answered_at = now;
                if answered > 3 {
                    answer_ms_max = answer_ms_max.max(now - sent_at);
                }
            }
        }
        Drained {
            took_ms: now,
            answer_ms_max,
            gap_ms_max,
        }
    }

    /// Drains what the link carries in four minutes; at most 5 % slower than it could.
    #[track_caller]
    fn keeps_up(&self) -> Drained {
        let drained = self.drain(self.bytes_per_s as usize * 240);
        let stalled_ms = self.stalls.end - self.stalls.start;
        assert!(
            drained.took_ms <= 252_000 + stalled_ms,
            "{} ms",
            drained.took_ms
        );
        drained
    }
}

#[test]
fn a_slow_link_is_kept_busy_and_nothing_waits_long_on_it() {
    let answer_ms = MODEM.keeps_up().answer_ms_max;
    assert!(answer_ms <= 7_000, "{answer_ms} ms at 64 kbit/s");
    let faster = Way {
        bytes_per_s: 125_000,
        ..MODEM
    };
    let answer_ms = faster.keeps_up().answer_ms_max;
    assert!(answer_ms <= 7_000, "{answer_ms} ms at 1 Mbit/s");
    let slowest = Way {
        bytes_per_s: 1_200,
        round_trip_ms: 700,
        ..MODEM
    };
    let answer_ms = slowest.keeps_up().answer_ms_max;
    assert!(answer_ms <= 12_000, "{answer_ms} ms at 9.6 kbit/s");
}

#[test]
fn after_a_stall_it_goes_on_as_before() {
    let stalling = Way {
        stalls: 60_000..120_000,
        ..MODEM
    };
    let answer_ms = stalling.keeps_up().answer_ms_max;
    assert!((60_000..67_000).contains(&answer_ms), "{answer_ms} ms");
}

/// 100 ms away at 25 MB/s there must be 2.5 MB on the way; the first answer is enough to know.
#[test]
fn a_far_fast_link_is_filled_after_the_first_answer() {
    let far = Way {
        bytes_per_s: 25_000_000,
        round_trip_ms: 100,
        ..MODEM
    };
    let took_ms = far.drain(25_000_000).took_ms;
    assert!(took_ms <= 1_500, "{took_ms} ms for a second's worth");
}

/// Replicas that take five seconds are no reason to send in small pieces.
#[test]
fn a_slow_broker_is_no_slow_link() {
    let slow = Way {
        bytes_per_s: 10_000_000,
        round_trip_ms: 20,
        broker_ms: 5_000,
        ..MODEM
    };
    let took_ms = slow.drain(20 << 20).took_ms;
    let requests = (20 << 20) / REQUEST_BYTES_MAX as u64;
    assert!(took_ms <= (requests + 12) * 5_000, "{took_ms} ms");
}

/// Bytes in a tunnel are not there yet: answers must come before we stop waiting for them.
#[test]
fn behind_a_tunnel_answers_come_in_time() {
    let tunnel = Way {
        tunnel: true,
        ..MODEM
    };
    let gap_ms = tunnel.keeps_up().gap_ms_max;
    assert!(gap_ms < 20_000, "{gap_ms} ms");
}

/// A large record on a slow link is on its way for minutes: no broker is late with its answer.
#[test]
fn an_answer_is_late_only_once_the_link_has_carried_the_request() {
    let mut link = Link::new(0);
    link.state = LinkState::Up {
        in_flight: Vec::new(),
    };
    link.push(1, 800_000, Vec::new(), 0);
    assert_eq!(link.unanswered_since(1, 90_000), None);
    link.note_transmitted(1, 100_000);
    assert_eq!(link.unanswered_since(1, 102_000), None);
    assert_eq!(link.unanswered_since(1, 110_000), Some(100_000));
}
