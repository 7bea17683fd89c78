//! Commands that destroy messages ask on a terminal, and scripts are not asked.

use super::books::expect_ledger;
use super::{absent_subscriber, publish};
use test_support::gateway::{Gateway, Setup, on_terminal};
use test_support::{assert_contains, reserved_address, scratch};

#[test]
fn topic_delete_asks_and_names_what_central_lacks() {
    let dir = scratch();
    let central = reserved_address().to_string();
    let gateway = Setup::on(dir.path()).central(&central).start();
    publish(&gateway, "plant/temp", 101);
    let said = on_terminal(dir.path(), &["topic", "delete", "mqtt"], "");
    let question = "delete mqtt and its 101 messages? Central lacks 101 of them. [y/N] ";
    assert_eq!(said, format!("{question}nothing was done\n"));
    assert_eq!(gateway.log("mqtt").len(), 101);
    let said = on_terminal(dir.path(), &["topic", "delete", "mqtt"], "y");
    assert_eq!(said, format!("{question}deleted mqtt\n"));
    expect_ledger(&gateway, &[("topic_deleted", 101)]);

    for name in ["sure", "script"] {
        gateway.ask(&["topic", "create", name]);
    }
    let said = on_terminal(dir.path(), &["topic", "delete", "sure", "--yes"], "n");
    assert_eq!(said, "deleted sure\n");
    assert_eq!(
        gateway.ask(&["topic", "delete", "script"]),
        "deleted script\n"
    );
}

#[test]
fn ending_a_session_or_revoking_a_device_asks() {
    let dir = scratch();
    let gateway = Gateway::start(dir.path());
    absent_subscriber(&gateway, "hmi", "plant/#");
    publish(&gateway, "plant/temp", 3);
    super::waits(&gateway, "hmi", 3);
    let said = on_terminal(dir.path(), &["kick", "hmi", "--forget"], "n");
    assert_contains(&said, "Messages that wait for it: 3. [y/N] nothing");
    super::waits(&gateway, "hmi", 3);
    gateway.ask(&["device", "add", "press-7"]);
    let said = on_terminal(dir.path(), &["device", "revoke", "press-7"], "n");
    assert!(said.ends_with("[y/N] nothing was done\n"), "{said}");
    assert_eq!(
        gateway.ask(&["device", "revoke", "press-7"]),
        "revoked press-7\n"
    );
}
