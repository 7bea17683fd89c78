//! Memory runs short: the order in which things go.

use super::client::{Door, connect_v5, publish};

#[test]
fn qos_0_goes_first_then_new_clients_then_who_holds_the_most() {
    let door = Door::open();
    let doors = door.site.memory().doors().clone();
    let percent = doors.bytes_max() / 100;
    let mut listener = door.subscriber("listener", "#", 0);
    let mut talker = door.client("talker");
    let mut greedy = door.client_v5("greedy");

    doors.add(75 * percent);
    talker.throw(0x30, "a", "there is room");
    assert_eq!(listener.message().2, "there is room");

    doors.add(6 * percent);
    talker.throw(0x30, "a", "shed");
    talker.publish("a", "QoS 1 is stored");
    assert_eq!(listener.message().2, "QoS 1 is stored");
    assert_eq!(door.broker.stats().shed, 1);

    doors.add(10 * percent);
    let mut late = door.socket_with(&connect_v5("late", &[]));
    assert_eq!(late.packet()[3], 0x89);

    doors.add(6 * percent);
    greedy.send(&publish(5, 0x32, "a", 7, &[b'x'; 200_000])[..100_000]);
    greedy.expect(&[0xe0, 2, 0x97, 0]);
    greedy.expect_closed();

    // While memory stays this short, the next client that holds anything would be closed, too.
    doors.sub(97 * percent);
    talker.expect_alive();
    listener.expect_alive();
    talker.throw(0x30, "a", "there is room again");
    assert_eq!(listener.message().2, "there is room again");
    let _late = door.client("late");
}

/// Read faster than it was handed on, a backlog of short messages lay in memory: 10 MB of these 20.
#[test]
fn a_flood_at_qos_0_waits_in_the_socket() {
    let door = Door::open();
    let doors = door.site.memory().doors().clone();
    let mut device = door.client("dev7");
    let burst = publish(4, 0x30, "plant/press7/temp", 0, &[b'7'; 80]).repeat(1_000);
    let mut held_bytes = 0;
    for _ in 0..200 {
        device.send(&burst);
        held_bytes = doors.bytes().max(held_bytes);
    }
    assert!(held_bytes < 4 << 20, "{held_bytes} bytes");
}
