//! Boards whose flash is a copy: of another board's, or of their own at an earlier time.

use firmware_client::wire::down::Refusal;
use firmware_client::{Event, Level};

use super::rig::Rig;
use super::sleep::{finish, flash, publish, start};
use super::world::TOPICS;

/// A board that has sent one reading, and `since` more after its image was taken. It has just been
/// restored from that image.
fn restored(since: u32) -> Rig {
    let store = flash(8);
    let (cells, mut rig) = (store.cells(), start(store));
    publish(&mut rig, 1, 8);
    finish(&mut rig);
    let image = cells.borrow().clone();
    for _ in 0..since {
        publish(&mut rig, 1, 8);
        finish(&mut rig);
    }
    cells.replace(image);
    rig.wake(&TOPICS);
    rig
}

fn refusals(rig: &Rig) -> usize {
    let is_refusal = |event: &&Event| matches!(event, Event::Refused(_, Refusal::Store));
    rig.events.iter().filter(is_refusal).count()
}

#[test]
fn a_restored_board_stores_its_new_readings() {
    for since in [1, 2, 8, 9, 64, 127, 128, 255, 256, 257, 600] {
        for offline_wakes in [0, 1, 7, 20]
            .into_iter()
            .filter(|it| since >= 8 || *it < since)
        {
            let mut rig = restored(since);
            for _ in 0..offline_wakes {
                publish(&mut rig, 1, 8);
                rig.wake(&TOPICS);
            }
            for _ in 0..3 {
                publish(&mut rig, 1, 8);
                finish(&mut rig);
                assert_eq!(refusals(&rig), 0, "{since}, {offline_wakes}");
                rig.wake(&TOPICS);
            }
            let all = Vec::from_iter(0..rig.serial);
            assert_eq!(rig.stored(), all, "{since}, {offline_wakes}");
        }
    }
}

/// The gateway takes the later ones of the messages that come with PROOF, so none can be moved.
#[test]
fn a_restored_board_that_overtakes_its_past_hears_which_readings_are_not_stored() {
    let mut rig = restored(2);
    publish(&mut rig, 5, 8);
    finish(&mut rig);
    assert_eq!(rig.stored(), [0, 1, 2, 5, 6, 7]);
    assert_eq!(refusals(&rig), 2);
}

#[test]
fn a_restored_board_that_is_reset_before_welcome_hears_of_its_reading() {
    let mut rig = restored(5);
    publish(&mut rig, 1, 8);
    let frames = rig.door.session.counters().frames;
    rig.drive_until(|rig| rig.door.session.counters().frames > frames + 1);
    rig.wake(&TOPICS);
    publish(&mut rig, 1, 8);
    finish(&mut rig);
    assert_eq!(rig.stored(), [0, 1, 2, 3, 4, 5, 7]);
    assert_eq!(refusals(&rig), 1);
}

#[test]
fn two_clones_that_wake_in_turn_store_each_reading_once() {
    for level in [Level::Disk, Level::Central] {
        let store = flash(4);
        let (cells, mut rig) = (store.cells(), start(store));
        rig.door.is_central_down = true;
        finish(&mut rig);
        let mut other = cells.borrow().clone();
        for _ in 0..100 {
            rig.wake(&TOPICS);
            rig.publish(8, level).unwrap();
            finish(&mut rig);
            other = cells.replace(other);
        }
        assert_eq!(rig.stored(), Vec::from_iter(0..100));
    }
}
