//! What PROOF announces reaches the gateway, also if the firmware changes it during a session.

use super::*;

impl Pair {
    /// The filters of each session so far.
    fn sessions(&self) -> Vec<std::string::String> {
        let filters = |output: &Output| match output {
            Output::Opened { filters, .. } => Some(filters.join(" ")),
            _ => None,
        };
        self.outputs.iter().filter_map(filters).collect()
    }
}

#[test]
fn a_session_ends_after_three_times_the_keep_alive_of_its_device() {
    for seconds in [1, 30, 300, u16::MAX] {
        for is_set_early in [true, false] {
            let mut pair = pair();
            if !is_set_early {
                pair.run();
            }
            pair.client.set_keep_alive(seconds);
            pair.run();
            let end_ms = 3000 * u64::from(seconds);
            pair.session.handle_tick(end_ms - 1);
            assert!(pair.session.is_open(), "{seconds} s");
            pair.session.handle_tick(end_ms);
            assert!(!pair.session.is_open(), "{seconds} s");
        }
    }
}

#[test]
fn a_new_filter_starts_a_session_and_a_known_one_does_not() {
    let mut pair = pair();
    pair.client.subscribe("a").unwrap();
    pair.run();
    for _ in 0..5 {
        pair.client.subscribe("b").unwrap();
        pair.client.set_keep_alive(30);
        pair.run();
    }
    assert_eq!(pair.sessions(), ["a", "a b"]);
    for _ in 0..2 {
        pair.client.request_retained();
        pair.run();
    }
    assert_eq!(pair.sessions().len(), 3);
}

/// On a UART the firmware runs between WELCOME and the PONG that follows it.
#[test]
fn a_wake_without_a_new_message_stays_for_the_news_of_central() {
    for has_central_got_it in [true, false] {
        let mut pair = pair();
        pair.publish(b"1", Level::Central);
        pair.client.finish();
        pair.run();
        pair.session.handle_stored(1, Level::Disk, false);
        pair.run();
        assert!(pair.client.is_idle() && !pair.client.is_empty());

        pair.next = 1;
        pair.client.connect(0);
        pair.client.finish();
        pair.run();
        if has_central_got_it {
            pair.session.handle_central(1);
        } else {
            pair.now_ms = pair.client.next_wakeup(0).unwrap();
            assert!(pair.now_ms <= 100, "{} ms", pair.now_ms);
        }
        pair.run();
        assert!(pair.client.is_idle());
        assert_eq!(pair.client.is_empty(), has_central_got_it);
    }
}
