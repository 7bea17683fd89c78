//! Single stories of devices that sleep, are reset, or get new firmware.

use firmware_client::wire::down::Refusal;
use firmware_client::{Client, Device, Event, Level, PublishError};

use super::door::KEY;
use super::number_of;
use super::rig::Rig;
use super::store::Store;
use super::world::{TOPICS, key, topic};

const ROUND_TRIP_MS: u64 = 200;

pub fn start(store: Store) -> Rig {
    let mut rig = Rig::new(1, store, ROUND_TRIP_MS / 2);
    rig.wake(&TOPICS);
    rig
}

pub fn flash(sectors: usize) -> Store {
    Store::flash::<4096, 1, 8>(sectors)
}

pub fn publish(rig: &mut Rig, count: u32, len: usize) {
    (0..count).for_each(|_| rig.publish(len, Level::Disk).unwrap());
}

/// The README's recipe. Returns the commands that ran, and the round trips.
pub fn finish(rig: &mut Rig) -> (Vec<u32>, u64) {
    let mut commands = Vec::new();
    rig.client.finish();
    let took_ms = rig.drive_until(|rig| {
        commands.extend(rig.client.command().map(|command| command.id));
        rig.client.command_done();
        rig.client.is_idle()
    });
    (commands, took_ms / ROUND_TRIP_MS)
}

#[test]
fn each_wake_takes_a_reading_and_two_round_trips() {
    let wakes = number_of("WAKES").unwrap_or(400) as u32;
    for (sectors, len, wakes_per_erase) in [(4, 8, 30), (2, 200, 10)] {
        let store = flash(sectors);
        let (cells, mut rig) = (store.cells(), start(store));
        for wake in 0..wakes {
            publish(&mut rig, 1, len);
            assert_eq!(finish(&mut rig).1, 2 + u64::from(wake == 0));
            rig.wake(&TOPICS);
        }
        assert_eq!(rig.stored(), Vec::from_iter(0..wakes));
        let erases = cells.borrow().erases;
        println!("{wakes} wakes with {len} bytes: {erases} erases");
        assert!(erases <= wakes / wakes_per_erase);
    }
}

/// Firmware of 0.5 leaves such a flash.
#[test]
fn a_backlog_whose_acknowledgement_the_flash_lacks_is_not_stored_again() {
    let store = flash(20);
    let (cells, mut rig) = (store.cells(), start(store));
    finish(&mut rig);
    publish(&mut rig, 256, 200);
    let before = cells.borrow().clone();
    finish(&mut rig);
    cells.replace(before);
    rig.wake(&TOPICS);
    assert_eq!(rig.publish(200, Level::Disk), Err(PublishError::Full));
    let frames = rig.door.session.counters().frames;
    rig.drive_until(|rig| rig.client.is_open());
    let frames = rig.door.session.counters().frames - frames;
    publish(&mut rig, 20, 200);
    finish(&mut rig);
    assert_eq!(rig.stored(), Vec::from_iter(0..276));
    assert_eq!(frames, 2, "a gateway of 0.5 must get only HELLO and PROOF");
}

/// An older image of its flash makes the client send old messages behind PROOF, as 0.5 does.
#[test]
fn the_gateway_takes_no_old_message_behind_proof_for_a_new_one() {
    for count in [255, 256, 257, 263, 512] {
        let store = flash(20);
        let (cells, mut rig) = (store.cells(), start(store));
        finish(&mut rig);
        publish(&mut rig, 8, 200);
        let before = cells.borrow().clone();
        for _ in 8..count {
            publish(&mut rig, 1, 200);
            finish(&mut rig);
        }
        cells.replace(before);
        rig.wake(&TOPICS);
        rig.drive_until(|rig| rig.client.is_open());
        assert_eq!(rig.stored(), Vec::from_iter(0..count));
    }
}

#[test]
fn a_message_whose_topic_is_gone_is_refused_and_the_others_arrive() {
    for sleeps in [true, false] {
        let mut rig = start(flash(4));
        publish(&mut rig, 3, 8);
        rig.wake(&TOPICS[..2]);
        publish(&mut rig, 1, 8);
        match sleeps {
            true => assert!(finish(&mut rig).1 < 10),
            false => assert!(rig.drive_until(|rig| rig.client.is_empty()) < 40_000),
        }
        assert!(rig.events.contains(&Event::Refused(2, Refusal::BadTopic)));
        assert_eq!(rig.stored(), [0, 1, 3]);
    }
}

#[test]
fn a_message_that_no_longer_fits_into_a_frame_is_refused() {
    let device = Device {
        name: "press-7",
        key: KEY,
    };
    let mut older = Client::<_, 512>::with_outbox(device, [1; 8], flash(4));
    TOPICS
        .iter()
        .for_each(|name| _ = older.topic(name).unwrap());
    for (serial, len) in [(0_u32, 8), (1, 8), (2, 300), (3, 8)] {
        let mut payload = serial.to_le_bytes().to_vec();
        payload.resize(len, serial as u8);
        older
            .publish(topic(serial), &key(serial), &payload, Level::Disk, 0)
            .unwrap();
    }
    let mut rig = start(older.into_outbox());
    finish(&mut rig);
    assert!(rig.events.contains(&Event::Refused(2, Refusal::TooLarge)));
    assert_eq!(rig.stored(), [0, 1, 3]);
}

#[test]
fn waiting_messages_keep_their_topics_when_these_are_registered_in_another_order() {
    for store in [flash(4), Store::ram()] {
        let mut rig = start(store);
        rig.retains_ram = true;
        publish(&mut rig, 6, 8);
        rig.wake(&["battery", TOPICS[1], TOPICS[0]]);
        finish(&mut rig);
        assert_eq!(rig.stored(), [0, 1, 3, 4]);
        for number in [2, 5] {
            assert!(
                rig.events
                    .contains(&Event::Refused(number, Refusal::BadTopic))
            );
        }
    }
}

#[test]
fn a_topic_that_is_registered_late_loses_nothing() {
    let mut rig = start(flash(4));
    publish(&mut rig, 4, 8);
    rig.wake(&TOPICS[..2]);
    rig.drive_until(|rig| rig.door.log.len() == 2);
    rig.now_ms += 20_000;
    rig.drive();
    rig.client.topic(TOPICS[2]).unwrap();
    finish(&mut rig);
    assert_eq!(rig.stored(), [0, 1, 2, 3]);
}

#[test]
fn a_device_that_loses_its_ram_runs_each_command_once_in_its_two_round_trips() {
    let mut rig = start(Store::ram());
    rig.door.commands = 3;
    for commands in [vec![1], vec![2], vec![3], vec![]] {
        rig.client.trust_random();
        // At this level the acknowledgement comes together with the command.
        rig.publish(8, Level::Memory).unwrap();
        assert_eq!(finish(&mut rig), (commands, 2));
        rig.wake(&TOPICS);
    }
}

#[test]
fn a_device_without_a_reading_can_wait_for_all_commands() {
    let mut rig = start(flash(4));
    rig.door.commands = 3;
    rig.client.wait_for_commands(2 * ROUND_TRIP_MS as u16);
    assert_eq!(finish(&mut rig), (vec![1, 2, 3], 6));
}

#[test]
fn a_command_that_is_not_done_lets_the_device_sleep_and_comes_again() {
    let mut rig = start(Store::ram());
    rig.door.commands = 1;
    for _ in 0..2 {
        rig.wake(&TOPICS);
        rig.client.finish();
        assert!(rig.drive_until(|rig| rig.client.is_idle()) < 2000);
        assert!(rig.client.command().is_some());
    }
    rig.client.command_done();
    rig.drive_until(|rig| rig.client.is_idle());
    assert_eq!(rig.door.done, 1);
}

#[test]
fn a_command_that_resets_the_board_runs_once_also_on_a_bad_line() {
    let mut rig = start(Store::ram());
    (rig.door.commands, rig.is_hostile) = (200, true);
    for id in 1..=200 {
        rig.drive_until(|rig| rig.client.command().is_some());
        assert_eq!(rig.client.command().unwrap().id, id);
        rig.client.confirm_command();
        rig.drive_until(|rig| rig.client.is_confirmed());
        rig.wake(&TOPICS);
    }
}

#[test]
fn a_reset_before_the_first_welcome_stores_nothing_twice() {
    let mut rig = start(flash(4));
    rig.client.trust_random();
    publish(&mut rig, 3, 8);
    rig.drive_until(|rig| !rig.door.log.is_empty());
    rig.wake(&TOPICS);
    finish(&mut rig);
    assert_eq!(rig.stored(), [0, 1, 2]);
}
