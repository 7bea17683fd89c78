//! Transactions of Kafka clients when a gateway joins or dies: what was aborted stays hidden.

use std::net::SocketAddr;

use kafka_wire::protocol::ErrorCode;

use test_support::gateway::Gateway;
use test_support::gateways::{
    AGREED, Network, PICTURES, SMALL, all_may_fail, has_all_pictures, invite, join, leads,
};
use test_support::load::value;
use test_support::mqtt::Hello;
use test_support::raw_kafka::Client;
use test_support::raw_kafka::groups::{Member, Transactor, offsets_of};
use test_support::raw_kafka::topics::{aborted, batch, fetching};
use test_support::transaction::Job;
use test_support::{eventually, reserved_address, wait_until};

/// Two old gateways with their Kafka doors, which are at the same addresses after a join.
fn singles(network: &Network) -> [(Gateway, SocketAddr); 2] {
    let doors = [reserved_address(), reserved_address()];
    let start = |number: u8| {
        let door = doors[usize::from(number) - 1].to_string();
        network
            .setup(number, SMALL)
            .args(&["--kafka", &door])
            .start()
    };
    let [first, second] = network.machines.aged(|| [1, 2].map(start));
    [(first, doors[0]), (second, doors[1])]
}

/// Writes one record to `t` in each of three transactions; gives the one that stays open.
fn abort_commit_and_leave_open(client: &mut Client) -> Transactor {
    client.create("t", 1, &[]);
    let producer = client.transactor("x");
    let fates = [
        ("aborted", Some(false)),
        ("committed", Some(true)),
        ("open", None),
    ];
    for (sequence, (text, commits)) in (0..).zip(fates) {
        assert_eq!(client.add(&producer, "t"), ErrorCode::NONE);
        let request = producer.producing("t", batch(&[text]), sequence);
        client.produced(&request).unwrap();
        if let Some(commits) = commits {
            assert_eq!(client.end(&producer, commits), ErrorCode::NONE);
        }
    }
    producer
}

/// The committed records of `t`, once this one is among them.
fn values_up_to(gateway: &Gateway, last: &str) -> Vec<String> {
    eventually(last, AGREED, || {
        let values = gateway.log_now("t")?.into_iter().map(|one| one.value);
        Some(Vec::from_iter(values)).filter(|all| all.iter().any(|one| one == last))
    })
}

#[test]
fn a_gateway_that_joins_brings_only_what_was_committed() {
    let network = Network::new();
    let [(first, _), (second, door)] = singles(&network);
    let mut client = Client::connect(door);
    abort_commit_and_leave_open(&mut client);
    client.produce("t", &batch(&["plain"])).unwrap();
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    assert_eq!(values_up_to(&first, "plain"), ["committed", "plain"]);
}

/// The frames that said so are behind raft's window: the state has to come with the copy.
#[test]
fn a_gateway_that_copies_the_log_knows_its_transactions_and_offsets() {
    let network = Network::new();
    let [(first, old), (second, new)] = singles(&network);
    let mut client = Client::connect(old);
    let producer = abort_commit_and_leave_open(&mut client);
    let commit = Member::outside("readers").committing("t", 3, "");
    assert_eq!(client.commit(&commit), ErrorCode::NONE);
    let mut camera = first.connect(&Hello::v3("camera"));
    for _ in 0..PICTURES {
        camera.publish_acked("pictures", value(0, 0, 500_000).as_bytes());
    }
    join(&second, &invite(&first, "gw1"), "gw2", &[]);
    has_all_pictures(&second);

    let mut client = Client::connect(new);
    let fetched = client.fetched(&fetching("t", 0).with_isolation_level(1));
    assert_eq!(aborted(&fetched), [(producer.id, 0)]);
    assert_eq!(fetched.last_stable_offset, 4);
    // A gateway that has just joined may not know who leads.
    let offset = eventually("the offset", AGREED, || {
        let mut answer = client.ask(7, &offsets_of("readers", "t"));
        Some(answer.topics.pop()?.partitions[0].committed_offset)
    });
    assert_eq!(offset, 3);
    wait_until("the commit", AGREED, || {
        client.end(&producer, true) == ErrorCode::NONE
    });
    assert_eq!(values_up_to(&second, "open"), ["committed", "open"]);
}

#[test]
fn subscribers_at_other_gateways_get_a_transaction_that_outlives_the_leader() {
    let network = Network::new();
    let mut site = Vec::from(network.site::<3>(|number| network.start(number, SMALL)));
    all_may_fail(&site[0], 3);
    let leader = site.remove(site.iter().position(leads).unwrap());
    let away = Hello::v3("away").persistent();
    site[0].subscriber(&away, "set", 1).disconnect();
    let mut live = site[0].subscriber(&Hello::v3("live"), "set", 1);
    let (mut job, mut failing) = (Job::new(&leader, "job"), Job::new(&leader, "failing"));
    job.send("set", &["first"]);
    failing.send("set", &["aborted"]);
    leader
        .connect(&Hello::v3("hmi"))
        .publish_acked("set", b"plain");
    live.expect_message("set", b"plain", false);
    leader.kill9();
    wait_until("a new leader", AGREED, || site.iter().any(leads));
    failing.move_to(&site[0]);
    failing.end(false);
    job.move_to(&site[1]);
    job.send("set", &["second"]);
    job.end(true);
    let mut back = site[1].connect(&away);
    back.expect_message("set", b"plain", false);
    for client in [&mut live, &mut back] {
        client.expect_message("set", b"first", false);
        client.expect_message("set", b"second", false);
    }
}
