//! Figures that the site is told, and those shown meanwhile and after a restart.

use super::*;

/// 2026-11-21.
const NOW: i64 = 1_795_219_200_000;
const DAY_MS: i64 = 86_400_000;

fn moved(meter: &Meter, sent: u64, received: u64) {
    meter.sent.fetch_add(sent, Ordering::Relaxed);
    meter.received.fetch_add(received, Ordering::Relaxed);
}

#[test]
fn what_moved_is_told_once_and_shown_always() {
    let meter = Meter::default();
    assert_eq!(meter.take(NOW), None);
    moved(&meter, 5_000, 200);
    assert_eq!(meter.status(NOW).month_bytes, 5_200);
    let used = meter.take(NOW).unwrap();
    assert_eq!((used.sent_bytes, used.received_bytes), (5_000, 200));
    assert_eq!(meter.take(NOW), None);
    moved(&meter, 1, 0);
    assert_eq!(meter.status(NOW).month_bytes, 5_201);
    assert_eq!(meter.status(NOW).sent_bytes, 5_001);
}

#[test]
fn a_restart_goes_on_with_the_month() {
    let mut month = LinkMonth::default();
    month.add(month::used(NOW - 10 * DAY_MS, 1_000_000, 0));
    let meter = Meter::default();
    meter.resume(month);
    moved(&meter, 0, 7);
    let status = meter.status(NOW);
    assert_eq!(status.month_bytes, 1_000_007);
    assert_eq!((status.sent_bytes, status.received_bytes), (0, 7));
    assert_eq!(
        meter.status(NOW + 11 * DAY_MS).month_bytes,
        7,
        "a new month"
    );
}

/// Totals that were read before another thread told the site were smaller than what was kept.
#[test]
fn threads_that_look_and_tell_at_once_see_no_negative_use() {
    let meter = Meter::default();
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                for _ in 0..20_000 {
                    moved(&meter, 1, 1);
                    meter.take(NOW);
                    assert!(meter.status(NOW).month_bytes <= 120_000);
                }
            });
        }
    });
}

#[test]
fn the_headers_of_open_and_of_ended_connections_are_counted_once() {
    use std::io::{Read, Write};

    use smol::io::{AsyncReadExt, AsyncWriteExt};

    let meter = Arc::<Meter>::default();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let stream = smol::block_on(TcpStream::connect(listener.local_addr().unwrap())).unwrap();
    let (mut client, _) = Metered::new(stream, meter.clone());
    let (mut server, _) = listener.accept().unwrap();
    let mut exchange = |times| {
        for _ in 0..times {
            smol::block_on(client.write_all(b"?")).unwrap();
            server.read_exact(&mut [0]).unwrap();
            server.write_all(b"!").unwrap();
            smol::block_on(client.read_exact(&mut [0])).unwrap();
        }
    };
    // Each byte has 40 or 52 bytes of headers, and some have an acknowledgement of their own.
    let expect = |times: u64| {
        let status = meter.status(NOW);
        for bytes in [status.sent_bytes, status.received_bytes] {
            assert!((41 * times..110 * times).contains(&bytes), "{status:?}");
        }
    };
    exchange(100);
    (0..5).for_each(|_| expect(100));
    exchange(900);
    drop(client);
    expect(1000);
}
