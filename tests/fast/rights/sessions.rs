//! Things that outlive a connection: wills, the messages of a shared subscription, a kept session.

use std::time::Duration;

use super::*;
use test_support::gateway::Setup;
use test_support::{eventually, scratch, setting};

const JOBS: &str = "$share/w/jobs/#";

/// Subscribes in a kept session, and leaves.
fn subscribe_and_leave(gateway: &Gateway, hello: &Hello, filter: &str) {
    let mut client = Client::connect(gateway.mqtt(), hello);
    assert_eq!(client.subscribe(&[(filter, 1)]), [1]);
    client.send(&[0xe0, 0]);
    client.until_closed(SOON).unwrap();
}

fn send(gateway: &Gateway, topics: &[&str]) {
    let mut client = Client::connect(gateway.mqtt(), &Hello::v5("sender"));
    topics
        .iter()
        .for_each(|topic| drop(client.publish_acked(topic, b"x")));
}

fn received<const COUNT: usize>(client: &mut Client) -> [String; COUNT] {
    std::array::from_fn(|_| client.receive().0)
}

/// The gateway waits two minutes for its clients after a start, so this runs only on request. The
/// package `bridge` tests the stored wills of a gateway that is gone, without the wait.
#[test]
fn a_will_from_before_a_power_cut_is_checked_when_it_is_sent() {
    if setting("EDGE_SLOW", 0) == 0 {
        return println!("takes two minutes: set EDGE_SLOW=1");
    }
    let dir = scratch();
    let setup = Setup::on(dir.path()).config(IGNORE);
    let gateway = setup.start();
    let wills = [
        ("narrow", "valve/7/set"),
        ("gone", "dev/gone"),
        ("good", "dev/good"),
    ];
    let _clients = wills.map(|(name, topic)| {
        let hello = User::add(&gateway, name, "--publish dev/#").hello(name);
        Client::connect(gateway.mqtt(), &hello.will(topic, "OPEN", 1, true))
    });
    send(&gateway, &["stored"]);
    gateway.kill9();
    let gateway = setup.start();
    run(&gateway, "user remove gone");
    eventually("the wills", Duration::from_secs(180), || {
        std::thread::sleep(Duration::from_secs(2));
        (gateway.log("mqtt").len() > 1).then_some(())
    });
    send(&gateway, &["end"]);
    let keys = gateway.log("mqtt").into_iter().map(|stored| stored.key);
    assert_eq!(Vec::from_iter(keys), ["stored", "dev/good", "end"]);
    expect_counted(&gateway, "not_permitted", 2);
}

#[test]
fn jobs_wait_for_an_absent_worker_while_a_member_may_not_read_them() {
    for (config, rights) in [
        (IGNORE, "--subscribe other"),
        ("", "--subscribe # --deny jobs/+"),
    ] {
        let dir = scratch();
        let gateway = Setup::on(dir.path()).config(config).start();
        let worker = User::add(&gateway, "worker", "--subscribe jobs/#").returning("worker");
        subscribe_and_leave(&gateway, &worker, JOBS);
        send(&gateway, &["jobs/1", "jobs/2"]);
        let mut other = User::add(&gateway, "other", rights).mqtt(&gateway, "other");
        assert_eq!(other.subscribe(&[(JOBS, 1)]), [1]);
        send(&gateway, &["jobs/3"]);
        let mut worker = Client::connect(gateway.mqtt(), &worker);
        assert_eq!(received(&mut worker), ["jobs/1", "jobs/2", "jobs/3"]);
    }
}

#[test]
fn a_job_waits_only_if_some_member_may_read_it_and_holds_up_no_other() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let worker = User::add(&gateway, "worker", "--subscribe # --deny jobs/nobody");
    let other = User::add(&gateway, "other", "--subscribe # --deny jobs/+");
    subscribe_and_leave(&gateway, &worker.returning("worker"), JOBS);
    let mut other = other.mqtt(&gateway, "other");
    other.subscribe(&[(JOBS, 1)]);
    send(&gateway, &["jobs/1", "jobs/nobody", "jobs/open/1"]);
    assert_eq!(received(&mut other), ["jobs/open/1"]);
    expect_counted(&gateway, "read_denied", 1);
    gateway.kill9();
    let gateway = Gateway::start(dir.path());
    let mut worker = Client::connect(gateway.mqtt(), &worker.returning("worker"));
    assert_eq!(received(&mut worker), ["jobs/1"]);
}

#[test]
fn more_jobs_wait_than_fit_into_memory() {
    const COUNT: usize = 200;
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    let worker = User::add(&gateway, "worker", "").returning("worker");
    subscribe_and_leave(&gateway, &worker, JOBS);
    let other = User::add(&gateway, "other", "--subscribe # --deny jobs/+");
    let mut other = other.mqtt(&gateway, "other");
    other.subscribe(&[(JOBS, 1)]);
    let mut sender = Client::connect(gateway.mqtt(), &Hello::v5("sender"));
    let topics = Vec::from_iter((0..COUNT).map(|number| format!("jobs/{number}")));
    topics
        .iter()
        .for_each(|topic| drop(sender.publish_acked(topic, &[7; 5000])));
    expect_said(&gateway, "wait for a member that is away");
    let mut worker = Client::connect(gateway.mqtt(), &worker);
    assert_eq!(received::<COUNT>(&mut worker), topics[..]);
}

#[test]
fn what_a_user_loses_when_another_takes_its_client_id_is_counted_and_logged() {
    for clean in [true, false] {
        let dir = scratch();
        let gateway = Gateway::start(dir.path());
        let a = User::add(&gateway, "a", "--subscribe a/#");
        let b = User::add(&gateway, "b", "--subscribe b/#");
        subscribe_and_leave(&gateway, &b.returning("hmi"), "b/#");
        send(&gateway, &["b/1", "b/2", "b/3"]);
        let _taker = Client::connect(
            gateway.mqtt(),
            &Hello {
                clean,
                ..a.returning("hmi")
            },
        );
        expect_counted(&gateway, "session_taken", 3);
        expect_said(
            &gateway,
            r#"client hmi: user "a" takes the session of user "b""#,
        );
    }
}

#[test]
fn a_session_that_is_bound_to_its_user_is_refused_to_others() {
    let dir = scratch();
    let setup = Setup::on(dir.path()).config("[mqtt]\nbind_sessions_to_users = true");
    let gateway = setup.start();
    let [a, b] = ["a", "b"].map(|name| User::add(&gateway, name, ""));
    let mut owner = Client::connect(gateway.mqtt(), &b.returning("hmi"));
    assert_eq!(connack(&gateway, &a.returning("hmi")), 5);
    assert!(owner.is_alive());
    drop(owner);
    subscribe_and_leave(&gateway, &b.returning("hmi"), "b/#");
    send(&gateway, &["b/1"]);
    // The owner comes from the log after a kill, and from the checkpoint after a stop.
    gateway.kill9();
    setup.start().stop();
    let gateway = setup.start();
    assert_eq!(
        [a.hello("hmi"), Hello::v5("hmi")].map(|hello| connack(&gateway, &hello)),
        [0x87; 2]
    );
    expect_said(&gateway, "mqtt.bind_sessions_to_users");
    assert_eq!(
        received(&mut Client::connect(gateway.mqtt(), &b.returning("hmi"))),
        ["b/1"]
    );
    // A clean start of its owner frees the id.
    let mut last = b.mqtt(&gateway, "hmi");
    assert!(last.is_alive());
    assert_eq!(connack(&gateway, &a.hello("hmi")), 0);
}
