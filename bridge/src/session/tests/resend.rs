//! Records from behind the cursor go again under the rules of the live ones.

use uplink::resend::Outcome::{Delivered, Refused, Skipped, Superseded};

use super::*;

/// Sends the whole first partition again, as the chunk 1.
fn begin(world: &mut World) {
    let records = (0..).zip(&world.log[0]);
    let messages = records
        .filter_map(|(position, it)| world.outgoing(it, position))
        .collect();
    world.session.begin_resend(1, world.log[0].len(), messages);
    world.broker.got.clear();
}

#[test]
fn each_record_has_an_outcome_also_over_a_cut_and_a_quota() {
    let mut world = sending_t_and_taking(&[]);
    world.publish(0, "stays", "x");
    world.publish_all(&["a", "deny", "close", "b"]);
    world.run(60_000);
    world.publish(1, "t", "c");
    world.run(60_000);
    world.letters.clear();
    begin(&mut world);
    world.run(5);
    world.cut();
    world.broker.throttles = 1;
    assert_eq!(world.session.poll_resend(1), None);
    world.run(60_000);
    let outcomes = world.session.poll_resend(1).unwrap().unwrap();
    assert!(
        matches!(
            outcomes[..],
            [Skipped, Delivered, Refused(_), Refused(_), Delivered]
        ),
        "{outcomes:?}"
    );
    assert_eq!(world.broker.payloads(), ["a", "b"]);
    assert!(world.letters.is_empty());
}

#[test]
fn an_older_retained_value_never_replaces_a_newer_one() {
    let mut world = World::new(1, |config| config.in_flight_max = Some(1));
    for (topic, payload) in [
        ("a", "old"),
        ("a", ""),
        ("a", "new"),
        ("a", "last"),
        ("b", "old"),
    ] {
        world.retain(0, topic, payload);
    }
    world.run(1000);
    begin(&mut world);
    world.retain(1, "b", "meanwhile");
    world.run(1000);
    let outcomes = world.session.poll_resend(1).unwrap().unwrap();
    assert_eq!(
        outcomes,
        [Delivered, Superseded, Delivered, Delivered, Delivered]
    );
    assert_eq!(world.broker.got.iter().filter(|it| it.retain).count(), 2);
    assert_eq!(
        world.retained_on_both_sides(),
        [["a last", "b meanwhile"]; 2]
    );
}

#[test]
fn a_broker_that_takes_nothing_is_an_error_and_no_refusal() {
    let mut world = world();
    world.publish_all(&["a"]);
    world.run(1000);
    world.broker.closes_for_all = true;
    begin(&mut world);
    world.run(60_000);
    assert!(
        world
            .session
            .poll_resend(1)
            .unwrap()
            .unwrap_err()
            .contains("held back")
    );
    world.session.end_resend(1);
    world.run(20_000);
    world.broker.closes_for_all = false;
    world.run(200_000);
    assert!(world.broker.got.is_empty());
}
