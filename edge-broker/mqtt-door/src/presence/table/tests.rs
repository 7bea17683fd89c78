//! The table of presence beside a log that takes or refuses everything.

use super::*;
use crate::config::MqttConfig;

const OWN: u64 = 1;
const OTHER: u64 = 2;

/// A table, its clock, and the outcome of its writes.
struct Gateway {
    table: Table,
    view: SiteView,
    now_ms: u64,
    outcome: Outcome,
}

fn topic(client: &str) -> Bytes {
    format!("p/{client}").into()
}

fn policy(template: &str) -> Option<Policy> {
    let mqtt = MqttConfig {
        presence_topic: template.into(),
        presence_keep_s: 1000,
        presence_offline_max: 3,
        ..MqttConfig::default()
    };
    Policy::of(&mqtt, "").unwrap()
}

impl Gateway {
    fn new() -> Gateway {
        let mut table = Table::default();
        table.set_policy(policy("p/{client}"));
        let view = SiteView {
            own: OWN,
            is_current: true,
            members: vec![OWN, OTHER],
            ..SiteView::default()
        };
        Gateway {
            table,
            view,
            now_ms: 0,
            outcome: Outcome::Stored,
        }
    }

    fn connect(&mut self, client: &str, door: Door) {
        let id = client.as_bytes();
        self.table.handle_connect(&topic(client), door, id, None, 0);
    }

    fn leave(&mut self, client: &str) {
        let reason = OfflineReason::Closed;
        (self.table).handle_leave(&topic(client), reason, self.now_ms, 0);
    }

    fn logged(&mut self, client: &str, is_online: bool, gateway: u64) {
        let mark = Mark {
            is_online,
            gateway,
            ran_ms: self.now_ms,
            user: None,
        };
        (self.table).handle_logged(&topic(client), client.as_bytes(), Some(mark));
    }

    /// Lets time pass, and returns what the table then writes, in the order for each client.
    fn after(&mut self, ms: u64) -> Vec<String> {
        self.now_ms += ms;
        let now = Now {
            mono_ms: self.now_ms,
            ran_ms: self.now_ms,
            wall_ms: 0,
        };
        let mut said = Vec::new();
        loop {
            let writes = self.table.poll(now, self.view.clone());
            if writes.is_empty() {
                said.sort_by_key(|line: &String| line.split(' ').next().map(String::from));
                return said;
            }
            for write in writes {
                let state = match write.update.as_ref().map(|it| it.reason) {
                    Some(Some(reason)) => format!("{reason:?}"),
                    Some(None) => "online".to_owned(),
                    None => "cleared".to_owned(),
                };
                said.push(format!("{} {state}", write.client.escape_ascii()));
                if self.outcome == Outcome::Stored {
                    let mark = write.update.clone().map(|it| it.mark);
                    self.table.handle_logged(&write.topic, &write.client, mark);
                }
                self.table.handle_outcome(write, self.outcome, self.now_ms);
            }
            self.table.handle_settled();
        }
    }
}

const NOTHING: [&str; 0] = [];

#[test]
fn a_client_goes_offline_after_the_delay_and_is_cleared_in_the_end() {
    let mut gateway = Gateway::new();
    gateway.connect("a", Door::Mqtt);
    assert_eq!(gateway.after(0), ["a online"]);
    gateway.leave("a");
    assert_eq!(gateway.after(4999), NOTHING);
    gateway.connect("a", Door::Mqtt);
    assert_eq!(gateway.after(60_000), NOTHING);
    gateway.leave("a");
    assert_eq!(gateway.after(5000), ["a Closed"]);
    assert_eq!(gateway.after(999_000), NOTHING);
    assert_eq!(gateway.after(1000), ["a cleared"]);
    assert!(gateway.table.is_empty() && gateway.table.held_bytes() == 0);
}

#[test]
fn a_gateway_ends_no_online_but_its_own() {
    let mut gateway = Gateway::new();
    gateway.connect("a", Door::Mqtt);
    gateway.after(0);
    gateway.leave("a");
    gateway.logged("a", true, OTHER);
    gateway.view.is_grace_over = true;
    assert_eq!(gateway.after(60_000), NOTHING);
    gateway.view.leads = true;
    assert_eq!(gateway.after(1000), NOTHING);
    gateway.view.lost = vec![OTHER];
    assert_eq!(gateway.after(1000), ["a GatewayLost"]);
}

#[test]
fn an_online_from_before_the_start_waits_for_its_client() {
    let mut gateway = Gateway::new();
    gateway.logged("back", true, OWN);
    gateway.logged("dead", true, OWN);
    gateway.connect("back", Door::Mqtt);
    assert_eq!(gateway.after(0), ["back online"]);
    (gateway.view.is_grace_over, gateway.view.is_current) = (true, false);
    assert_eq!(gateway.after(120_000), NOTHING);
    gateway.view.is_current = true;
    assert_eq!(gateway.after(1000), ["dead GatewayLost"]);
}

#[test]
fn a_false_offline_is_corrected_but_two_gateways_do_not_quarrel() {
    let mut gateway = Gateway::new();
    gateway.connect("a", Door::Device);
    gateway.after(0);
    gateway.logged("a", true, OTHER);
    assert_eq!(gateway.after(1000), NOTHING);
    gateway.logged("a", false, OTHER);
    assert_eq!(gateway.after(0), ["a online"]);
    gateway.logged("a", false, OTHER);
    assert_eq!(gateway.after(4000), NOTHING);
    assert_eq!(gateway.after(1000), ["a online"]);
}

#[test]
fn refused_messages_come_later_and_their_number_is_bounded() {
    let mut gateway = Gateway::new();
    gateway.outcome = Outcome::Refused;
    gateway.connect("stays", Door::Mqtt);
    for client in ["a", "b", "c", "d", "e"] {
        gateway.connect(client, Door::Mqtt);
        gateway.after(1000);
        gateway.leave(client);
    }
    assert_eq!(
        (gateway.table.entries.len(), gateway.table.take_evicted()),
        (4, 2)
    );
    gateway.outcome = Outcome::Stored;
    let said = gateway.after(5000).join(", ");
    let all = "c online, c Closed, d online, d Closed, e online, e Closed, stays online";
    assert_eq!(said, all);
}

#[test]
fn the_oldest_offline_messages_make_room() {
    let mut gateway = Gateway::new();
    gateway.logged("oldest", false, OWN);
    gateway.logged("foreign", false, OTHER);
    gateway.after(1000);
    for client in ["a", "b", "c", "d"] {
        gateway.logged(client, false, OWN);
    }
    let said = gateway.after(1000);
    assert!(said.len() == 2 && said[1] == "oldest cleared", "{said:?}");
    assert_eq!(
        (gateway.table.entries.len(), gateway.table.take_evicted()),
        (4, 2)
    );
}

#[test]
fn messages_under_a_former_topic_are_cleared() {
    let mut gateway = Gateway::new();
    gateway.connect("a", Door::Mqtt);
    gateway.logged("foreign", true, OTHER);
    gateway.after(0);
    gateway.table.set_policy(policy("q/{client}"));
    assert_eq!(gateway.after(1000), ["a cleared"]);
    gateway.leave("a");
    assert_eq!(gateway.after(60_000), NOTHING);
    assert_eq!(gateway.table.entries.len(), 1);
}

#[test]
fn the_limit_counts_the_offline_messages_that_were_stored_last() {
    let mut gateway = Gateway::new();
    let clients = ["a", "b", "c", "d"];
    for client in clients {
        gateway.connect(client, Door::Mqtt);
    }
    gateway.after(0);
    for client in clients {
        gateway.now_ms += 1000;
        gateway.leave(client);
        gateway.logged(client, false, OWN);
    }
    assert_eq!(gateway.after(0), ["a cleared"]);
}
