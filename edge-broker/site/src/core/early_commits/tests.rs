//! A button among sensors: which presses get a commit, and how many the sensors take.

use super::*;

const BUTTON: u64 = u64::MAX;
const HOUR_MS: u64 = 3_600_000;

/// The times and topics of sensors, each of which sends after the pauses that it is given.
fn sensors(count: u64, until_ms: u64, mut pause_ms: impl FnMut() -> u64) -> Vec<(u64, u64)> {
    let mut messages = Vec::new();
    for topic in 0..count {
        let mut now_ms = pause_ms() * topic / count;
        while now_ms < until_ms {
            messages.push((now_ms, topic));
            now_ms += pause_ms();
        }
    }
    messages
}

/// Returns the presses without a commit, and the commits that the sensors took from the reserve.
fn run(mut messages: Vec<(u64, u64)>, presses: impl IntoIterator<Item = u64>) -> (Vec<u64>, u64) {
    messages.extend(presses.into_iter().map(|ms| (ms, BUTTON)));
    messages.sort_unstable();
    let (mut ration, mut slow, mut taken) = (Ration::default(), Vec::new(), 0);
    for (now_ms, topic) in messages {
        let price = ration.handle_message(now_ms, topic);
        ration.handle_commit(price);
        slow.extend((topic == BUTTON && price == Price::TooHigh).then_some(now_ms));
        taken += u64::from(topic != BUTTON && price == Price::Reserve);
    }
    (slow, taken)
}

#[test]
fn steady_sensors_take_next_to_nothing_and_a_button_gets_every_press() {
    for pause_ms in [300, 1000, 2000] {
        let presses = (0..100).map(|number| 2500 + number * pause_ms);
        let (slow, taken) = run(sensors(100, HOUR_MS / 4, || 1000), presses);
        assert_eq!(slow, [], "a press every {pause_ms} ms");
        assert!(taken < CROWD_MIN as u64, "{taken}");
    }
}

#[test]
fn a_button_that_appears_in_the_crowd_is_known_by_its_uneven_presses() {
    let presses = [500, 1200, 1500, 2400, 2900, 3400];
    assert_eq!(run(sensors(100, 4000, || 1000), presses).0, [500, 1200]);
}

#[test]
fn sensors_without_a_rhythm_keep_to_the_rate_and_leave_a_button_its_presses() {
    for (count, mean_ms) in [(3, 200), (100, 1000), (50, 20_000), (1000, 60_000)] {
        let mut random = fastrand::Rng::with_seed(count);
        let messages = sensors(count, 3 * HOUR_MS, || random.u64(1..2 * mean_ms));
        // From the second hour on, a person presses five times in a row every twenty minutes.
        let rows = (3..9).map(|number| number * HOUR_MS / 3);
        let presses = rows.flat_map(|ms| (0..5).map(move |number| ms + number * 400));
        let (slow, taken) = run(messages, presses);
        assert_eq!(slow, [], "{count} sensors");
        assert!(taken <= u64::from(RESERVE_MAX) + 3 * HOUR_MS / REFILL_MS);
    }
}

#[test]
fn messages_that_would_not_share_a_commit_always_get_theirs() {
    let presses = (0..2000).map(|number| number * APART_MS);
    assert_eq!(run(Vec::new(), presses).0, []);
}

#[test]
fn the_first_of_each_burst_does_not_get_a_commit_of_its_own() {
    let mut ration = Ration::default();
    let bursts = (0..100).flat_map(|round| (0..50).map(move |topic| (round * 5000 + topic, topic)));
    let prices = bursts.map(|(now_ms, topic)| ration.handle_message(now_ms, topic));
    assert!(prices.filter(|it| *it != Price::TooHigh).count() < CROWD_MIN);
}

#[test]
fn a_full_table_makes_room_once_its_topics_are_silent() {
    let once = (0..2 * TOPICS_MAX as u64).map(|topic| (0, topic));
    let presses = [100, 200, HOUR_MS, HOUR_MS + 100];
    assert_eq!(run(once.collect(), presses).0, [100, 200]);
}
