//! A slow link is waited for, a dead one is not.

use super::*;

const LIMIT: Duration = Duration::from_secs(30);

/// Looks every half second at what has moved by then; when it timed out, in seconds.
fn ends_after(moved_bytes: impl Fn(u64) -> u64) -> Option<u64> {
    let begin = Instant::now();
    let mut idle_timer = IdleTimer::new(0, begin);
    let looks = (1..1_200).map(|look| look * 500);
    let mut quiet = looks.map(|ms| {
        let now = begin + Duration::from_millis(ms);
        (ms / 1000, idle_timer.quiet(moved_bytes(ms), now))
    });
    quiet.find(|(_, quiet)| *quiet >= LIMIT).map(|(s, _)| s)
}

/// 180 kB were in the socket, and after 30 s the connection was given up while they left.
#[test]
fn a_link_that_carries_64_kbit_or_less_is_waited_for() {
    assert_eq!(ends_after(|ms| ms * 8), None);
    assert_eq!(ends_after(|ms| ms * 12 / 10), None);
    let in_packets_of_ten_seconds = |ms| ms / 10_000 * 1_400;
    assert_eq!(ends_after(in_packets_of_ten_seconds), None);
}

#[test]
fn a_link_that_stalls_is_given_up_thirty_seconds_later() {
    assert_eq!(ends_after(|ms| ms.min(60_000) * 8), Some(90));
    assert_eq!(ends_after(|_| 0), Some(30));
}

/// A broker that enforced a quota for more than 30 s was taken for a dead link.
#[test]
fn a_silence_that_was_announced_does_not_count() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = smol::net::TcpStream::connect(listener.local_addr().unwrap());
    let (_, traffic) = crate::meter::Metered::new(smol::block_on(socket).unwrap(), <_>::default());
    let mut idle_timer = IdleTimer::new(0, Instant::now());
    traffic.expect_silence(4 * LIMIT);
    let end = traffic.silent_until();
    assert_eq!(
        idle_timer.idle_time_on(&traffic, end - LIMIT),
        Duration::ZERO
    );
    assert_eq!(idle_timer.idle_time_on(&traffic, end + LIMIT), LIMIT);
}
