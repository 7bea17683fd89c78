//! The memory of Kafka's groups, transactions and producers is counted within a quarter of what the
//! allocator handed out. The site runs in this process and gets the calls that the door would make.

use std::path::Path;
use std::time::{Duration, Instant};

use edge_site::coordinator::{
    Assigned, Beat, Call, GroupCall, Join, Joined, Reply, Share, Sync, TransactionCall, Who,
};
use edge_site::state::{Committed, GroupMember, Offsets, Owner, ProducerEpoch, Subscription};
use edge_site::{AckLevel, AppendRequest, Compression, Site, Topic};
use kafka_wire::protocol::ErrorCode;

use crate::allocator::live_bytes;
use test_support::raw_kafka::topics::{batch, batch_of, record};
use test_support::{proved, scratch_in_memory};

const TOLERANCE: f64 = 0.25;

/// A site with a topic of 1,000 partitions.
struct Fixture {
    site: Site,
    topic: std::sync::Arc<Topic>,
}

impl Fixture {
    /// A new topic makes a checkpoint due a second later, which would falsify a sample. A stop
    /// writes that checkpoint at once, so the site is started twice.
    fn open(dir: &Path) -> Fixture {
        let start = || Site::open(dir, crate::measured_site()).unwrap().0;
        let site = start();
        smol::block_on(site.create_topic("wide", Some(1000), &[].into())).unwrap();
        smol::block_on(site.stop());
        drop(site);
        let site = start();
        let topic = smol::block_on(site.ensure_topic("wide")).unwrap();
        Fixture { site, topic }
    }

    /// Makes these calls, some at a time, in the name of a user.
    fn call<R: TryFrom<Reply, Error = ErrorCode>>(&self, calls: impl Iterator<Item = Call>) {
        let mut of_user = calls.map(|call| Call::Of(Owner::of(Some("app")), Box::new(call)));
        loop {
            let some = of_user.by_ref().take(50);
            let called: Vec<_> = some.map(|call| self.site.call::<R>(call)).collect();
            if called.is_empty() {
                return;
            }
            for reply in called {
                smol::block_on(reply).unwrap();
            }
        }
    }

    fn append(&self, request: AppendRequest) {
        smol::block_on(async { self.site.append(request).await?.await }).unwrap();
    }

    /// The truth and the count, after the buffers of recent frames were filled with the same again.
    fn bytes(&self) -> (f64, f64) {
        let filler = batch_of(Compression::None, &[record(vec![7; 900_000])]);
        for _ in 0..12 {
            let batches = vec![(self.topic.partition(0), filler.clone())];
            self.append(AppendRequest::batches(batches, AckLevel::Disk));
        }
        drop(filler);
        // The count is renewed four times a second, on a turn of the site's thread.
        for _ in 0..2 {
            std::thread::sleep(Duration::from_millis(150));
            smol::block_on(self.site.status());
        }
        (
            live_bytes() as f64,
            self.site.memory().kept().bytes() as f64,
        )
    }

    /// The count of what `make` leaves behind, divided by the truth. Renews the figures of before.
    fn ratio(&self, before: &mut (f64, f64), make: fn(&Fixture)) -> f64 {
        make(self);
        // On a slow machine the store may still hold its last frames.
        let until = Instant::now() + Duration::from_secs(20);
        loop {
            let after = self.bytes();
            let ratio = (after.1 - before.1) / (after.0 - before.0);
            if (ratio - 1.0).abs() <= TOLERANCE || Instant::now() > until {
                assert!(after.0 - before.0 > 1e6, "too little to measure");
                *before = after;
                return ratio;
            }
        }
    }

    fn offsets(&self, partitions: u32, metadata: &str) -> Offsets {
        let committed = Committed {
            metadata: metadata.into(),
            ..Committed::default()
        };
        let all = (0..partitions).map(|at| (self.topic.partition(at), committed.clone()));
        all.collect()
    }

    fn commit(&self, kind: &str, groups: usize, offsets: &Offsets) {
        let commit = || GroupCall::Commit(Who::NOBODY, offsets.clone());
        self.call::<()>((0..groups).map(|at| Call::Group(format!("{kind}-{at}"), commit())));
    }

    /// Stable groups of one member.
    fn classic(&self, kind: &str, groups: usize, metadata_bytes: usize) {
        let id = |at| format!("{kind}-{at}");
        let join = || Join {
            member_id: String::new(),
            fresh_id: MEMBER.into(),
            comes_again: false,
            can_skip: false,
            protocol_type: "consumer".into(),
            member: GroupMember {
                client_id: "billing".into(),
                host: "/192.0.2.7".into(),
                session_ms: 600_000,
                rebalance_ms: 600_000,
                protocols: vec![("range".into(), vec![7; metadata_bytes].into())],
                ..GroupMember::default()
            },
        };
        self.call::<Joined>((0..groups).map(|at| Call::Group(id(at), GroupCall::Join(join()))));
        let sync = || Sync {
            who: who(1),
            protocol_type: None,
            protocol: None,
            assignments: vec![(MEMBER.into(), vec![7; metadata_bytes].into())],
        };
        self.call::<Assigned>((0..groups).map(|at| Call::Group(id(at), GroupCall::Sync(sync()))));
    }

    /// Groups of one member whose partitions the coordinator assigns.
    fn consumers(&self, kind: &str, groups: usize, partitions: u32) {
        let names = [self.topic.name.to_string()].into();
        let subscription = Subscription {
            names,
            pattern: String::new(),
        };
        let beat = Beat {
            who: who(0),
            client_id: "billing".into(),
            host: "/192.0.2.7".into(),
            session_ms: 600_000,
            rebalance_ms: Some(600_000),
            assignor: None,
            names: Some(subscription.names.clone()),
            pattern: None,
            found: (subscription, [(self.topic.id, partitions)].into()),
            owned: Some([].into()),
        };
        for at in 0..groups {
            let call = Call::Group(format!("{kind}-{at}"), GroupCall::Beat(beat.clone().into()));
            self.call::<Share>([call].into_iter());
        }
    }

    /// Transactional ids; with partitions, each has an open transaction with offsets.
    fn transactions(&self, kind: &str, ids: std::ops::Range<i64>, partitions: u32) {
        let each = |call: &dyn Fn(ProducerEpoch) -> TransactionCall| {
            let calls = ids
                .clone()
                .map(|id| (id, call(ProducerEpoch { id, epoch: 0 })));
            Vec::from_iter(calls.map(|(id, call)| Call::Transaction(format!("{kind}-{id}"), call)))
                .into_iter()
        };
        self.call::<ProducerEpoch>(each(&|producer| TransactionCall::Init {
            timeout_ms: 600_000,
            was: None,
            fresh_id: producer.id,
        }));
        if partitions > 0 {
            let (offsets, group) = (self.offsets(partitions, ""), || "copier".to_owned());
            let places = || offsets.keys().copied().collect();
            self.call::<()>(each(&|one| TransactionCall::AddPartitions(one, places())));
            self.call::<()>(each(&|one| TransactionCall::AddGroup(one, group())));
            self.call::<()>(each(&|one| {
                TransactionCall::Commit(one, group(), Who::NOBODY, offsets.clone())
            }));
        }
    }

    fn producers(&self) {
        for id in 1_000_000..1_000_150 {
            let batch = batch(&["v"]).with_producer(id, 0, 0);
            let batches = (0..100).map(|at| (self.topic.partition(at), batch.clone()));
            self.append(AppendRequest::batches(batches.collect(), AckLevel::Disk));
        }
    }
}

const MEMBER: &str = "billing-6f1c2a9e-3b7d-4e58-9a10-5c2d8e7f4b36";

fn who(generation: i32) -> Who {
    Who {
        member: MEMBER.into(),
        instance: None,
        generation,
    }
}

/// The name of a kind, and the way to make a few megabytes of it.
type Kind = (&'static str, fn(&Fixture));

const KINDS: [Kind; 11] = [
    ("small groups", |fixture| {
        fixture.commit("small", 800, &fixture.offsets(1, ""))
    }),
    ("long group ids", |fixture| {
        fixture.commit(&"g".repeat(1000), 300, &fixture.offsets(3, ""))
    }),
    ("offsets", |fixture| {
        fixture.commit("wide", 10, &fixture.offsets(1000, ""))
    }),
    ("metadata of offsets", |fixture| {
        fixture.commit("wordy", 10, &fixture.offsets(50, &"m".repeat(2000)))
    }),
    ("members", |fixture| fixture.classic("classic", 250, 60)),
    ("metadata of members", |fixture| {
        fixture.classic("large", 20, 25_000)
    }),
    ("consumers", |fixture| fixture.consumers("consumer", 150, 3)),
    ("partitions of consumers", |fixture| {
        fixture.consumers("reader", 15, 1000)
    }),
    ("transactional ids", |fixture| {
        fixture.transactions("idle", 0..2500, 0)
    }),
    ("open transactions", |fixture| {
        fixture.transactions("open", 5000..5100, 50)
    }),
    ("producers", Fixture::producers),
];

#[test]
fn groups_transactions_and_producers_are_counted_within_a_quarter_of_the_truth() {
    crate::in_own_process(measure_all);
}

fn measure_all() {
    let dir = scratch_in_memory();
    let fixture = Fixture::open(dir.path());
    let mut before = fixture.bytes();
    let ratios = KINDS.map(|(kind, make)| (kind, fixture.ratio(&mut before, make)));
    println!("{ratios:.2?}");
    assert!(
        ratios
            .iter()
            .all(|(_, ratio)| (ratio - 1.0).abs() <= TOLERANCE)
    );
    smol::block_on(fixture.site.stop());
    proved!("11 kinds of Kafka's memory are counted within 25 % of the truth");
}
