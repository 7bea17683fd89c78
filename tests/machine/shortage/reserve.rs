//! The two reserves of a card: the blocks that ext4 keeps for root, and the space that the gateway
//! leaves to other programs.

use test_support::leave_out;

use super::*;

/// Such a card keeps 107 MB for root, and the gateway leaves about as much.
const CARD_MIB: u64 = 2048;

const BALLAST_BYTES: u64 = 32 << 20;

/// A card whose gateway has stored these many messages in slices of 1 MiB.
fn card_with(messages: u32) -> Option<(SmallDisk, Setup, Gateway)> {
    let disk = SmallDisk::card(CARD_MIB);
    if disk.is_in_memory() {
        leave_out("root's reserve, which needs root and a loop device");
        return None;
    }
    let setup = Setup::on(&disk.at.join("data"));
    let setup = setup.config("[storage]\nslice_bytes = '1MiB'\nwear_gb_per_day = 0\n");
    let gateway = setup.start();
    store(&gateway, 0..messages);
    Some((disk, setup, gateway))
}

#[test]
fn nothing_is_deleted_only_to_refill_the_reserve_of_root() {
    let Some((disk, setup, mut gateway)) = card_with(260) else {
        return;
    };
    let foreign = disk.overdraw(CARD_MIB << 20);
    let mut end = 260;
    // After a start on the full card, the size of the reserve is not known.
    for _ in 0..2 {
        await_alarm(&gateway, "storage.full");
        end = store_until_refused(&gateway, end, || ());
        settled_log_bytes(&gateway);
        assert_eq!(oldest(&gateway, end), 0);
        gateway.kill9();
        // The other program also takes the space of the ballast.
        disk.overdraw(CARD_MIB << 20);
        gateway = setup.start();
    }
    fs::remove_file(foreign).unwrap();
    let mut device = gateway.connect(&Hello::v5("device"));
    wait_until("storing resumes", 3 * SOON, || is_stored(&mut device, end));
    assert_eq!(oldest(&gateway, end), 0);
    settled_log_bytes(&gateway);
    crate::lost_nothing(&gateway);
}

#[test]
fn history_is_deleted_and_counted_if_that_refills_the_reserve_of_root() {
    let Some((disk, _, gateway)) = card_with(HISTORY) else {
        return;
    };
    disk.overdraw(BALLAST_BYTES + (1 << 20));
    await_alarm(&gateway, "storage.shortage");
    store(&gateway, HISTORY..2 * HISTORY);
    assert!(oldest(&gateway, 2 * HISTORY) > HISTORY);
    assert_only_history_was_dropped(&gateway);
}

#[test]
fn a_small_log_grows_by_half_of_what_is_free_and_goes_on_in_that_space() {
    const FREE_BYTES: u64 = 30 << 20;
    let disk = SmallDisk::card(CARD_MIB);
    disk.fill_up_to(FREE_BYTES);
    let setup = Setup::on(&disk.at.join("data"));
    let mut end = 0;
    // A restart does not give it another half.
    for _ in 0..2 {
        let gateway = setup.start();
        store(&gateway, end..end + 700);
        end += 700;
        await_alarm(&gateway, "storage.shortage");
        let bytes = settled_log_bytes(&gateway);
        assert!((FREE_BYTES / 5..FREE_BYTES / 2).contains(&bytes), "{bytes}");
        assert!(oldest(&gateway, end) > end - 700);
        gateway.kill9();
    }
}
