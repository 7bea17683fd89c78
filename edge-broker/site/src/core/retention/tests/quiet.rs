//! Expiry in a log that fills no slice.

use super::*;
use crate::model::cursor::{CursorConfig, CursorKind};
use crate::model::{Applied, Control};

/// The new starts, if every partition has 100 records in each ten frames.
fn expired(state: &State) -> Vec<(u128, i64, Option<LossCause>)> {
    let mut found = expiry::candidates(state, at(NOW), true);
    for one in &mut found {
        one.offset = (one.index as i64 + 1) * 10;
    }
    let moves = expiry::plan(state, at(NOW), true, &found).moves.into_iter();
    let moves = moves.map(|(tp, (start, loss))| (tp.topic.as_u128(), start, loss));
    moves.collect()
}

#[test]
fn old_batches_expire_up_to_the_first_record_that_an_uplink_holds() {
    let (mut state, _) = world(&[9, 8, 1]);
    assert_eq!(expired(&state), []);
    config(&mut state, 2).forward = false;
    marks(&mut state, 1).forwarded = 150;
    let counted = Some(LossCause::Retention);
    assert_eq!(expired(&state), [(1, 150, counted), (2, 200, None)]);
    config(&mut state, 2).cleanup_policy = CleanupPolicy::Compact;
    marks(&mut state, 1).forwarded = 300;
    assert_eq!(expired(&state), [(1, 200, counted)]);
    for (hold, starts) in [(true, vec![]), (false, vec![(1, 200, counted)])] {
        let mut other = CursorConfig::new("other", CursorKind::Mqtt);
        (other.hold, other.start) = (hold, crate::CursorStart::Oldest);
        let cursors = vec![CursorConfig::central(), other];
        let declared = Control::CursorsDeclared { cursors };
        state.apply_to_cursors(declared, &mut Applied::default());
        assert_eq!(expired(&state), starts, "hold = {hold}");
    }
}

#[test]
fn a_retention_that_was_raised_during_the_lookup_keeps_its_records() {
    let (mut state, _) = world(&[9, 8, 1]);
    config(&mut state, 1).forward = false;
    let mut found = expiry::candidates(&state, at(NOW), true);
    found[0].offset = 200;
    for (retention_ms, count) in [(7 * DAY, 1), (30 * DAY, 0), (-1, 0)] {
        config(&mut state, 1).retention_ms = retention_ms;
        let plan = expiry::plan(&state, at(NOW), true, &found);
        assert_eq!(plan.moves.len(), count, "{retention_ms}");
    }
}

#[test]
fn a_slice_that_was_closed_early_expires_when_it_would_have_been_full() {
    let (state, usage) = world(&[10, 9, 8]);
    let situation = Situation {
        state: &state,
        usage: &usage,
        now: at(NOW),
        when_full: WhenFull::DropOldest,
        forwarding: true,
        wanted_bytes: 3000,
        waited: false,
    };
    let start = |slice_bytes| {
        let plan = plan_for_slices(&situation, slice_bytes, 0, None, &Waiting::default());
        plan.moves.get(&tp(1)).map(|moved| moved.0)
    };
    assert_eq!([2000, 5000, 7000].map(start), [Some(300), Some(100), None]);
}
