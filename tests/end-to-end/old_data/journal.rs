//! The fixture of lone messages, whose gateway was killed.
//!
//! It has packs in a sealed slice and in the newest one, large frames between them, and a journal
//! with new entries in front of those of an earlier lap.

use std::path::Path;

use serde_json::json;
use test_support::gateway::Gateway;
use test_support::journal;
use test_support::mqtt::{Hello, SOON};
use test_support::{load, wait_until};

use super::archive::{after_a_boot, notes, save_notes};

const CONFIG: &str = "[storage]\nslice_bytes = \"1MiB\"\ncompression = \"none\"\n\
    [topics]\n\"retention.ms\" = -1";
const MESSAGES: usize = 700;

fn start(folder: &Path) -> Gateway {
    after_a_boot(&folder.join("data")).config(CONFIG).start()
}

/// Some take several blocks of the journal, and a few are too large for it or for a pack.
fn message(number: usize) -> String {
    let repeats = match number {
        100 | 650 => 800,
        _ if number % 10 == 9 => 90,
        _ => 5,
    };
    format!("{number} {}", load::value(0, 0, 100).repeat(repeats))
}

pub fn write(folder: &Path) {
    let gateway = start(folder);
    let data = folder.join("data");
    let mut device = gateway.connect(&Hello::v3("press"));
    let mut others = Vec::new();
    for number in 0..MESSAGES {
        if number % 50 == 0 {
            others.extend(journal::fill(&gateway, &data, "other"));
        }
        device.publish_acked("count", message(number).as_bytes());
    }
    wait_until("the first slice is sealed", SOON, || {
        journal::files(&data).len() == 1
    });
    others.extend(journal::fill(&gateway, &data, "other"));
    gateway.kill9();
    save_notes(folder, &json!(others));
}

pub fn check(folder: &Path) {
    let others: Vec<String> = serde_json::from_value(notes(folder)).unwrap();
    assert!(journal::find(&folder.join("data"), others.last().unwrap()).is_some());
    for starts in 0..2 {
        let gateway = start(folder);
        let log = gateway.log("mqtt");
        let values = |key| {
            log.iter()
                .filter(move |it| it.key == key)
                .map(|it| it.value.clone())
        };
        assert!(values("count").eq((0..MESSAGES).map(message)));
        assert_eq!(Vec::from_iter(values("other")), others);
        let ack = gateway
            .connect(&Hello::v5("press"))
            .publish_acked("new", b"1");
        let offset = MESSAGES + others.len() + starts;
        assert_eq!(ack.user("edge-offset"), Some(&*offset.to_string()));
        assert_eq!(gateway.status()["ledger"]["lost"], 0);
    }
}
