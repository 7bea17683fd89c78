//! Logs with planted differences, compared through a window that is much smaller than they are.

use super::*;
use crate::verify::findings::Counts;

const REACH: usize = 16;
const RECORDS: i64 = 200;
/// All records differ, a few values repeat, or all records are equal.
const VALUES: [u64; 3] = [u64::MAX, 3, 1];

/// Records that are 10 ms apart, with so many different values.
fn log(values: u64) -> Vec<Digest> {
    let record = |offset: i64| Digest {
        offset,
        timestamp_ms: 10_000 + 10 * offset,
        content: fastrand::Rng::with_seed(offset as u64 % values).u64(..),
        key: offset as u64 % 5,
        ..Digest::default()
    };
    (0..RECORDS).map(record).collect()
}

fn changed(records: &[Digest], change: impl Fn(&mut Digest)) -> Vec<Digest> {
    let mut records = records.to_vec();
    records.iter_mut().for_each(change);
    records
}

fn sourced(records: &[Digest]) -> Vec<Digest> {
    changed(records, |it| it.source = Some(it.offset))
}

fn restamped(records: &[Digest]) -> Vec<Digest> {
    changed(records, |it| it.is_restamped = true)
}

/// The records, each after two of another site, one of which has the same content.
fn shared(records: &[Digest]) -> Vec<Digest> {
    let with_others = |ours: &Digest| {
        let equal = Digest {
            timestamp_ms: ours.timestamp_ms - 3,
            source: None,
            ..*ours
        };
        [
            Digest {
                content: 7,
                ..equal
            },
            equal,
            *ours,
        ]
    };
    records.iter().flat_map(with_others).collect()
}

/// Central's copy of a log, without the record at 50 and with that at 120 twice.
fn planted(local: &[Digest]) -> Vec<Digest> {
    [
        &local[..50],
        &local[51..123],
        &local[120..121],
        &local[123..],
    ]
    .concat()
}

/// Compares, and returns the findings with the number of records that were read at central.
fn run(local: &[Digest], central: &[Digest], change: impl Fn(&mut Scope)) -> (Findings, usize) {
    let mut scope = Scope {
        local: 0..RECORDS,
        mark: RECORDS,
        central: 0..central.len() as i64,
        reach: REACH,
        ..Scope::default()
    };
    change(&mut scope);
    let mut comparison = Comparison::new(scope);
    let mut unread = local.iter();
    let mut read = 0;
    loop {
        match comparison.poll_need() {
            Need::Local => comparison.handle_local(unread.next().copied()),
            Need::Rewind(to) => unread = local[local.partition_point(|it| it.offset < to)..].iter(),
            Need::Central(offset) => {
                let record = central.get(offset as usize);
                read += usize::from(record.is_some());
                comparison.handle_central(record.map(|it| Digest { offset, ..*it }));
            }
            Need::Nothing => return (comparison.finish(), read),
        }
        assert!(comparison.window.len() <= 2 * REACH);
    }
}

fn compare(local: &[Digest], central: &[Digest]) -> Findings {
    run(local, central, |_| {}).0
}

/// Once, missing and twice.
fn verdict(findings: &Findings) -> (u64, u64, u64) {
    let Counts {
        once,
        missing,
        twice,
        ..
    } = findings.counts;
    (once, missing, twice)
}

#[test]
fn equal_records_that_were_published_twice_are_there_once() {
    for local in VALUES.map(log) {
        for central in [local.clone(), sourced(&local), restamped(&local)] {
            let (findings, read) = run(&local, &central, |_| {});
            assert_eq!((verdict(&findings), read), ((200, 0, 0), 200));
        }
    }
}

#[test]
fn a_missing_and_a_doubled_record_are_named_by_their_offsets() {
    let unique = log(u64::MAX);
    let by_timestamp = VALUES.map(log).map(|local| (planted(&local), local));
    let by_source = (planted(&sourced(&restamped(&log(1)))), log(1));
    let by_content = (planted(&restamped(&unique)), unique);
    for (central, local) in by_timestamp.into_iter().chain([by_source, by_content]) {
        let findings = compare(&local, &central);
        assert_eq!(verdict(&findings), (198, 1, 1));
        assert_eq!(findings.missing_offsets.ranges(), [(50, 50)]);
        assert_eq!(findings.twice_offsets.ranges(), [(120, 120)]);
        assert_eq!(findings.copies_at_central.ranges(), [(122, 122)]);
    }
}

#[test]
fn a_copy_with_a_new_timestamp_does_not_hide_an_equal_missing_record() {
    let local = log(3);
    let mut central = planted(&local);
    central[122].timestamp_ms = 99_999;
    let findings = compare(&local, &central);
    assert_eq!(findings.counts.restamped, 1);
    assert_eq!(verdict(&findings), (198, 1, 1));
    assert_eq!(findings.copies_at_central.ranges(), [(122, 122)]);
}

#[test]
fn corrected_timestamps_are_no_difference() {
    for central in VALUES.map(log) {
        let local = changed(&central, |it| {
            if (40..150).contains(&it.offset) {
                it.timestamp_ms -= 10_000;
            }
        });
        let findings = compare(&local, &central);
        assert_eq!(
            (verdict(&findings), findings.counts.by_content),
            ((200, 0, 0), 110)
        );
    }
}

#[test]
fn equal_records_of_another_site_are_not_called_duplicates() {
    for local in VALUES.map(log) {
        let findings = compare(&local, &shared(&local));
        assert_eq!(verdict(&findings), (200, 0, 0));
        assert!(findings.counts.unsure > 0 && findings.counts.others == 200);
    }
}

#[test]
fn source_headers_find_everything_on_a_shared_topic() {
    let local = log(1);
    let mut central = shared(&planted(&sourced(&local)));
    central.insert(
        152,
        Digest {
            source: None,
            ..local[50]
        },
    );
    let (findings, _) = run(&local, &central, |it| it.has_source_headers = true);
    assert_eq!(verdict(&findings), (198, 1, 1));
}

#[test]
fn records_before_the_period_are_not_copies_of_equal_ones_within_it() {
    for local in VALUES.map(log) {
        for central in [local.clone(), sourced(&local), restamped(&local)] {
            let (findings, _) = run(&local, &central, |it| it.local.start = 10);
            assert_eq!(
                (verdict(&findings), findings.counts.others),
                ((190, 0, 0), 0)
            );
        }
    }
}

#[test]
fn a_gap_that_is_longer_than_the_window_costs_one_more_reading() {
    let local = log(u64::MAX);
    let central = [&local[..20], &local[150..]].concat();
    let (findings, read) = run(&local, &central, |_| {});
    assert_eq!(
        (verdict(&findings), findings.counts.others),
        ((70, 130, 0), 0)
    );
    assert_eq!(findings.missing_offsets.ranges(), [(20, 149)]);
    assert_eq!(read, 70 + 50);
}

#[test]
fn central_is_not_read_again_without_end() {
    let local = log(u64::MAX);
    let central = restamped(&changed(&local, |it| it.content = 7));
    let (findings, read) = run(&local, &central, |_| {});
    assert_eq!(
        (findings.counts.missing, findings.counts.not_compared),
        (128, 72)
    );
    assert_eq!(read, 4 * 200);
    assert_eq!(findings.unproven.ranges(), [(128, 199)]);
}

#[test]
fn a_backlog_that_was_sent_again_is_found_far_behind_the_window() {
    let local = log(u64::MAX);
    let findings = compare(&local, &sourced(&[&local[..], &local[..100]].concat()));
    assert_eq!(
        (verdict(&findings), findings.is_twice_a_minimum),
        ((100, 0, 100), false)
    );
    let findings = compare(&local, &[&local[..], &local[..100]].concat());
    assert!((1..100).contains(&findings.counts.twice) && findings.is_twice_a_minimum);
}

#[test]
fn waiting_records_and_dead_letters_are_not_missing() {
    let local = log(3);
    let central = [&local[..30], &local[31..60]].concat();
    let (findings, _) = run(&local, &central, |scope| {
        scope.mark = 55;
        scope.letters.add(30);
    });
    assert_eq!(verdict(&findings), (59, 0, 0));
    assert_eq!(
        (findings.counts.dead_letters, findings.counts.waiting),
        (1, 140)
    );
}

#[test]
fn only_an_unbroken_run_of_certain_matches_can_be_adopted() {
    let local = log(1);
    let adoptable = |central: &[Digest]| run(&local, central, |it| it.mark = 10).0.adoptable;
    assert_eq!(adoptable(&local[..170]), (160, 170));
    assert_eq!(adoptable(&planted(&local)), (40, 50));
    assert_eq!(adoptable(&restamped(&local)).0, 0);
    assert_eq!(adoptable(&sourced(&restamped(&local))), (190, 200));
}

#[test]
fn retention_explains_old_records_before_the_first_match_only() {
    for local in VALUES.map(log) {
        let central = [&local[100..150], &local[151..]].concat();
        let expiring = |ms| run(&local, &central, |it| it.expired_before_ms = Some(ms));
        let (findings, read) = expiring(i64::MAX);
        assert_eq!(
            (verdict(&findings), findings.counts.expired),
            ((99, 1, 0), 100)
        );
        assert_eq!(read, central.len());
        let (findings, _) = expiring(local[90].timestamp_ms);
        assert_eq!(
            (verdict(&findings), findings.counts.expired),
            ((99, 11, 0), 90)
        );
    }
}

#[test]
fn compaction_explains_all_but_the_newest_record_of_a_key() {
    let mut local = log(u64::MAX);
    local[196].is_tombstone = true;
    let newer = Digest {
        content: 7,
        timestamp_ms: 99_999,
        ..local[198]
    };
    let central = [local[195], local[199], newer];
    let (findings, _) = run(&local, &central, |it| it.compacts_there = true);
    assert_eq!(
        (verdict(&findings), findings.counts.compacted),
        ((2, 1, 0), 197)
    );
    assert_eq!(findings.missing_offsets.ranges(), [(197, 197)]);
}

#[test]
fn records_that_were_compacted_here_are_no_copies() {
    let central = log(1);
    let (findings, _) = run(&[central[0], central[199]], &central, |it| {
        it.compacts_here = true
    });
    assert_eq!(verdict(&findings), (2, 0, 0));
}

#[test]
fn random_losses_and_repeated_batches_are_counted_exactly() {
    for seed in 0..100 {
        let mut random = fastrand::Rng::with_seed(seed);
        let local = log(VALUES[seed as usize % 3]);
        let (mut central, mut expected) = (Vec::new(), [0; 3]);
        for batch in local.chunks(random.usize(1..5)) {
            let copies = [0, 2].get(random.usize(..12)).copied().unwrap_or(1);
            central.extend(batch.repeat(copies));
            expected[copies] += batch.len() as u64;
        }
        let found = verdict(&compare(&local, &central));
        assert_eq!(
            found,
            (expected[1], expected[0], expected[2]),
            "seed {seed}"
        );
    }
}

#[test]
fn records_that_were_sent_again_count_once_wherever_they_lie() {
    for seed in 0..300 {
        let mut random = fastrand::Rng::with_seed(seed);
        let local = log(VALUES[seed as usize % 3]);
        let from = random.usize(..150) * random.usize(..2);
        let lost = from..random.usize(from + 1..190);
        // Live forwarding has gone on meanwhile, and goes on beside the records that come again.
        let live = random.usize(lost.end..=200);
        let mut central = [&local[..from], &local[lost.end..live]].concat();
        let mut rest = local[live..].iter();
        for record in &local[lost.clone()] {
            central.push(*record);
            central.extend(rest.by_ref().take(random.usize(..2)));
        }
        central.extend(rest);
        let are_letters = random.bool();
        for (kind, central) in [sourced(&central), restamped(&central), central]
            .iter()
            .enumerate()
        {
            let (findings, _) = run(&local, central, |scope| {
                for offset in lost.clone().filter(|_| are_letters) {
                    scope.letters.add(offset as i64);
                }
            });
            let case = format!("seed {seed}, kind {kind}, {lost:?}, {live}: {findings:?}");
            assert_eq!(verdict(&findings), (200, 0, 0), "{case}");
            assert_eq!(findings.missing_offsets.ranges(), [], "{case}");
        }
    }
}

#[test]
fn a_record_that_was_sent_again_stands_in_for_no_other() {
    for local in VALUES.map(log) {
        let central = [&local[..10], &local[20..], &local[10..15], &local[14..15]].concat();
        for central in [sourced(&central), central] {
            let findings = compare(&local, &central);
            assert_eq!(verdict(&findings), (194, 5, 1));
            assert_eq!(findings.missing_offsets.ranges(), [(15, 19)]);
        }
    }
}

#[test]
fn an_equal_record_from_an_earlier_folder_is_told_apart_by_its_id() {
    let local = changed(&log(1), |it| it.id = 1);
    let earlier = changed(&local[..10], |it| it.id = 2);
    let central = sourced(&[&earlier[..], &local[5..]].concat());
    assert_eq!(verdict(&compare(&local, &central)), (195, 5, 0));
    assert_eq!(run(&local, &central, |it| it.mark = 0).0.adoptable.0, 0);
}

#[test]
fn a_tombstone_is_missing_while_central_has_the_value_that_it_deletes() {
    let mut local = log(u64::MAX);
    local[199].is_tombstone = true;
    let (findings, _) = run(&local, &local[..199], |it| it.compacts_there = true);
    assert_eq!(findings.missing_offsets.ranges(), [(199, 199)]);
}

#[test]
fn the_few_records_of_a_new_cluster_are_found_at_the_end_of_a_long_log() {
    let local = log(u64::MAX);
    let findings = compare(&local, &restamped(&local[195..]));
    assert_eq!(verdict(&findings), (5, 195, 0));
}

#[test]
fn on_a_shared_topic_only_central_can_have_given_a_copy_another_timestamp() {
    let local = log(u64::MAX);
    let mut central = planted(&local);
    central[122].timestamp_ms = 99_999;
    let counts = |central: &[Digest]| run(&local, central, |it| it.may_be_shared = true).0.counts;
    assert_eq!((counts(&central).twice, counts(&central).unsure), (0, 1));
    assert_eq!(counts(&restamped(&central)).twice, 1);
}

#[test]
fn records_under_an_earlier_name_are_found_by_their_ids_in_any_order() {
    let local = changed(&log(3), |it| it.id = it.offset as u32 + 1);
    let named = changed(&sourced(&local), |it| {
        (it.names_other_site, it.content) = (true, 7);
    });
    let foreign = changed(&named, |it| it.id += 1000);
    let counts = |central: &[Digest]| {
        let counts = run(&local, central, |it| it.has_source_headers = true)
            .0
            .counts;
        (counts.once as i64, counts.missing as i64, counts.twice)
    };
    let resent = [&named[5..100], &named[..5], &sourced(&local[100..])].concat();
    assert_eq!(counts(&resent), (RECORDS, 0, 0));
    let mixed = [&foreign[..100], &sourced(&local[100..])].concat();
    assert_eq!(counts(&mixed), (RECORDS - 100, 100, 0));
}
