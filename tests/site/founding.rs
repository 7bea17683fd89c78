//! Clients that have been connected since before their gateway founded its site.

use rustix::process::Signal;
use test_support::gateway::Gateway;
use test_support::gateways::{Network, all_may_fail, found, sees_lead};
use test_support::mqtt::{Client, Hello};

/// Connects a client with a retained will, and publishes its birth.
fn announce(gateway: &Gateway, id: &str, topic: &str) -> Client {
    let mut client = gateway.connect(&Hello::v3(id).will(topic, "offline", 1, true));
    client.retain_acked(topic, b"online");
    client
}

#[test]
fn their_old_wills_do_not_overwrite_their_births_at_the_partner() {
    let network = Network::new();
    let referee = network.referee();
    let [first, second] = network.singles(&format!("referee = \"{}\"\n", referee.address));
    let old = [("plug", "status/plug"), ("flows-1", "status/flows")];
    let new = [("plug", "status/plug"), ("flows-2", "status/flows")];
    let old = old.map(|(id, topic)| announce(&first, id, topic));
    // This one does not return, and its will comes after the others have been judged.
    let last = announce(&first, "last", "status/last");
    found([&first, &second]);
    all_may_fail(&second, 2);

    first.signal(Signal::STOP);
    sees_lead(&second, "gw2");
    let _new = new.map(|(id, topic)| announce(&second, id, topic));
    let mut panel = second.connect(&Hello::v3("panel"));
    panel.subscribe(&[("status/#", 1)]);
    drop(old);
    first.signal(Signal::CONT);
    all_may_fail(&second, 2);
    drop(last);

    let offline = std::iter::repeat_with(|| panel.receive()).find(|it| it.1 == b"offline");
    assert_eq!(offline.unwrap().0, "status/last");
}
