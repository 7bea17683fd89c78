//! Delivery in a pair whose cards take 150 ms for each sync, while both gateways get messages.

use std::io;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use test_support::mqtt::{Client, Hello, Packet};

use crate::Options;
use crate::peers::site::Site;
use crate::syncs::Syncs;
use crate::table::Table;

const SYNC: Duration = Duration::from_millis(150);
/// 20 messages a second.
const PAUSE: Duration = Duration::from_millis(50);
/// A subscriber that has had nothing for this long has had everything.
const QUIET: Duration = Duration::from_secs(10);
const TOPIC: &str = "hall/switch";

/// `site-slow`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("site-slow");
    let p50_ms = measure(&mut table, "", options)?;
    if let Some(earlier) = options.of_earlier_build() {
        let earlier_ms = measure(&mut table, ", the second build", &earlier)?;
        table.figure("this build / the second", p50_ms / earlier_ms, "x");
    }
    table.note("20 msg/s at QoS 1, in turn at each gateway, and a subscriber at each");
    Ok(table)
}

/// Returns the median time from a PUBLISH to its first delivery.
fn measure(table: &mut Table, build: &str, options: &Options) -> io::Result<f64> {
    let site = Site::of(options, 2, &Syncs::Slowed(SYNC))?;
    let doors = [site.gateway(1)?.address, site.gateway(2)?.address];
    let connect = || doors.map(|door| Client::connect(door, &Hello::v3("")));
    let (mut senders, mut subscribers) = (connect(), connect());
    for (sender, subscriber) in senders.iter_mut().zip(&mut subscribers) {
        sender.publish_acked("hall/ready", b"1");
        subscriber.subscribe(&[(TOPIC, 1)]);
    }
    let count = options.seconds as usize * 40;
    let begun = Instant::now();
    let arrivals = scope(|scope| {
        let threads = subscribers.map(|client| scope.spawn(move || listen(client, begun)));
        for number in 0..count {
            sleep((PAUSE * number as u32).saturating_sub(begun.elapsed()));
            senders[number % 2].publish(TOPIC, number.to_string().as_bytes(), 1, false);
        }
        threads.map(|thread| thread.join().unwrap())
    });
    let deliveries = arrivals.iter().map(Vec::len).sum::<usize>();
    let mut times = Vec::new();
    for mut of_one in arrivals {
        of_one.sort_unstable();
        of_one.dedup_by_key(|(number, _)| *number);
        times.extend(of_one.iter().map(|(number, at)| *at - PAUSE * *number));
    }
    if times.len() < 2 * count {
        return Err(io::Error::other("not all messages have arrived"));
    }
    times.sort_unstable();
    let [p50_ms, p99_ms] = [50, 99].map(|it| times[times.len() * it / 100].as_secs_f64() * 1e3);
    let p99 = format!("p99 {p99_ms:.0} ms");
    table.row(format!("delivery p50{build}"), p50_ms, "ms", p99);
    let extra = (deliveries - times.len()) as f64;
    table.row(format!("repeats{build}"), extra, "", format!("of {count}"));
    Ok(p50_ms)
}

/// The number of each message that arrives, with its time.
fn listen(mut client: Client, begun: Instant) -> Vec<(u32, Duration)> {
    let mut arrivals = Vec::new();
    while let Ok(Packet::Publish { payload, id, .. }) = client.next(QUIET) {
        let number = String::from_utf8_lossy(&payload).parse().unwrap();
        arrivals.push((number, begun.elapsed()));
        client.ack(0x40, id);
    }
    arrivals
}
