//! Leaders, replicas and topics that are missing at central: who waits, how long, and what is told.

use super::*;

/// Commits to partition 1 of the topic and has it taken, each second: others go on.
fn others_go_on(bench: &mut Bench, seconds: i64) {
    let mut end = bench.ends[&tp(1, 1)];
    for _ in 0..seconds {
        end += 1;
        bench.commit(tp(1, 1), end);
        bench.pass(1_000);
        while !bench.sent.is_empty() {
            bench.answer_next(0);
        }
    }
}

/// The first partition loses its leader and gets records, so long after the start.
fn without_leader(after_ms: Ms) -> Bench {
    let mut bench = live();
    bench.now += after_ms;
    bench.first_leaderless = true;
    bench.core.refresh_metadata(bench.now);
    bench.commit(tp(1, 0), 5);
    bench
}

/// The same, until the partition is parked.
fn parked_for_its_leader(after_ms: Ms) -> Bench {
    let mut bench = without_leader(after_ms);
    while bench.state("a").0 != TopicState::Parked {
        others_go_on(&mut bench, 1);
    }
    bench
}

/// One partition without a leader stopped its whole topic.
#[test]
fn a_partition_without_leader_parks_alone_after_a_minute() {
    let mut bench = without_leader(0);
    others_go_on(&mut bench, 50);
    assert_eq!(bench.state("a").0, TopicState::HeldUp);
    others_go_on(&mut bench, 20);
    assert_eq!(bench.state("a").0, TopicState::Parked);
    let before = bench.progress().len();
    others_go_on(&mut bench, 20);
    assert_eq!(bench.progress().len() - before, 20, "the other goes on");
}

/// A minute without leader counted on while it was parked: each try ended with its first query.
#[test]
fn a_parked_partition_that_is_tried_again_has_a_minute_to_get_a_leader() {
    let mut bench = parked_for_its_leader(0);
    others_go_on(&mut bench, 40);
    bench.first_leaderless = false;
    others_go_on(&mut bench, 6);
    assert_eq!(bench.state("a").0, TopicState::Idle);
}

/// Nobody asked for leaders while a few partitions were parked: they waited up to 15 minutes after
/// their brokers were back.
#[test]
fn a_parked_partition_goes_on_seconds_after_it_has_a_leader() {
    // The outage counts, not how long the gateway runs.
    let mut bench = parked_for_its_leader(24 * 3_600_000);
    let queries = bench.queries;
    others_go_on(&mut bench, 20);
    let asked = bench.queries - queries;
    assert!((3..=5).contains(&asked), "{asked} queries in 20 s");
    bench.first_leaderless = false;
    others_go_on(&mut bench, 6);
    assert_eq!(bench.state("a").0, TopicState::Idle);
}

/// Somebody deletes a topic whose partition has lost its only broker, to have it created anew.
#[test]
fn a_deleted_topic_is_created_though_its_partition_was_parked_for_its_broker() {
    let mut bench = parked_for_its_leader(0);
    (bench.unknown, bench.creation, bench.first_leaderless) = (true, 0, false);
    bench.pass(70_000);
    assert_eq!((bench.created.len(), bench.sent.len()), (1, 1));
}

/// A leader waits up to 15 s for replicas that died before it says so: nothing was told meanwhile.
#[test]
fn a_request_without_an_answer_for_seconds_is_told() {
    let mut bench = live();
    bench.lacking = vec![7];
    bench.core.refresh_metadata(bench.now);
    bench.commit(tp(1, 0), 5);
    while bench.sent.is_empty() {
        bench.pass(1);
    }
    let request = &bench.sent[0].1;
    bench
        .core
        .handle_transmitted(request.link, request.number, bench.now);
    bench.pass(4_000);
    assert_eq!(bench.state("a").0, TopicState::Sending);
    bench.pass(1_000);
    assert_eq!(bench.state("a").0, TopicState::HeldUp);
    let failure = bench.core.reachability(bench.now).2.unwrap();
    assert_eq!(failure.code, "central.degraded");
    let said = "partition 0 has no answer of broker 1 (b:9) yet, which may wait for broker 7";
    assert_eq!(failure.message, said);
    bench.answer_next(0);
    assert_eq!(bench.state("a").0, TopicState::Idle);
}

/// Central refuses every request for its missing replicas, up to this time.
fn lacks_replicas_until(bench: &mut Bench, until: Ms) {
    while bench.now < until {
        if !bench.sent.is_empty() {
            bench.answer_next(19);
        }
        bench.pass(1);
    }
}

/// More replicas than before: the next try need not wait for its time.
#[test]
fn a_partition_is_tried_as_soon_as_it_has_more_replicas() {
    let mut bench = Bench::backlog(settings(), tp(1, 0), 10, 1000);
    bench.core.settings.retry_ms_max = 30_000;
    bench.core.waits = uplink::Backoff::new(100, 30_000, 1);
    bench.in_sync = 1;
    lacks_replicas_until(&mut bench, 600_000);
    assert_eq!(bench.state("a").0, TopicState::HeldUp, "nobody else goes");
    bench.in_sync = 2;
    bench.pass(5_001);
    assert_eq!(bench.sent.len(), 1);
}

/// Its null values delete keys: central is to understand them, too.
#[test]
fn a_topic_is_created_with_the_cleanup_policy_it_has_here() {
    let mut bench = Bench::new();
    (bench.unknown, bench.creation) = (true, 0);
    let mut states = topic(1, "a", Class::Normal);
    states.cleanup_policy = CleanupPolicy::Compact;
    bench.core.handle_topics(vec![states], bench.now);
    bench.commit(tp(1, 0), 1);
    bench.pass(2_000);
    let created = NewTopic {
        name: "a".into(),
        partitions: 2,
        cleanup_policy: CleanupPolicy::Compact,
        accepts: Some(Default::default()),
        copies: None,
        settings: &[],
    };
    assert_eq!(bench.new_topics, [created]);
}

/// A topic that its owner deleted was there again within 0.1 s, with the old settings.
#[test]
fn a_topic_that_was_deleted_is_left_to_its_owner_for_a_minute() {
    let mut bench = live();
    bench.unknown = true;
    bench.creation = 0;
    bench.commit_and_linger(2);
    bench.answer_next(3);
    let missed = bench.now;
    bench.pass(55_000);
    assert!(bench.created.is_empty());
    let status = &bench.core.topic_status(bench.now)[0];
    let reason = status.reason.clone().unwrap();
    assert!(reason.contains("central has no a any more"), "{reason}");
    assert_eq!(bench.state("a").0, TopicState::HeldUp);
    bench.pass(6_000);
    let waited = bench.created[0] - missed;
    assert!((59_000..61_000).contains(&waited), "{waited} ms");
}

#[test]
fn a_deleted_topic_is_created_at_once_where_the_operator_says_so() {
    let mut bench = live();
    (bench.unknown, bench.creation) = (true, 0);
    bench.commit_and_linger(2);
    bench.answer_next(3);
    bench.pass(5_000);
    assert!(bench.created.is_empty());
    assert!(bench.core.handle_retry("a", bench.now));
    bench.pass(1_500);
    assert_eq!((bench.created.len(), bench.sent.len()), (1, 1));
}

#[test]
fn a_deleted_topic_that_its_owner_creates_goes_on_within_seconds() {
    let mut bench = live();
    bench.unknown = true;
    bench.commit_and_linger(2);
    bench.answer_next(3);
    bench.pass(20_000);
    bench.unknown = false;
    bench.pass(5_001);
    assert!(bench.created.is_empty());
    assert_eq!(bench.sent.len(), 1);
}

/// With a broker down and `default.replication.factor` 3 no topic can be created; it parked, up to
/// a quarter of an hour beyond the broker's return.
#[test]
fn a_topic_that_lacks_brokers_to_be_created_is_tried_again_soon() {
    let mut bench = Bench::new();
    (bench.unknown, bench.creation) = (true, 38);
    bench.commit(tp(1, 0), 1);
    bench.pass(300_000);
    let (state, _) = bench.state("a");
    assert_eq!(state, TopicState::HeldUp);
    let reason = bench.core.topic_status(bench.now)[0].reason.clone();
    assert!(reason.unwrap().contains("default.replication.factor"));
    bench.creation = 0;
    bench.pass(6_000);
    assert_eq!(bench.sent.len(), 1);
}

/// The name came from the cluster, and the hint spoke of `central.bootstrap`.
#[test]
fn a_hint_about_an_advertised_address_says_where_it_comes_from() {
    for (stage, word) in [
        (Stage::Dns, "/etc/hosts"),
        (Stage::Tcp, "start this broker"),
        (Stage::TlsName, "certificate"),
    ] {
        let mut bench = live();
        bench.commit_and_linger(2);
        let error = ConnectError::new(stage, "kafka-2.internal:9092", "no");
        let link = bench.sent[0].1.link;
        bench.core.handle_disconnected(link, Some(error), bench.now);
        let failure = bench.core.reachability(bench.now).2.unwrap();
        assert!(failure.message.contains("kafka-2.internal:9092"));
        let hint = failure.hint;
        assert!(hint.contains("advertised.listeners"), "{hint}");
        assert!(
            hint.contains(word) && !hint.contains("check the host name in"),
            "{hint}"
        );
    }
}

/// Central lacks replicas of partition 0 and takes what partition 1 gets each second.
fn first_lacks_replicas(bench: &mut Bench, done: impl Fn(&Bench) -> bool) {
    let mut end = 0;
    while !done(bench) {
        assert!(bench.now < 600_000);
        if bench.now.is_multiple_of(1_000) {
            end += 1;
            bench.commit(tp(1, 1), end);
        }
        bench.pass(1);
        while !bench.sent.is_empty() {
            bench.answer_by_partition(|partition| if partition == 0 { 19 } else { 0 });
        }
    }
}

fn patient() -> Settings {
    Settings {
        retry_ms_max: 600_000,
        ..settings()
    }
}

/// "Tried again in 30 s", said the status, and the wait of the last failure went on for longer.
#[test]
fn a_parked_partition_is_tried_when_its_time_comes() {
    let mut bench = Bench::backlog(patient(), tp(1, 0), 10, 1000);
    first_lacks_replicas(&mut bench, |b| b.state("a").0 == TopicState::Parked);
    bench.pass(30_010);
    let first = |(_, request): &(Ms, ProduceRequest)| request.parts[0].tp == tp(1, 0);
    assert!(bench.sent.iter().any(first));
}

/// Replicas were missing for minutes, then the uplink failed for a moment: nobody asked for leaders
/// any more, and the partition waited on for what had been refused before.
#[test]
fn a_partition_is_tried_as_soon_as_its_link_is_back() {
    let mut bench = Bench::backlog(patient(), tp(1, 0), 10, 1000);
    lacks_replicas_until(&mut bench, 300_000);
    assert!(bench.sent.is_empty());
    bench.break_link();
    bench.pass(1_000);
    assert_eq!(bench.sent.len(), 1);
    assert_eq!(bench.in_flight()[0].3, 1, "one record asks for all");
}

/// A query that finds nobody says nothing about a leader that answers: its partition was tried
/// with each of them.
#[test]
fn a_partition_waits_on_while_only_queries_fail() {
    let mut bench = Bench::backlog(patient(), tp(1, 0), 10, 1000);
    let mut tries = 0;
    while bench.now < 90_000 {
        if !bench.sent.is_empty() {
            bench.answer_next(19);
            tries += u32::from(bench.nobody_answers);
        }
        bench.nobody_answers = bench.now > 60_000;
        bench.pass(1);
    }
    assert!(tries <= 1, "{tries}");
    assert_eq!(bench.state("a").0, TopicState::HeldUp);
}

/// Each try of one partition asked everything about its topic anew, and the others stood still.
#[test]
fn a_parked_partition_that_is_tried_again_leaves_its_topic_alone() {
    let mut bench = live();
    bench.commit(tp(1, 0), 5);
    bench.core.park_for(tp(1, 0), "no".into(), bench.now);
    let queries = bench.queries;
    bench.pass(10_000);
    let id = TopicId::from_u128(1);
    bench.core.park(id, "the topic, too".into(), bench.now);
    bench.pass(29_000);
    assert!(bench.sent.is_empty(), "the topic is parked for 30 s");
    assert!(bench.queries <= queries + 1, "who leads, nothing else");
    bench.pass(2_000);
    assert_eq!(bench.sent.len(), 1);
}

/// Progress in the local log was taken for a topic that central had: after a move to another
/// cluster each topic waited a minute, as if somebody had deleted it.
#[test]
fn a_topic_that_this_cluster_never_had_is_created_at_once() {
    let mut bench = Bench::new();
    (bench.unknown, bench.creation) = (true, 0);
    let new = topic(3, "n", Class::Normal);
    bench.core.handle_topics(vec![new], bench.now);
    bench.ends.insert(tp(3, 0), 10);
    let marks = Marks {
        forwarded: Some(5),
        ..committed_to(10)
    };
    bench.core.handle_marks(tp(3, 0), marks);
    bench.pass(2_000);
    assert_eq!((bench.created.len(), bench.sent.len()), (1, 1));
}

#[test]
fn a_topic_with_another_name_there_is_created_at_once() {
    let mut bench = live();
    (bench.unknown, bench.creation) = (true, 0);
    let mut renamed = topic(1, "a", Class::Normal);
    renamed.central = Ok("plant-a".into());
    bench.core.handle_topics(vec![renamed], bench.now);
    bench.commit(tp(1, 0), 2);
    bench.pass(2_000);
    assert_eq!((bench.created.len(), bench.sent.len()), (1, 1));
}

#[test]
fn a_leader_is_dialled_while_the_limits_are_asked_for() {
    let mut bench = Bench::new();
    bench.core = forwarder(settings());
    bench.query_ms = 100;
    bench.commit(tp(1, 0), 5);
    bench.pass(150);
    let awaited = bench.late_answer.as_ref().map(|it| &it.1);
    assert!(matches!(awaited, Some(ControlAnswer::Configs(_))));
    assert!(bench.core.links.values().any(|link| link.is_up()));
    assert!(bench.sent.is_empty());
    bench.pass(200);
    assert_eq!(bench.sent.len(), 1);
}
