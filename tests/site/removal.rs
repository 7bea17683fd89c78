//! From a pair back to one gateway.

use test_support::gateway::on_terminal;
use test_support::gateways::{AGREED, Network, has, members, publish};
use test_support::{assert_contains, assert_contains_all, wait_until};

#[test]
fn the_removal_of_a_running_gateway_asks_on_a_terminal_and_warns_in_a_script() {
    let network = Network::new();
    let (first, _second) = network.pair("");
    let remove = ["site", "remove", "gw2"];
    let said = on_terminal(&network.data(1), &remove, "n");
    assert_contains_all(
        &said,
        &["gw2 still runs", "virtual address", "nothing was done"],
    );
    assert_eq!(members(&first).len(), 2);

    let out = first.run(&remove);
    assert!(out.status.success(), "{out:?}");
    assert_contains(&String::from_utf8_lossy(&out.stderr), "gw2 still runs");
    assert_contains(&String::from_utf8_lossy(&out.stdout), "gw2 is out");
}

#[test]
fn a_leader_that_is_stopped_first_is_removed_without_a_question_or_a_loss() {
    let network = Network::new();
    let (first, second) = network.pair("");
    publish(&first, "1");
    has(&second, &["1"]);
    first.stop();
    wait_until("the first gateway is away", AGREED, || {
        second.command("site status").contains(" away ")
    });
    let said = on_terminal(&network.data(2), &["site", "remove", "gw1"], "n");
    assert_eq!(said, "gw1 is out of the site\n");
    publish(&second, "2");
    has(&second, &["1", "2"]);
    wait_until("the status is OK", AGREED, || {
        second.run(&["status"]).status.success()
    });
}
