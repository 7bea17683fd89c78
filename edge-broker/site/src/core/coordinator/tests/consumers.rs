//! Groups whose partitions the coordinator assigns, heartbeat by heartbeat.

use edge_log::TopicId;

use super::*;
use crate::model::{Assignor, Consumers, Partitions, Subscription};

/// A heartbeat that says everything, for topics with these numbers and so many partitions.
fn beat(member: &str, epoch: i32, topics: &[(u128, u32)], owned: &Partitions) -> Beat {
    let found = topics.iter().map(|(id, n)| (TopicId::from_u128(*id), *n));
    Beat {
        who: who(member, epoch),
        client_id: String::new(),
        host: String::new(),
        session_ms: SESSION_MS as u32,
        rebalance_ms: Some(REBALANCE_MS as u32),
        assignor: None,
        names: None,
        pattern: None,
        found: (Subscription::default(), found.collect()),
        owned: Some(owned.clone()),
    }
}

/// The same for the topic of [`tp`], which has four partitions.
fn of_four(member: &str, epoch: i32, owned: &[u32]) -> Beat {
    let owned = owned.iter().copied().map(tp).collect();
    beat(member, epoch, &[(0, 4)], &owned)
}

fn statically(mut beat: Beat) -> Beat {
    beat.who.instance = Some("line-1".into());
    beat
}

impl Fixture {
    fn share(&mut self, beat: Beat) -> Result<Share, ErrorCode> {
        self.group(GroupCall::Beat(Box::new(beat)))
    }

    /// The epoch of the member, and the numbers of its partitions.
    fn told(&mut self, beat: Beat) -> Result<(i32, Vec<u32>), ErrorCode> {
        let share = self.share(beat)?;
        let assigned = share.assigned.into_iter().flatten();
        Ok((share.epoch, assigned.map(|tp| tp.partition).collect()))
    }

    fn consumers(&mut self) -> Consumers {
        self.group(GroupCall::DescribeConsumers).unwrap()
    }

    /// `a` in epoch 1 was told to give up 2 and 3, which `b` in epoch 2 waits for.
    fn in_a_rebalance() -> Fixture {
        let mut fixture = Fixture::new();
        assert_eq!(
            fixture.told(of_four("a", 0, &[])),
            Ok((1, vec![0, 1, 2, 3]))
        );
        assert_eq!(fixture.told(of_four("b", 0, &[])), Ok((2, vec![])));
        let all = [0, 1, 2, 3];
        assert_eq!(fixture.told(of_four("a", 1, &all)), Ok((1, vec![0, 1])));
        fixture
    }

    fn commits(&mut self, member: &str, epoch: i32, partition: u32) -> Result<(), ErrorCode> {
        let offsets = [(tp(partition), Committed::default())].into();
        self.group(GroupCall::Commit(who(member, epoch), offsets))
    }
}

#[test]
fn a_partition_moves_once_its_member_has_let_go_also_under_a_new_leader() {
    let mut fixture = Fixture::of(Fixture::in_a_rebalance().coordinator.decided().clone());
    assert_eq!(fixture.told(of_four("b", 2, &[])), Ok((2, vec![])));
    assert_eq!(
        fixture.told(of_four("a", 1, &[0, 1, 3])),
        Ok((1, vec![0, 1]))
    );
    assert_eq!(fixture.consumers().phase(), GroupPhase::Reconciling);
    assert_eq!(fixture.told(of_four("a", 1, &[0, 1])), Ok((2, vec![0, 1])));
    assert_eq!(fixture.told(of_four("b", 2, &[])), Ok((2, vec![2, 3])));
    assert_eq!(fixture.consumers().phase(), GroupPhase::Stable);
    fixture.written.clear();
    fixture.share(of_four("b", 2, &[2, 3])).unwrap();
    assert_eq!(fixture.written, [], "a quiet group does not wear the card");
}

#[test]
fn a_lost_answer_is_told_again_and_a_zombie_is_fenced() {
    let mut fixture = Fixture::in_a_rebalance();
    assert_eq!(fixture.commits("a", 1, 3), Ok(()), "before it lets go");
    for _ in 0..2 {
        assert_eq!(fixture.told(of_four("a", 1, &[0, 1])), Ok((2, vec![0, 1])));
    }
    let fenced = Err(ErrorCode::FENCED_MEMBER_EPOCH);
    assert_eq!(fixture.told(of_four("a", 1, &[0, 1, 3])), fenced);
    assert_eq!(fixture.told(of_four("a", 3, &[0, 1])), fenced);
    assert_eq!(
        fixture.commits("a", 1, 0),
        Ok(()),
        "it has had that ever since"
    );
    assert_eq!(
        fixture.commits("a", 1, 3),
        Err(ErrorCode::STALE_MEMBER_EPOCH)
    );
    assert_eq!(
        fixture.commits("", -1, 0),
        Err(ErrorCode::UNKNOWN_MEMBER_ID)
    );
    fixture.share(of_four("b", -1, &[])).unwrap();
    assert_eq!(fixture.told(of_four("a", 2, &[0, 1])).unwrap().1.len(), 4);
    assert_eq!(
        fixture.commits("a", 1, 3),
        Err(ErrorCode::STALE_MEMBER_EPOCH)
    );
}

#[test]
fn a_member_is_out_when_it_is_silent_or_does_not_let_go() {
    for is_silent in [true, false] {
        let mut fixture = Fixture::in_a_rebalance();
        let out_ms = if is_silent { SESSION_MS } else { REBALANCE_MS };
        while fixture.now_ms < out_ms {
            assert_eq!(fixture.told(of_four("b", 2, &[])), Ok((2, vec![])));
            if !is_silent {
                fixture.share(of_four("a", 1, &[0, 1, 2, 3])).unwrap();
            }
            fixture.pass(1000);
        }
        assert_eq!(
            fixture.told(of_four("b", 2, &[])),
            Ok((3, vec![0, 1, 2, 3]))
        );
        assert_eq!(
            fixture.commits("a", 1, 0),
            Err(ErrorCode::UNKNOWN_MEMBER_ID)
        );
    }
}

#[test]
fn a_member_that_joins_anew_has_nothing_to_let_go() {
    let mut fixture = Fixture::in_a_rebalance();
    assert_eq!(fixture.told(of_four("a", 0, &[])), Ok((2, vec![0, 1])));
    while fixture.now_ms <= REBALANCE_MS {
        fixture.pass(1000);
        fixture
            .share(of_four("a", 2, &[0, 1]))
            .unwrap_or_else(|code| {
                panic!("{code} after {} ms", fixture.now_ms);
            });
        fixture.share(of_four("b", 2, &[])).unwrap();
    }
}

#[test]
fn a_static_member_restarts_without_a_rebalance_and_is_there_only_once() {
    let mut fixture = Fixture::new();
    fixture.share(statically(of_four("a", 0, &[]))).unwrap();
    let second = statically(of_four("a2", 0, &[]));
    let refused = Err(ErrorCode::UNRELEASED_INSTANCE_ID);
    assert_eq!(fixture.told(second.clone()), refused);
    fixture.share(statically(of_four("a", -2, &[]))).unwrap();
    assert_eq!(fixture.told(second), Ok((1, vec![0, 1, 2, 3])));
    let old = statically(of_four("a", 1, &[]));
    assert_eq!(fixture.told(old), Err(ErrorCode::FENCED_INSTANCE_ID));
    let by_tool = GroupCall::Leave(vec![statically(of_four("", -1, &[])).who]);
    assert_eq!(fixture.group(by_tool), Ok(vec![ErrorCode::NONE]));
    assert_eq!(fixture.consumers().phase(), GroupPhase::Empty);
}

#[test]
fn a_group_has_one_protocol_at_a_time_and_changes_over_with_its_offsets() {
    let mut fixture = Fixture::with_one();
    fixture.commits("a", 1, 0).unwrap();
    let not_found = ErrorCode::GROUP_ID_NOT_FOUND;
    assert_eq!(fixture.told(of_four("b", 0, &[])), Err(not_found));
    fixture.begin(GroupCall::Leave(vec![who("a", 1)]));
    fixture.share(of_four("b", 0, &[])).unwrap();
    let classic = GroupCall::Join(join("c", true, &["range"]));
    let refused = Err(ErrorCode::INCONSISTENT_GROUP_PROTOCOL);
    assert_eq!(fixture.group::<Joined>(classic.clone()), refused);
    let deleted = fixture.group::<()>(GroupCall::Delete);
    assert_eq!(deleted, Err(ErrorCode::NON_EMPTY_GROUP));
    let forgotten = fixture.group(GroupCall::Forget(vec![(tp(0), "t".into())]));
    assert_eq!(forgotten, Ok(vec![ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC]));
    fixture.share(of_four("b", -1, &[])).unwrap();
    fixture.group::<Joined>(classic).unwrap();
    let described = fixture.group::<Consumers>(GroupCall::DescribeConsumers);
    assert_eq!(described, Err(not_found));
    assert_eq!(
        fixture
            .group::<Fetched>(GroupCall::Fetch)
            .unwrap()
            .offsets
            .len(),
        1
    );
}

#[test]
fn a_group_that_only_sends_heartbeats_is_not_forgotten() {
    let mut fixture = Fixture::new();
    let patient = |epoch| Beat {
        session_ms: u32::MAX,
        ..of_four("a", epoch, &[])
    };
    fixture.share(patient(0)).unwrap();
    fixture.pass(IDLE_MS_MAX + 1);
    assert_eq!(fixture.told(patient(1)), Ok((1, vec![0, 1, 2, 3])));
}

#[test]
fn members_stay_while_the_disk_takes_nothing() {
    let mut fixture = Fixture::in_a_rebalance();
    fixture.coordinator.handle_standstill(2 * REBALANCE_MS);
    fixture.pass(2 * REBALANCE_MS);
    assert_eq!(fixture.told(of_four("a", 1, &[0, 1])), Ok((2, vec![0, 1])));
}

#[test]
fn partitions_that_a_member_does_not_let_go_take_room() {
    let (mut fixture, none) = (Fixture::new(), Partitions::new());
    fixture.share(beat("a", 0, &[(1, 1000)], &none)).unwrap();
    let before = fixture.consumers().bytes();
    let mut keeps = beat("a", 1, &[], &none);
    keeps.owned = None;
    fixture.share(keeps).unwrap();
    assert!(fixture.consumers().bytes() > before * 9 / 10);
}

#[test]
fn a_crowd_comes_no_faster_than_it_is_written_and_goes_in_one_change() {
    let mut fixture = Fixture::new();
    for number in 0..100 {
        let mut joins = beat(&number.to_string(), 0, &[(1, 1000)], &Partitions::new());
        joins.assignor = Some(Assignor::Range);
        let call = Call::Group("g".into(), GroupCall::Beat(Box::new(joins)));
        fixture.coordinator.handle_call(0, 1000 + number, call);
    }
    fixture.collect();
    let refused = Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS);
    assert_eq!(fixture.replies[&1099], refused);
    let members = fixture.consumers().members.into_keys();
    let members: Vec<Who> = members.map(|id| who(&id, -1)).collect();
    fixture.written.clear();
    let left = vec![ErrorCode::NONE; members.len()];
    assert_eq!(fixture.group(GroupCall::Leave(members)), Ok(left));
    assert_eq!(fixture.written.len(), 1);
}

#[test]
fn range_keeps_partitions_of_one_number_together() {
    let mut fixture = Fixture::new();
    for member in ["b", "a"] {
        let mut beat = beat(member, 0, &[(1, 3), (2, 3)], &Partitions::new());
        beat.assignor = Some(Assignor::Range);
        fixture.share(beat).unwrap();
    }
    let group = fixture.consumers();
    let numbers = |id| Vec::from_iter(group.target(id).iter().map(|tp| tp.partition));
    assert_eq!((numbers("a"), numbers("b")), (vec![0, 1, 0, 1], vec![2, 2]));
}

#[test]
fn uniform_moves_only_what_a_new_member_gets() {
    let (mut fixture, mut before) = (Fixture::new(), Consumers::default());
    for count in 1..=20 {
        let joins = beat(&count.to_string(), 0, &[(1, 50)], &Partitions::new());
        fixture.share(joins).unwrap();
        let after = fixture.consumers();
        for (id, target) in &after.targets {
            assert!((50 / count..=50 / count + 1).contains(&target.len()));
            assert!(*id == count.to_string() || target.is_subset(before.target(id)));
        }
        before = after;
    }
}

/// A client: its epoch, its topics, and the partitions that it reads.
type Reader = (i32, Vec<(u128, u32)>, Partitions);

/// One heartbeat, whose answer the client takes unless it is lost.
fn heartbeat(fixture: &mut Fixture, id: usize, reader: &mut Reader, is_lost: bool) {
    let share = fixture.share(beat(&id.to_string(), reader.0, &reader.1, &reader.2));
    match share {
        _ if is_lost => {}
        Ok(share) => (reader.0, reader.2) = (share.epoch, share.assigned.unwrap()),
        Err(_) => (reader.0, reader.2) = (0, Partitions::new()),
    }
}

#[test]
fn no_partition_ever_has_two_readers_and_each_gets_one_in_the_end() {
    for seed in 0..300 {
        let (mut fixture, mut rng) = (Fixture::new(), fastrand::Rng::with_seed(seed));
        let (mut readers, mut sizes) = (vec![Reader::default(); 5], [1, 4, 7]);
        for step in 0..150 {
            let (id, is_calm) = (
                if step < 125 { rng.usize(..5) } else { step % 5 },
                step >= 125,
            );
            if !is_calm && rng.u8(..5) == 0 {
                sizes[rng.usize(..3)] += rng.u32(..2);
                readers[id].1 = (0..).zip(sizes).filter(|_| rng.bool()).collect();
            }
            heartbeat(
                &mut fixture,
                id,
                &mut readers[id],
                !is_calm && rng.u8(..4) == 0,
            );
            let read: Vec<_> = readers.iter().flat_map(|reader| &reader.2).collect();
            let once: Partitions = read.iter().copied().copied().collect();
            assert_eq!(read.len(), once.len(), "seed {seed}, step {step}");
        }
        for (topic, count) in readers.iter().flat_map(|reader| &reader.1) {
            let (topic, partition) = (TopicId::from_u128(*topic), count - 1);
            let has = |reader: &Reader| reader.2.contains(&TopicPartition { topic, partition });
            assert!(readers.iter().any(has), "seed {seed}");
        }
        assert_eq!(
            fixture.consumers().phase(),
            GroupPhase::Stable,
            "seed {seed}"
        );
    }
}
