//! Groups and transactions, call by call.

use bytes::Bytes;

use kafka_wire::protocol::ErrorCode;

use super::*;
use crate::model::{Committed, GroupMember, Offsets, TransactionPhase};

mod consumers;

const SESSION_MS: u64 = 10_000;
const REBALANCE_MS: u64 = 30_000;

/// A coordinator with invented time, and all that it said.
struct Fixture {
    coordinator: Coordinator,
    now_ms: u64,
    calls: u64,
    replies: BTreeMap<u64, Outcome>,
    written: Vec<Decided>,
}

fn tp(partition: u32) -> TopicPartition {
    let topic = Default::default();
    TopicPartition { topic, partition }
}

fn at(offset: i64) -> Offsets {
    [(
        tp(0),
        Committed {
            offset,
            ..Committed::default()
        },
    )]
    .into()
}

fn who(member: &str, generation: i32) -> Who {
    Who {
        member: member.into(),
        instance: None,
        generation,
    }
}

/// A consumer of the topic `t` that speaks these protocols. It has the id `name`, or gets it.
fn join(name: &str, is_new: bool, protocols: &[&str]) -> Join {
    let metadata = Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 1, b't']);
    Join {
        member_id: if is_new { "" } else { name }.into(),
        fresh_id: name.into(),
        comes_again: false,
        can_skip: true,
        protocol_type: "consumer".into(),
        member: GroupMember {
            session_ms: SESSION_MS as u32,
            rebalance_ms: REBALANCE_MS as u32,
            protocols: protocols
                .iter()
                .map(|one| ((*one).into(), metadata.clone()))
                .collect(),
            ..GroupMember::default()
        },
    }
}

impl Fixture {
    fn new() -> Fixture {
        Fixture::of(Coordinated::default())
    }

    fn of(decided: Coordinated) -> Fixture {
        Fixture {
            coordinator: Coordinator::new(0, decided, &Transactions::default()),
            now_ms: 0,
            calls: 0,
            replies: BTreeMap::new(),
            written: Vec::new(),
        }
    }

    /// A stable group of the member `a`, in generation 1.
    fn with_one() -> Fixture {
        let mut fixture = Fixture::new();
        fixture
            .group::<Joined>(GroupCall::Join(join("a", true, &["range"])))
            .unwrap();
        fixture.sync("a", 1);
        fixture
    }

    fn collect(&mut self) {
        let outputs = self.coordinator.poll_outputs();
        self.coordinator.handle_proposed();
        self.written.extend(outputs.decided);
        for (number, outcome) in outputs.replies {
            assert!(self.replies.insert(number, outcome).is_none());
        }
    }

    fn send(&mut self, call: Call) -> u64 {
        self.calls += 1;
        self.coordinator.handle_call(self.now_ms, self.calls, call);
        self.collect();
        self.calls
    }

    fn begin(&mut self, call: GroupCall) -> u64 {
        self.send(Call::Group("g".into(), call))
    }

    fn reply<R: TryFrom<Reply, Error = ErrorCode>>(&self, number: u64) -> Result<R, ErrorCode> {
        self.replies[&number].clone()?.try_into()
    }

    fn group<R: TryFrom<Reply, Error = ErrorCode>>(
        &mut self,
        call: GroupCall,
    ) -> Result<R, ErrorCode> {
        let number = self.begin(call);
        self.reply(number)
    }

    fn transaction<R: TryFrom<Reply, Error = ErrorCode>>(
        &mut self,
        call: TransactionCall,
    ) -> Result<R, ErrorCode> {
        let number = self.send(Call::Transaction("t".into(), call));
        self.reply(number)
    }

    fn sync(&mut self, member: &str, generation: i32) -> u64 {
        let share = |id: &'static str| (id.to_owned(), Bytes::from(id));
        self.begin(GroupCall::Sync(Sync {
            who: who(member, generation),
            protocol_type: None,
            protocol: None,
            assignments: vec![share("a"), share("b")],
        }))
    }

    fn init(&mut self, was: Option<ProducerEpoch>) -> Result<ProducerEpoch, ErrorCode> {
        let (timeout_ms, fresh_id) = (1000, 7 + self.calls as i64);
        self.transaction(TransactionCall::Init {
            timeout_ms,
            was,
            fresh_id,
        })
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        self.coordinator
            .handle_tick(self.now_ms, &Transactions::default());
        self.collect();
    }

    fn beat(&mut self, member: &str, generation: i32) -> Result<(), ErrorCode> {
        self.group(GroupCall::Heartbeat(who(member, generation)))
    }

    fn offsets(&mut self) -> Fetched {
        self.group(GroupCall::Fetch).unwrap()
    }
}

#[test]
fn a_second_member_waits_for_the_first_and_gets_its_share_from_it() {
    let mut fixture = Fixture::with_one();
    let second = fixture.begin(GroupCall::Join(join("b", true, &["sticky", "range"])));
    assert_eq!(fixture.beat("a", 1), Err(ErrorCode::REBALANCE_IN_PROGRESS));
    assert!(!fixture.replies.contains_key(&second));
    let first: Joined = fixture
        .group(GroupCall::Join(join("a", false, &["range"])))
        .unwrap();
    let second: Joined = fixture.reply(second).unwrap();
    assert_eq!((first.members.len(), second.members.len()), (2, 0));
    assert_eq!(
        (second.generation, &*second.protocol, &*second.leader),
        (Some(2), "range", "a")
    );
    let waits = fixture.sync("b", 2);
    assert_eq!(
        fixture.written.len(),
        1,
        "an unfinished generation is not written"
    );
    fixture.sync("a", 2);
    assert_eq!(fixture.reply::<Assigned>(waits).unwrap().assignment, "b");
    assert_eq!(fixture.written.len(), 2);
}

#[test]
fn a_client_that_does_not_fit_disturbs_nobody() {
    let mut fixture = Fixture::with_one();
    let mut hasty = join("b", true, &["range"]);
    hasty.member.session_ms = 10;
    for (join, code) in [
        (
            join("b", true, &["sticky"]),
            ErrorCode::INCONSISTENT_GROUP_PROTOCOL,
        ),
        (join("b", false, &["range"]), ErrorCode::UNKNOWN_MEMBER_ID),
        (hasty, ErrorCode::INVALID_SESSION_TIMEOUT),
    ] {
        assert_eq!(fixture.group::<Joined>(GroupCall::Join(join)), Err(code));
    }
    let invited = Join {
        comes_again: true,
        ..join("b", true, &["range"])
    };
    assert_eq!(
        fixture
            .group::<Joined>(GroupCall::Join(invited))
            .unwrap()
            .generation,
        None
    );
    assert_eq!(fixture.beat("a", 1), Ok(()));
}

#[test]
fn a_member_that_beats_and_never_joins_is_out_after_the_rebalance_timeout() {
    let mut fixture = Fixture::with_one();
    let second = fixture.begin(GroupCall::Join(join("b", true, &["range"])));
    for _ in 0..REBALANCE_MS / 5000 {
        assert!(!fixture.replies.contains_key(&second));
        fixture.beat("a", 1).unwrap_err();
        fixture.pass(5000);
    }
    assert_eq!(fixture.reply::<Joined>(second).unwrap().leader, "b");
    assert_eq!(fixture.beat("a", 1), Err(ErrorCode::UNKNOWN_MEMBER_ID));
}

#[test]
fn the_next_leader_knows_members_and_offsets() {
    let mut fixture = Fixture::with_one();
    fixture
        .group::<()>(GroupCall::Commit(who("a", 1), at(5)))
        .unwrap();
    let mut state = Coordinated::default();
    let decisions = fixture.written.into_iter().filter_map(|one| one.decision);
    decisions.for_each(|(at_ms, decision)| state.apply(at_ms, decision));
    let mut next = Fixture::of(state);
    assert_eq!((next.beat("a", 1), next.offsets().offsets), (Ok(()), at(5)));
    next.pass(SESSION_MS);
    assert_eq!(next.beat("a", 1), Err(ErrorCode::UNKNOWN_MEMBER_ID));
}

#[test]
fn a_static_member_comes_back_without_a_rebalance_and_fences_its_former_self() {
    let mut fixture = Fixture::new();
    let instance = Some("press".to_owned());
    let mut come = |name| {
        let mut join = join(name, true, &["range"]);
        join.member.instance.clone_from(&instance);
        let joined: Joined = fixture.group(GroupCall::Join(join)).unwrap();
        let sync = fixture.sync(name, 1);
        (
            joined.generation,
            joined.skips,
            fixture.reply::<Assigned>(sync).unwrap().assignment,
        )
    };
    assert_eq!(come("a"), (Some(1), false, "a".into()));
    assert_eq!(come("b"), (Some(1), true, "a".into()));
    let before = GroupCall::Heartbeat(Who {
        instance,
        ..who("a", 1)
    });
    assert_eq!(
        fixture.group::<()>(before),
        Err(ErrorCode::FENCED_INSTANCE_ID)
    );
}

#[test]
fn only_members_commit_while_there_are_any_and_the_same_offset_is_not_written_again() {
    let mut fixture = Fixture::with_one();
    let mut commit = |who| fixture.group::<()>(GroupCall::Commit(who, at(5)));
    assert_eq!(commit(Who::NOBODY), Err(ErrorCode::UNKNOWN_MEMBER_ID));
    assert_eq!(commit(who("a", 0)), Err(ErrorCode::ILLEGAL_GENERATION));
    assert_eq!([commit(who("a", 1)), commit(who("a", 1))], [Ok(()); 2]);
    assert_eq!(fixture.written.len(), 2, "the generation, and one commit");
    let forget = |name: &str| GroupCall::Forget(vec![(tp(0), name.into())]);
    assert_eq!(
        fixture.group(forget("t")),
        Ok(vec![ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC])
    );
    assert_eq!(
        fixture.group::<()>(GroupCall::Delete),
        Err(ErrorCode::NON_EMPTY_GROUP)
    );
    assert_eq!(fixture.group(forget("other")), Ok(vec![ErrorCode::NONE]));
    assert_eq!(fixture.offsets().offsets, Offsets::new());
}

#[test]
fn a_group_is_forgotten_after_seven_days_without_a_commit() {
    let mut fixture = Fixture::new();
    for written in 1..=3 {
        for _ in 0..10 {
            fixture.pass(50);
            fixture
                .group::<()>(GroupCall::Commit(Who::NOBODY, at(5)))
                .unwrap();
        }
        fixture.pass(IDLE_MS_MAX - 1000);
        assert_eq!(fixture.offsets().offsets, at(5));
        assert_eq!(fixture.written.len(), written, "repeats are logged seldom");
    }
    fixture.pass(1000);
    assert_eq!(fixture.offsets().offsets, Offsets::new());
}

#[test]
fn the_idle_time_of_a_group_neither_grows_nor_shrinks_by_a_restart() {
    let restart = |fixture: &mut Fixture| {
        let decided = fixture.coordinator.decided().clone();
        fixture.coordinator = Coordinator::new(fixture.now_ms, decided, &Transactions::default());
    };
    let mut fixture = Fixture::new();
    for pause_ms in [0, 5 * 86_400_000, 5 * 86_400_000, REPEAT_MS - 1] {
        fixture.pass(pause_ms);
        fixture
            .group::<()>(GroupCall::Commit(Who::NOBODY, at(5)))
            .unwrap();
    }
    for _ in 0..7 {
        restart(&mut fixture);
        fixture.pass(86_400_000 - 1000);
        assert_eq!(fixture.offsets().offsets, at(5));
    }
    fixture.pass(8000);
    assert_eq!(fixture.offsets().offsets, Offsets::new());
}

#[test]
fn a_flood_of_groups_ends_and_those_that_are_there_go_on() {
    let mut fixture = Fixture::with_one();
    let refused = (0..10_000).filter(|number| {
        let call = fixture.send(Call::Group(
            number.to_string(),
            GroupCall::Commit(Who::NOBODY, at(1)),
        ));
        fixture.reply::<()>(call) == Err(ErrorCode::POLICY_VIOLATION)
    });
    assert!((5000..9000).contains(&refused.count()));
    assert_eq!(fixture.group(GroupCall::Commit(who("a", 1), at(5))), Ok(()));
}

#[test]
fn offsets_of_a_transaction_count_with_its_markers() {
    let mut fixture = Fixture::new();
    let producer = fixture.init(None).unwrap();
    for (commits, offset, then) in [(true, 5, 5), (false, 9, 5)] {
        for call in [
            TransactionCall::AddPartitions(producer, vec![tp(1)]),
            TransactionCall::AddGroup(producer, "g".into()),
            TransactionCall::Commit(producer, "g".into(), Who::NOBODY, at(offset)),
        ] {
            fixture.transaction::<()>(call).unwrap();
        }
        assert_eq!(fixture.offsets().unstable, [tp(0)]);
        let mut end = |commits| fixture.transaction::<()>(TransactionCall::End(producer, commits));
        assert_eq!([end(commits), end(commits)], [Ok(()); 2]);
        assert_eq!(end(!commits), Err(ErrorCode::INVALID_TXN_STATE));
        assert_eq!(
            fixture.written.last().unwrap().markers,
            [(tp(1), producer, commits)]
        );
        assert_eq!(
            fixture.offsets(),
            Fetched {
                offsets: at(then),
                unstable: vec![]
            }
        );
    }
}

#[test]
fn a_producer_goes_on_after_a_timeout_and_not_after_a_successor() {
    let mut fixture = Fixture::new();
    let first = fixture.init(None).unwrap();
    let add = |producer| TransactionCall::AddPartitions(producer, vec![tp(0)]);
    fixture.transaction::<()>(add(first)).unwrap();
    fixture.pass(1000);
    assert_eq!(fixture.written[2].markers, [(tp(0), first, false)]);
    assert_eq!(
        fixture.transaction::<()>(add(first)),
        Err(ErrorCode::INVALID_PRODUCER_EPOCH)
    );
    let again = fixture.init(Some(first)).unwrap();
    fixture.transaction::<()>(add(again)).unwrap();
    let successor = fixture.init(None).unwrap();
    assert_eq!((successor.id, successor.epoch), (first.id, 2));
    assert_eq!(fixture.init(Some(again)), Err(ErrorCode::PRODUCER_FENCED));
    assert_eq!(
        fixture.coordinator.decided().transactions["t"].phase,
        TransactionPhase::Empty
    );
}

#[test]
fn a_producer_whose_epochs_are_used_up_gets_another_id() {
    let mut fixture = Fixture::new();
    let first = fixture.init(None).unwrap();
    let last = (0..i16::MAX)
        .map(|_| fixture.init(None).unwrap())
        .last()
        .unwrap();
    assert!(last.id != first.id && last.epoch == 0, "{last:?}");
    assert_eq!(fixture.coordinator.decided().transaction_of(first.id), None);
}

#[test]
fn a_transaction_that_no_id_knows_is_aborted() {
    let mut state = Transactions::default();
    let mut builder = kafka_wire::BatchBuilder::new(kafka_wire::Compression::None);
    builder.push(&kafka_wire::Record::default());
    state.note(
        tp(0),
        &builder.build(0, 0).with_producer(9, 0, 0).in_transaction(),
    );
    let written = Coordinator::new(0, Coordinated::default(), &state).poll_outputs();
    let producer = ProducerEpoch { id: 9, epoch: 0 };
    assert_eq!(written.decided[0].markers, [(tp(0), producer, false)]);
}

#[test]
fn a_topic_full_of_aborted_transactions_leaves_room_for_other_topics() {
    let mut fixture = Fixture::new();
    let producer = fixture.init(None).unwrap();
    fixture.coordinator.aborted = (150_000, [(tp(0).topic, 150_000)].into());
    let other = TopicPartition {
        topic: TopicId::from_u128(7),
        partition: 0,
    };
    let mut add =
        |tp| fixture.transaction::<()>(TransactionCall::AddPartitions(producer, vec![tp]));
    assert_eq!(add(other), Ok(()));
    assert_eq!(add(tp(0)), Err(ErrorCode::POLICY_VIOLATION));
}
