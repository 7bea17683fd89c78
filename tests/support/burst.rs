//! A burst at QoS 0 from several clients at once, and a subscriber that never pauses.

use std::net::SocketAddr;
use std::sync::Barrier;
use std::time::Duration;

use super::mqtt::{Client, Hello, Packet, publish};

/// Clients that publish.
pub const PUBLISHERS: usize = 5;

/// Each publisher sends `count` messages of 50 bytes in one write. Returns how many arrive.
pub fn received_of_burst(address: SocketAddr, count: usize, qos: u8) -> usize {
    let mut reader = Client::connect(address, &Hello::v3("reader"));
    reader.subscribe(&[("burst/#", 0)]);
    let start = Barrier::new(PUBLISHERS);
    let send = |number: usize| {
        let mut client = Client::connect(address, &Hello::v3(&format!("sensor-{number}")));
        let topic = format!("burst/{number}");
        let one = |id| publish(4, &topic, &[b'7'; 50], qos, false, id as u16);
        let packets: Vec<u8> = (1..=count).flat_map(one).collect();
        start.wait();
        client.send(&packets);
        client
    };
    std::thread::scope(|scope| {
        let spawn = |number| scope.spawn(move || send(number));
        // The connections stay open until the reader is done.
        let publishers: Vec<_> = (0..PUBLISHERS).map(spawn).collect();
        let is_publish = |packet: &Packet| matches!(packet, Packet::Publish { .. });
        let packets = std::iter::from_fn(|| reader.next(Duration::from_secs(10)).ok());
        let received = packets.filter(is_publish).take(PUBLISHERS * count).count();
        publishers.into_iter().for_each(|one| drop(one.join()));
        received
    })
}
