//! Frames just as long as the device takes them, with and without sealing and an address.

use super::*;

const WAYS: [(bool, Option<u8>); 4] = [
    (false, None),
    (true, None),
    (false, Some(7)),
    (true, Some(7)),
];

fn pair_on((seal, address): (bool, Option<u8>)) -> Pair {
    let mut pair = Pair {
        session: session(seal, address),
        ..pair()
    };
    address
        .iter()
        .for_each(|address| pair.client.set_address(*address));
    pair
}

impl Pair {
    /// Gives the device some turns and some time.
    fn talk(&mut self) {
        for _ in 0..10 {
            self.poll();
            self.run();
            self.now_ms += 1000;
        }
    }

    /// Publishes a message that the gateway stores. True: the device hears of it.
    fn is_heard(&mut self) -> bool {
        self.publish(b"1", Level::Disk);
        self.talk();
        let messages = self.outputs.iter().filter_map(|output| match output {
            Output::Message(message) => Some(message.number + 1),
            _ => None,
        });
        self.session
            .handle_stored(messages.max().unwrap_or(0), Level::Disk, false);
        self.talk();
        self.client.is_empty()
    }
}

/// Commands of some sizes were repeated for ever, or left no room for any other frame.
#[test]
fn a_command_of_any_size_is_refused_or_carried_out() {
    for (way, len) in WAYS
        .iter()
        .flat_map(|way| (195..260).map(move |len| (*way, len)))
    {
        let mut pair = pair_on(way);
        pair.talk();
        let payload = std::vec![0; len];
        let Ok(()) = pair.session.command(1, "valve", &payload) else {
            assert!(len + 5 > 256 - COMMAND_BYTES, "{way:?}, {len} bytes");
            continue;
        };
        pair.talk();
        assert!(pair.client.command().is_some(), "{way:?}, {len} bytes");
        assert!(pair.is_heard(), "{way:?}, {len} bytes");
        // The gateway restarts while the command waits.
        pair.session = session(way.0, way.1);
        pair.next = 1;
        assert!(pair.is_heard(), "{way:?}, {len} bytes, a new session");
        pair.client.command_done();
        pair.talk();
        let damaged = pair.client.damaged_frames();
        assert_eq!(damaged, 0, "{way:?}, {len} bytes");
    }
}

/// The numbers in PROOF are as large as they can be, and the filters take what is left.
#[test]
fn filters_that_are_taken_fit_into_the_proof() {
    const FILTER: &str = "dev/press-7/a/long/topic/of/exactly/sixty-four/characters/with/+";
    for (way, len) in WAYS
        .iter()
        .flat_map(|way| (0..20).map(move |len| (*way, len)))
    {
        let mut pair = pair_on(way);
        for first in ["a", "b", "c"] {
            let filter = FILTER.replacen('d', first, 1).leak();
            pair.client.subscribe(filter).unwrap();
        }
        if pair.client.subscribe(&FILTER[..len]).is_err() {
            assert!(len > 10, "{len}");
            continue;
        }
        pair.next = 1 << 31;
        assert!(pair.is_heard(), "{way:?}, {len} bytes");
        pair.client.set_keep_alive(300);
        assert!(pair.is_heard(), "{way:?}, {len} bytes, a keep-alive");
        pair.client.set_keep_alive(30);
        pair.talk();
        pair.session.command(u32::MAX, "valve", b"").unwrap();
        pair.talk();
        pair.client.command_done();
        pair.client.connect(pair.now_ms);
        assert!(pair.is_heard(), "{way:?}, {len} bytes, large numbers");
    }
}

/// The age takes most bytes when a reset made it unknown.
#[test]
fn a_message_that_is_taken_fits_into_a_frame() {
    for (way, len) in WAYS
        .iter()
        .flat_map(|way| (200..256).map(move |len| (*way, len)))
    {
        let mut pair = pair_on(way);
        let payload = std::vec![0xff; len - 100];
        let (key, level) = ([0xff; 100], Level::Disk);
        if pair
            .client
            .publish(TOPIC, &key, &payload, level, 0)
            .is_err()
        {
            assert!(len > 225, "{len}");
            continue;
        }
        let new = client([5; 8], Ram::new());
        let outbox = core::mem::replace(&mut pair.client, new).into_outbox();
        pair.client = client([3; 8], outbox);
        way.1
            .iter()
            .for_each(|address| pair.client.set_address(*address));
        assert!(pair.is_heard(), "{way:?}, {len} bytes");
    }
}
