//! A camera that fills the log does not push out the small topics that matter.

use test_support::reserved_address;

use super::*;

const TOPICS: [&str; 5] = ["orders", "alarms", "reports", "commands", "chatter"];

fn gateway_with(more: &str) -> Setup {
    let route = |name| format!("[[route]]\nfilter = '{name}'\ntopic = '{name}'\n");
    let routes = TOPICS.map(route).concat();
    Setup::fresh().config(&format!("{SMALL_STORE}\n{routes}{more}"))
}

/// The topics that the full log has taken messages from.
fn overwritten(gateway: &Gateway) -> Vec<&'static str> {
    assert!(gateway.log("mqtt")[0].offset > 0, "the log was not full");
    let has_lost = |name: &&str| gateway.log(name).first().is_none_or(|it| it.offset > 0);
    TOPICS.into_iter().filter(has_lost).collect()
}

#[test]
fn topics_that_are_kept_for_ever_have_a_high_priority_or_are_unread_stay() {
    let gateway = gateway_with("").start();
    TOPICS.iter().for_each(|name| publish(&gateway, name, 3));
    gateway.command("topic set orders retention.ms=-1");
    gateway.command("topic set alarms edge.priority=high");
    let commit = Member::outside("office").committing("reports", 1, "");
    assert_eq!(
        gateway.kafka().commit(&commit),
        kafka_wire::protocol::ErrorCode::NONE
    );
    fill_store(&gateway);
    assert_eq!(overwritten(&gateway), ["commands", "chatter"]);

    absent_subscriber(&gateway, "valve", "commands");
    (gateway.connect(&Hello::v3("app"))).publish_acked("commands", b"CLOSE");
    fill_store(&gateway);
    (gateway.connect(&kept_for("valve", 3600))).expect_message("commands", b"CLOSE", false);

    // A topic that outgrows a tenth of the log loses its oldest messages like any other.
    let mut shop = gateway.connect(&Hello::v5("shop"));
    (0..10).for_each(|_| _ = shop.publish_acked("orders", &vec![7; 200_000]));
    fill_store(&gateway);
    assert!(overwritten(&gateway).contains(&"orders"));
    assert!(!overwritten(&gateway).contains(&"alarms"));
}

#[test]
fn small_topics_that_central_lacks_stay() {
    let gateway = gateway_with("")
        .central(&reserved_address().to_string())
        .start();
    TOPICS.iter().for_each(|name| publish(&gateway, name, 3));
    gateway.command("topic set chatter edge.forward=false");
    fill_store(&gateway);
    assert_eq!(overwritten(&gateway), ["chatter"]);
}
