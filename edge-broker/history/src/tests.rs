//! Compares the answers with a plain scan, on a real site.

mod draws;
mod scan;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use edge_site::{Site, SiteConfig};
use routes::Routes;
use test_support::transaction::transact;

use self::draws::{Writer, append, published};
use self::scan::{Message, last_values, scan};
use super::*;

const FILTERS: [&str; 6] = ["#", "hall/+/temp", "hall/3/#", "rare/1", "+/+", "none"];

fn open(folder: &std::path::Path, slice_bytes: u64) -> History {
    let mut config = SiteConfig::default();
    config.store.slice_bytes = slice_bytes;
    let site = Site::open(folder, config).unwrap().0;
    let routes = Arc::new(Routes::compile("", &[]).unwrap());
    History::new(site, Arc::new(move || routes.clone()))
}

fn message_of(found: &Found<'_>) -> Option<Message> {
    Some(Message {
        topic: String::from_utf8(found.mqtt_topic().into()).unwrap(),
        payload: found.payload().into(),
        time_ms: found.time_ms,
    })
}

/// Reads with a new reader after every `piece` messages, as a client that asks for pages does.
fn read(selection: &Selection, direction: Direction, piece: usize) -> Vec<Message> {
    let (mut all, mut reader) = (Vec::new(), selection.clone().read(direction, None));
    while !reader.is_done() {
        let mut is_full = false;
        let gaps = reader.step(&mut |found| {
            all.extend(message_of(found));
            is_full = all.len() % piece == 0;
            go_on_if(!is_full)
        });
        assert_eq!(gaps, []);
        if is_full {
            reader = selection.clone().read(direction, Some(reader.position()));
        }
    }
    all
}

async fn read_last(history: &History, filter: &str) -> Vec<Message> {
    let filter = Filter::of_subscription(filter.as_bytes());
    let snapshot = history.snapshot().await.unwrap();
    let (mut values, mut all) = (snapshot.last_values(filter, Bytes::new()), Vec::new());
    while !values.is_done() {
        all.extend(values.next(message_of).await.unwrap());
    }
    assert_eq!(values.take_gaps(), []);
    all
}

/// Writes the indexes of some sealed slices, and damages or exchanges some.
async fn write_indexes(history: &History, random: &mut fastrand::Rng) -> usize {
    let snapshot = history.snapshot().await.unwrap();
    let (log, mut written) = (snapshot.log().unwrap(), 0);
    let slices = log.slices(0..=u64::MAX);
    for slice in slices.iter().filter(|it| it.sealed_at.is_some()) {
        let other = &slices[random.usize(..slices.len())];
        match (random.u8(..8), log.read_derived(other.number, usize::MAX)) {
            (0, Some(mut bytes)) => {
                let at = random.usize(..bytes.len());
                bytes[at] ^= 1;
                let _ = log.write_derived(other.number, &bytes);
            }
            (1, Some(bytes)) => drop(log.write_derived(slice.number, &bytes)),
            (2, _) => {}
            _ => written += usize::from(indexes::write(&snapshot, slice, true) == Ok(true)),
        }
    }
    written
}

async fn compare(history: &History, random: &mut fastrand::Rng, what: &str) {
    let scanned = scan(history.site()).await;
    let snapshot = history.snapshot().await.unwrap();
    for filter in FILTERS {
        let matches = |it: &&Message| door::filter_matches(filter.as_bytes(), it.topic.as_bytes());
        let mut time_ms = || scanned[random.usize(..scanned.len())].message.time_ms;
        let (since_ms, until_ms) = match (time_ms(), time_ms()) {
            (one, other) if one < other => (Some(one), Some(other)),
            (one, other) => (Some(one.max(other)).filter(|it| it % 2 == 0), None),
        };
        let period = since_ms.unwrap_or(i64::MIN)..until_ms.unwrap_or(i64::MAX);
        let messages = scanned
            .iter()
            .filter(|it| !it.is_copy)
            .map(|it| &it.message);
        let wanted = messages
            .filter(matches)
            .filter(|it| period.contains(&it.time_ms));
        let mut wanted = Vec::from_iter(wanted.cloned());
        let selection = (snapshot.messages())
            .matching(Some(Filter::of_subscription(filter.as_bytes())))
            .within(since_ms, until_ms);
        let piece = random.usize(100..2000);
        let forwards = read(&selection, Direction::Forwards, piece);
        assert!(forwards == wanted, "{what}: {filter} in {period:?}");
        wanted.reverse();
        let backwards = read(&selection, Direction::Backwards, piece);
        assert!(backwards == wanted, "{what}: {filter} back in {period:?}");
        let wanted = Vec::from_iter(last_values(&scanned).iter().filter(matches).cloned());
        assert_eq!(read_last(history, filter).await, wanted, "{what}: {filter}");
    }
}

#[test]
fn both_answers_agree_with_a_plain_scan_whatever_becomes_of_the_log_and_its_indexes() {
    for seed in test_support::seeds(3) {
        let folder = test_support::scratch_in_memory();
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut writer, mut indexed) = (Writer::new(seed), 0);
        smol::block_on(async {
            let mut history = open(folder.path(), 128 << 10);
            writer.create_topics(history.site()).await;
            for round in 0..8 {
                writer.write(history.site(), 500).await;
                if round % 3 == 2 {
                    writer.trim(history.site()).await;
                }
                if round == 4 {
                    history.site().stop().await;
                    history = open(folder.path(), 128 << 10);
                    writer.write(history.site(), 1).await;
                }
                indexed += write_indexes(&history, &mut random).await;
                compare(
                    &history,
                    &mut random,
                    &format!("seed {seed}, round {round}"),
                )
                .await;
            }
            history.site().stop().await;
        });
        assert!(
            indexed > 10,
            "seed {seed}: only {indexed} indexes were used"
        );
    }
}

fn with_topic(test: impl AsyncFnOnce(&History, edge_site::TopicPartition)) {
    let folder = test_support::scratch_in_memory();
    smol::block_on(async {
        let history = open(folder.path(), 1 << 20);
        let topic = history.site().ensure_topic("mqtt").await.unwrap();
        test(&history, topic.partition(0)).await;
        history.site().stop().await;
    });
}

#[test]
fn more_topics_than_a_table_holds_come_in_pages() {
    with_topic(async |history, tp| {
        let name = |number: usize| format!("tag/{:05}", number * 7919 % 45_000);
        for first in (0..90_000).step_by(1000) {
            let record = |number: usize| (tp, published(&name(number), &number.to_string(), 0));
            append(history.site(), (first..first + 1000).map(record).collect()).await;
        }
        write_indexes(history, &mut fastrand::Rng::with_seed(1)).await;
        let wanted = (45_000..90_000).map(|number| (name(number), number.to_string().into_bytes()));
        let found = read_last(history, "tag/#").await.into_iter();
        assert!(
            found
                .map(|it| (it.topic, it.payload))
                .eq(BTreeMap::from_iter(wanted))
        );
    });
}

#[test]
fn an_index_spares_the_runs_without_the_topic_or_the_time() {
    with_topic(async |history, tp| {
        for number in 0..12_000 {
            let topic = if number % 4000 == 7 { "rare" } else { "often" };
            append(history.site(), vec![(tp, published(topic, "21.5", number))]).await;
        }
        let snapshot = history.snapshot().await.unwrap();
        let log = snapshot.log().unwrap();
        test_support::wait_until("all but one are sealed", Duration::from_secs(30), || {
            let slices = log.slices(0..=u64::MAX);
            slices.iter().rev().skip(1).all(|it| it.sealed_at.is_some())
        });
        for slice in log.slices(0..=u64::MAX).iter().rev().skip(1) {
            assert_eq!(indexes::write(&snapshot, slice, false), Ok(true));
        }
        let cost = |selection: Selection| {
            let (mut reader, mut count) = (selection.read(Direction::Forwards, None), 0);
            while !reader.is_done() {
                reader.step(&mut |_| {
                    count += 1;
                    ControlFlow::Continue(())
                });
            }
            (count, reader.read_bytes())
        };
        let (count, whole) = cost(snapshot.messages());
        assert_eq!(count, 12_000);
        let rare = cost(
            snapshot
                .messages()
                .matching(Some(Filter::of_search("rare"))),
        );
        assert!(rare.0 == 3 && rare.1 < whole / 10, "{rare:?} of {whole}");
        let oldest = cost(snapshot.messages().within(None, Some(120)));
        assert!(
            oldest.0 == 120 && oldest.1 < whole / 10,
            "{oldest:?} of {whole}"
        );
    });
}

#[test]
fn a_transaction_counts_only_once_it_is_committed() {
    with_topic(async |history, tp| {
        for (value, commits) in [("a", Some(true)), ("b", Some(false)), ("c", None)] {
            transact(history.site(), tp, value, commits).await;
        }
        append(history.site(), vec![(tp, published("t", "d", 0))]).await;
        let records = history.snapshot().await.unwrap().records(|_| true);
        let found = read(&records, Direction::Forwards, 100).into_iter();
        assert_eq!(found.flat_map(|it| it.payload).collect::<Vec<_>>(), b"ad");
    });
}

#[test]
fn a_filter_is_split_after_its_prefix() {
    let parse = |text: &'static str| Replay::parse(&text.into(), 7_200_000);
    let parts = |text| parse(text).map(|it| (it.prefix, it.filter));
    assert_eq!(parts("$last/#"), Ok(("$last/".into(), "#".into())));
    assert_eq!(
        parts("$history/1h//a"),
        Ok(("$history/1h/".into(), "/a".into()))
    );
    for same in ["$history/3600s/a", "$history/1970-01-01T01:00Z/a"] {
        assert_eq!(
            parse(same).unwrap().since_ms,
            parse("$history/1h/a").unwrap().since_ms
        );
    }
    for wrong in [
        "$last",
        "$last/",
        "$history/#",
        "$history/+/a",
        "$history/1h",
        "$history/3600/a",
        "$history/-3600/a",
        "$history/20261121/a",
        "$history/a/b",
    ] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
