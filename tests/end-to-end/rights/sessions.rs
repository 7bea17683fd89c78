//! Things that outlive a connection: wills, the messages of a shared subscription, a persistent
//! session.

use std::time::Duration;

use super::*;
use test_support::clock::{Clocks, DAY};
use test_support::gateway::Setup;
use test_support::{needs_uptime, scratch, wait_until};

const JOBS: &str = "$share/w/jobs/#";

/// Subscribes in a persistent session, and leaves.
fn subscribe_and_leave(gateway: &Gateway, hello: &Hello, filter: &str) {
    let mut client = gateway.connect(hello);
    assert_eq!(client.subscribe(&[(filter, 1)]), [1]);
    client.leave();
}

fn send(gateway: &Gateway, topics: &[&str]) {
    let mut client = gateway.connect(&Hello::v5("sender"));
    topics
        .iter()
        .for_each(|topic| drop(client.publish_acked(topic, b"x")));
}

fn received<const COUNT: usize>(client: &mut Client) -> [String; COUNT] {
    std::array::from_fn(|_| client.receive().0)
}

/// The gateway waits two minutes for its clients after a start.
#[test]
fn a_will_from_before_a_power_cut_is_checked_when_it_is_sent() {
    needs_uptime!();
    let folder = scratch();
    let clocks = Clocks::up_for(&folder.path().join("clocks"), DAY);
    let setup = Setup::fresh()
        .local_anonymous()
        .config(IGNORE)
        .clock(&clocks);
    let gateway = setup.start();
    let wills = [
        ("narrow", "valve/7/set"),
        ("gone", "dev/gone"),
        ("good", "dev/good"),
    ];
    let _clients = wills.map(|(name, topic)| {
        let hello = User::add(&gateway, name, "--publish dev/#").hello(name);
        gateway.connect(&hello.will(topic, "OPEN", 1, true))
    });
    send(&gateway, &["stored"]);
    gateway.kill9();
    let gateway = setup.start();
    gateway.command("user remove gone");
    wait_until("the wills", Duration::from_secs(60), || {
        clocks.pass(Duration::from_secs(30));
        gateway.log("mqtt").len() > 1
    });
    send(&gateway, &["end"]);
    let keys = gateway.log("mqtt").into_iter().map(|stored| stored.key);
    assert_eq!(Vec::from_iter(keys), ["stored", "dev/good", "end"]);
    gateway.expect_counted("not_permitted", 2);
}

#[test]
fn jobs_wait_for_an_absent_worker_while_a_member_may_not_read_them() {
    for (config, rights) in [
        (IGNORE, "--subscribe other"),
        ("", "--subscribe # --deny jobs/+"),
    ] {
        let gateway = Setup::fresh().local_anonymous().config(config).start();
        let worker = User::add(&gateway, "worker", "--subscribe jobs/#").returning("worker");
        subscribe_and_leave(&gateway, &worker, JOBS);
        send(&gateway, &["jobs/1", "jobs/2"]);
        let mut other = User::add(&gateway, "other", rights).mqtt(&gateway, "other");
        assert_eq!(other.subscribe(&[(JOBS, 1)]), [1]);
        send(&gateway, &["jobs/3"]);
        let mut worker = gateway.connect(&worker);
        assert_eq!(received(&mut worker), ["jobs/1", "jobs/2", "jobs/3"]);
    }
}

#[test]
fn a_job_waits_only_if_some_member_may_read_it_and_holds_up_no_other() {
    let dir = scratch();
    let gateway = Setup::on(dir.path()).local_anonymous().start();
    let worker = User::add(&gateway, "worker", "--subscribe # --deny jobs/nobody");
    let other = User::add(&gateway, "other", "--subscribe # --deny jobs/+");
    subscribe_and_leave(&gateway, &worker.returning("worker"), JOBS);
    let mut other = other.mqtt(&gateway, "other");
    other.subscribe(&[(JOBS, 1)]);
    send(&gateway, &["jobs/1", "jobs/nobody", "jobs/open/1"]);
    assert_eq!(received(&mut other), ["jobs/open/1"]);
    gateway.expect_counted("read_denied", 1);
    gateway.kill9();
    let gateway = Gateway::start(dir.path());
    let mut worker = gateway.connect(&worker.returning("worker"));
    assert_eq!(received(&mut worker), ["jobs/1"]);
}

#[test]
fn more_jobs_wait_than_fit_into_memory() {
    const COUNT: usize = 200;
    let gateway = Setup::fresh().local_anonymous().start();
    let worker = User::add(&gateway, "worker", "").returning("worker");
    subscribe_and_leave(&gateway, &worker, JOBS);
    let other = User::add(&gateway, "other", "--subscribe # --deny jobs/+");
    let mut other = other.mqtt(&gateway, "other");
    other.subscribe(&[(JOBS, 1)]);
    let mut sender = gateway.connect(&Hello::v5("sender"));
    let topics = Vec::from_iter((0..COUNT).map(|number| format!("jobs/{number}")));
    topics
        .iter()
        .for_each(|topic| drop(sender.publish_acked(topic, &[7; 5000])));
    gateway.wait_for_line("wait for a member that is away", SOON);
    let mut worker = gateway.connect(&worker);
    assert_eq!(received::<COUNT>(&mut worker), topics[..]);
}

#[test]
fn what_a_user_loses_when_another_takes_its_client_id_is_counted_and_logged() {
    for clean in [true, false] {
        let gateway = Setup::fresh().local_anonymous().start();
        let a = User::add(&gateway, "a", "--subscribe a/#");
        let b = User::add(&gateway, "b", "--subscribe b/#");
        subscribe_and_leave(&gateway, &b.returning("hmi"), "b/#");
        send(&gateway, &["b/1", "b/2", "b/3"]);
        let _taker = gateway.connect(&Hello {
            clean,
            ..a.returning("hmi")
        });
        gateway.expect_counted("session_taken", 3);
        gateway.wait_for_line(
            r#"client hmi: user "a" has taken over the session of user "b""#,
            SOON,
        );
    }
}

#[test]
fn a_session_that_is_bound_to_its_user_is_refused_to_others() {
    let setup = Setup::fresh()
        .local_anonymous()
        .config("[mqtt]\nbind_sessions_to_users = true");
    let gateway = setup.start();
    let [a, b] = ["a", "b"].map(|name| User::add(&gateway, name, ""));
    let mut owner = gateway.connect(&b.returning("hmi"));
    assert_eq!(Client::connack_code(gateway.mqtt(), &a.returning("hmi")), 5);
    assert!(owner.is_alive());
    drop(owner);
    subscribe_and_leave(&gateway, &b.returning("hmi"), "b/#");
    send(&gateway, &["b/1"]);
    // The owner comes from the log after a kill, and from the checkpoint after a stop.
    gateway.kill9();
    setup.start().stop();
    let gateway = setup.start();
    assert_eq!(
        [a.hello("hmi"), Hello::v5("hmi")]
            .map(|hello| Client::connack_code(gateway.mqtt(), &hello)),
        [0x87; 2]
    );
    gateway.wait_for_line("mqtt.bind_sessions_to_users", SOON);
    assert_eq!(received(&mut gateway.connect(&b.returning("hmi"))), ["b/1"]);
    // A clean start of its owner frees the id.
    let mut last = b.mqtt(&gateway, "hmi");
    assert!(last.is_alive());
    assert_eq!(Client::connack_code(gateway.mqtt(), &a.hello("hmi")), 0);
}
