//! What the plant's owner finds at each destination once the clients have stopped.

use std::collections::BTreeSet;

use super::company::Company;
use super::floor::Floor;
use crate::machine::Machine;
use crate::owner::{Guarantee, has_readings, sees};

/// Acknowledged messages, by their ids.
#[derive(Default)]
struct Sent {
    all: Vec<String>,
    /// Those that their client has sent only once.
    once: Vec<String>,
}

impl Sent {
    fn by(floor: &Floor, clients: &[&str]) -> Sent {
        let mut sent = Sent::default();
        for client in clients {
            let repeated = floor.said(client, "repeated");
            for id in floor.said(client, "acked") {
                if !repeated.contains(&id) {
                    sent.once.push(id.clone());
                }
                sent.all.push(id);
            }
        }
        sent
    }

    /// The gateway stores a tank's reading once, however often it is sent.
    fn and_by_tanks(mut self, floor: &Floor) -> Sent {
        for tank in &floor.tanks {
            self.all.extend(tank.diary().readings);
            self.once.extend(tank.diary().readings);
        }
        self
    }

    #[track_caller]
    fn is_at(&self, destination: &str, guarantee: Guarantee, lines: impl Fn() -> Vec<String>) {
        let arrived = || ids(&lines());
        has_readings(destination, Guarantee::AtLeastOnce, &self.all, arrived);
        has_readings(destination, guarantee, &self.once, arrived);
    }
}

/// The first id in each line that has one.
fn ids(lines: &[String]) -> Vec<String> {
    let id_in = |line: &String| {
        let mut words = line.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
        words.find(|it| it.starts_with("id-")).map(str::to_owned)
    };
    lines.iter().filter_map(id_in).collect()
}

/// Checks the destinations within the plant, and the ERP.
pub fn assert_work_is_done(floor: &Floor, company: &Company) {
    let readings = Sent::by(floor, &["press1"]).and_by_tanks(floor);
    readings.is_at("Connect's file", Guarantee::AtLeastOnce, || floor.sunk());
    let jobs = Sent::by(floor, &["planner"]);
    jobs.is_at("the workers", Guarantee::AtLeastOnce, || floor.done_jobs());
    let orders = Sent::by(floor, &["scanner"]);
    orders.is_at("the ERP", Guarantee::ExactlyOnce, || company.erp.printed());

    floor.assert_fan_and_panel_follow();
    assert_eq!(floor.tanks[0].diary().commands, floor.valve);
    assert_eq!(floor.tanks[1].diary().commands, [""; 0]);
}

/// Checks that each of the gateway's dead letters is the repeat of an order. Returns their number.
pub fn assert_letters_are_repeats(printed: &str, company: &Company) -> usize {
    let letters = Vec::from_iter(printed.lines().map(str::to_owned));
    let refused = ids(&letters);
    assert!(refused.contains(&"id-scanner-3".to_owned()), "{printed}");
    let stored = BTreeSet::from_iter(company.erp.printed());
    assert!(refused.iter().all(|it| stored.contains(it)), "{printed}");
    refused.len()
}

/// Checks central and the archive, and returns the number of readings and orders.
pub fn assert_all_is_forwarded(floor: &Floor, company: &Company, gateway: &Machine) -> usize {
    let readings = Sent::by(floor, &["press1", "press2"]).and_by_tanks(floor);
    let orders = Sent::by(floor, &["scanner"]);
    let garbled = Sent::by(floor, &["press2"]);
    for (topic, sent, guarantee) in [
        ("mqtt", &readings, Guarantee::ExactlyOnce),
        ("orders", &orders, Guarantee::ExactlyOnce),
        // Only the edit lets this topic leave the site.
        ("unreadable", &garbled, Guarantee::AtLeastOnce),
    ] {
        let central = || company.at_central(topic);
        sent.is_at(&format!("{topic} at central"), guarantee, central);
        let archive = || {
            let mut export = gateway.shell(&format!(
                "edge-broker uplink flush lake && edge-broker export {topic} --archive lake"
            ));
            let text = test_support::tools::stdout_of(&mut export);
            text.lines().map(str::to_owned).collect()
        };
        sent.is_at(&format!("{topic} in the archive"), guarantee, archive);
    }
    assert!(company.at_central("jobs").is_empty());

    sees("the alarms at central", || {
        let alarms = company.at_central("alarms");
        let is_whole = alarms == floor.expected("true", "false");
        is_whole.then_some(()).ok_or(format!("{alarms:?}"))
    });
    let mut commands = company.at_central("mqtt");
    commands.retain(|it| it == "ON" || it == "OFF");
    assert_eq!(commands, floor.expected("ON", "OFF"));
    readings.all.len() + orders.all.len()
}
