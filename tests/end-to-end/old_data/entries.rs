//! The entries of format level 11 in a data folder, decoded without a gateway.
//!
//! A client cannot see every field of an entry, or whether it came from a checkpoint. So the writer
//! of a fixture saves what it has decoded, and each later version has to decode the same.

use std::path::Path;

use edge_log::{Entry, EntryKind, Frame, Item, SledDisk, Store, StoreConfig};
use edge_site::control::Control;
use edge_site::state::{
    Acknowledged, ClientChange, Deliveries, DeliveryChange, SpoolReceipt, State,
};
use edge_site::{Late, LogPosition, RecordBatch};
use kafka_wire::CopyVerdict;
use serde_json::{Value, json};

/// The folder of a fixture's gateways that were killed, and so replay their frames.
pub const KILLED: &str = "killed";
/// The folder of their copies that were stopped in order, and so have the state in a checkpoint.
pub const STOPPED: &str = "stopped";

/// The file beside a data folder that has its decoded entries.
const EXTENSION: &str = "entries.json";

/// Saves the decoded entries of a gateway that has ended.
pub fn save(data: &Path) {
    let text = format!("{:#}\n", decode(data));
    std::fs::write(data.with_extension(EXTENSION), text).unwrap();
}

/// Fails unless the entries are decoded as they were saved, and each of the kinds is in its place.
/// The places are `checkpoint`, the `covered` frames up to it, and the `replayed` ones after it.
pub fn check(data: &Path, place: &str, kinds: &[&str]) {
    let saved = std::fs::read(data.with_extension(EXTENSION)).unwrap();
    let saved: Value = serde_json::from_slice(&saved).unwrap();
    assert_eq!(decode(data), saved, "{data:?} is decoded differently");
    let found = saved[place].as_array().unwrap();
    for kind in kinds {
        let is_there = found.iter().any(|entry| entry["kind"] == *kind);
        assert!(is_there, "{data:?} has no {kind} in {place}: {saved:#}");
    }
}

fn decode(data: &Path) -> Value {
    let disk = SledDisk::view(data).unwrap();
    let (store, recovery) = Store::open(disk, StoreConfig::default()).unwrap();
    let checkpoint = recovery.checkpoint.unwrap();
    let state = State::decode(&checkpoint.data).unwrap();
    let mut covered = Vec::new();
    let mut replayed = Vec::new();
    let end = recovery.last_index + 1;
    let mut next = 1;
    while next < end {
        let left = store.reader().frames_left(next, end, 1 << 20).unwrap();
        for entry in &left.entries {
            if entry.index <= checkpoint.index {
                covered.extend(of_frame(entry));
            } else {
                replayed.extend(of_frame(entry));
            }
        }
        next = left.next_index;
    }
    json!({ "checkpoint": of_state(&state), "covered": covered, "replayed": replayed })
}

fn of_frame(entry: &Entry) -> Vec<Value> {
    let mut found = Vec::new();
    if entry.kind != EntryKind::Normal || entry.data.is_empty() {
        return found;
    }
    for item in Frame::decode(entry.data.clone()).unwrap().items() {
        match item {
            Item::Control(bytes) => found.extend(of_control(&Control::decode(&bytes).unwrap())),
            Item::Batch { batch, .. } => match RecordBatch::parse(batch).unwrap().copy_verdict() {
                CopyVerdict::Open => {}
                CopyVerdict::Withheld => found.push(json!({ "kind": "withheld" })),
                CopyVerdict::Published => found.push(json!({ "kind": "published" })),
            },
        }
    }
    for one in &mut found {
        one["frame"] = entry.index.into();
    }
    found
}

fn of_control(control: &Control) -> Vec<Value> {
    match control {
        Control::Late(late) => vec![of_late(late)],
        Control::Thinned { starts, loss } => {
            let starts = starts.iter().map(|(tp, start)| json!([tp, start]));
            let loss = loss.map(|cause| cause.as_str());
            vec![json!({ "kind": "thinned", "starts": Vec::from_iter(starts), "loss": loss })]
        }
        Control::Client { client, changes } => {
            let mut found = Vec::new();
            for change in changes {
                if let ClientChange::Delivery(change) = change {
                    found.push(of_change(change));
                }
            }
            of_client(client, found)
        }
        _ => Vec::new(),
    }
}

fn of_late(late: &Late) -> Value {
    json!({
        "kind": "late",
        "proposal": late.proposal,
        "seen": late.seen,
        "accepted_ms": late.accepted_ms,
        "clock_behind_ms": late.clock_behind_ms,
    })
}

fn of_change(change: &DeliveryChange) -> Value {
    match change {
        DeliveryChange::Acknowledged(acknowledged) => of_acknowledged(acknowledged),
        DeliveryChange::Ending(filter) => json!({ "kind": "ended", "filter": filter }),
        DeliveryChange::Received { receipt, age_ms } => {
            json!({ "kind": "receipt", "receipt": of_receipt(receipt), "age_ms": age_ms })
        }
        DeliveryChange::Resending {
            frames,
            seen,
            wills,
        } => json!({ "kind": "resent", "frames": frames, "seen": seen, "wills": wills }),
        DeliveryChange::Corrected(noted_in) => json!({ "kind": "corrected", "noted_in": noted_in }),
        DeliveryChange::Began { filter, frames } => {
            json!({ "kind": "began", "filter": filter, "frames": frames })
        }
    }
}

fn of_state(state: &State) -> Vec<Value> {
    let mut found = Vec::new();
    for (client, session) in state.clients.iter() {
        if let Some(deliveries) = &session.deliveries {
            found.extend(of_client(client, of_deliveries(deliveries)));
        }
    }
    if state.clients.last_early_delivery() > 0 {
        found.push(json!({ "kind": "stray", "frame": state.clients.last_early_delivery() }));
    }
    for (tp, kept_from) in state.starts() {
        let start = state.partition(tp).unwrap().start;
        if kept_from < start {
            found.push(json!({ "kind": "thinned", "partition": tp, "kept": [kept_from, start] }));
        }
    }
    found
}

fn of_deliveries(deliveries: &Deliveries) -> Vec<Value> {
    let mut found = Vec::from_iter(deliveries.acknowledged.iter().map(of_acknowledged));
    for ended in &deliveries.ended {
        found.push(json!({
            "kind": "ended",
            "filter": ended.filter,
            "options": ended.subscribed.options,
            "frames": [ended.subscribed.since, ended.until],
        }));
    }
    for logged in &deliveries.receipts {
        found.push(json!({
            "kind": "receipt",
            "receipt": of_receipt(&logged.receipt),
            "received_ms": logged.received_ms,
            "noted_in": logged.noted_in,
        }));
    }
    if let Some(resent) = &deliveries.resent {
        found.push(json!({
            "kind": "resent",
            "frames": resent.frames,
            "gateways": resent.gateways,
            "connected_ms": resent.connected_ms,
            "noted_in": resent.noted_in,
            "wills": resent.wills,
        }));
    }
    found
}

fn of_client(client: &str, mut found: Vec<Value>) -> Vec<Value> {
    for one in &mut found {
        one["client"] = client.into();
    }
    found
}

fn of_acknowledged(acknowledged: &Acknowledged) -> Value {
    let position = |at: &LogPosition| json!([at.frame, at.partition, at.offset]);
    let open = Vec::from_iter(acknowledged.open.iter().map(position));
    json!({ "kind": "acknowledged", "next": position(&acknowledged.next), "open": open })
}

fn of_receipt(receipt: &SpoolReceipt) -> Value {
    json!({
        "gateway": receipt.gateway,
        "proposals": receipt.proposals,
        "filters": receipt.filters,
        "position": receipt.position,
    })
}
