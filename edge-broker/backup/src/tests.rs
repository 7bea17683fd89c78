//! Backups that are cut, damaged or hostile, all made from the fixture.

use std::fs;

use bytes::Bytes;
use edge_site::state::State;
use serde_json::{Value, json};

use crate::format::{self, Kind, PartReader, PartWriter};
use crate::{RestoreAs, Target, check, restore};

const FIXTURE: &[u8] = include_bytes!("../../../tests/fixtures/backup-1.ebk");

type Parts = Vec<(Kind, Bytes)>;

/// The parts of the fixture, and the place after each one.
fn parts() -> (Parts, Vec<usize>) {
    let (mut reader, mut parts) = (PartReader::begin(FIXTURE).unwrap(), Parts::new());
    let mut ends = Vec::new();
    while let Ok(part) = reader.next() {
        parts.push(part);
        ends.push(reader.bytes as usize);
    }
    (parts, ends)
}

/// The fixture with other parts, and checksums that are right.
fn forged(change: impl FnOnce(&mut Parts)) -> Vec<u8> {
    let ((mut parts, _), mut bytes) = (parts(), Vec::new());
    change(&mut parts);
    let mut writer = PartWriter::begin(&mut bytes).unwrap();
    for (kind, content) in parts {
        writer.write(kind, &content).unwrap();
    }
    bytes
}

fn set_in_manifest(parts: &mut Parts, name: &str, value: u64) {
    let mut manifest: Value = serde_json::from_slice(&parts[0].1).unwrap();
    manifest[name] = json!(value);
    parts[0].1 = manifest.to_string().into();
}

fn refusal(bytes: &[u8]) -> String {
    check(bytes, &mut |_, _| {}).unwrap_err().message
}

#[test]
fn a_backup_that_is_cut_or_changed_anywhere_is_refused() {
    assert_eq!(forged(|_| {}), FIXTURE);
    check(FIXTURE, &mut |_, _| {}).unwrap();
    let around_heads = parts().1.into_iter().flat_map(|end| end - 6..end + 6);
    let places = (0..24)
        .chain(around_heads)
        .chain((0..FIXTURE.len()).step_by(61));
    for at in places.filter(|at| *at < FIXTURE.len()) {
        assert!(refusal(&FIXTURE[..at]).contains("cut short"), "{at}");
        let mut bytes = FIXTURE.to_vec();
        bytes[at] ^= 1 << (at % 8);
        refusal(&bytes);
    }
    assert!(refusal(&[FIXTURE, b"\n"].concat()).contains("follows the end mark"));
}

#[test]
fn a_part_that_is_left_out_is_missed() {
    let ends = parts().1;
    for pair in ends.windows(2) {
        refusal(&[&FIXTURE[..pair[0]], &FIXTURE[pair[1]..]].concat());
    }
    let without_frames = forged(|parts| parts.retain(|(kind, _)| *kind != Kind::Frames));
    assert!(refusal(&without_frames).contains("other messages than its end mark says"));
}

#[test]
fn a_later_format_asks_for_a_later_program() {
    let mut bytes = FIXTURE.to_vec();
    bytes[12] = 2;
    assert!(refusal(&bytes).ends_with("a newer version of edge-broker made it: format 2"));
}

#[test]
fn no_name_leads_out_of_the_folder_or_into_the_log() {
    let top = tempfile::tempdir().unwrap();
    let outside = top.path().join("outside");
    let names = ["../outside", "tls/../../outside", outside.to_str().unwrap()];
    let others = [
        "",
        ".",
        "tls//a",
        "a\nb",
        "identity",
        "slices/1/db",
        "admin.path",
    ];
    for name in names
        .into_iter()
        .chain(others)
        .chain(["site/swap", "restore.whole/a"])
    {
        let file = (Kind::File, format::encode_file(name, b"text").into());
        let bytes = forged(|parts| parts.insert(2, file));
        let mut target = Target::prepare(&top.path().join("data"), || Ok(true)).unwrap();
        let refused =
            restore(&bytes[..], &mut target, RestoreAs::Same, &mut |_, _| {}).unwrap_err();
        assert!(refused.message.contains("no backup may have"), "{name}");
        drop(target);
        assert_eq!(fs::read_dir(top.path()).unwrap().count(), 0, "{name}");
    }
}

#[test]
fn sizes_and_numbers_that_no_gateway_has_are_refused() {
    let huge_state = forged(|parts| set_in_manifest(parts, "state_bytes", 1 << 40));
    assert!(refusal(&huge_state).contains("the memory here allows"));
    let huge_part = [&FIXTURE[..16], b"L\xff\xff\xff\xff"].concat();
    assert!(refusal(&huge_part).contains("no valid kind or length"));
    let huge_offset = forged(|parts| {
        let mut state = State::decode(&parts[1].1).unwrap();
        state.topics.values_mut().next().unwrap().partitions[0].end = i64::MAX;
        parts[1].1 = state.encode();
        let bytes = parts[1].1.len() as u64;
        set_in_manifest(parts, "state_bytes", bytes);
    });
    assert!(refusal(&huge_offset).contains("the state is not valid"));
    let no_proposal = forged(|parts| parts.insert(2, (Kind::Proposal, "text".into())));
    assert!(refusal(&no_proposal).contains("the spool is not valid"));
    let frames_twice = forged(|parts| {
        let last = parts.len() - 2;
        parts.insert(last, parts[last].clone());
    });
    assert!(refusal(&frames_twice).contains("a frame is out of order"));
}

#[test]
fn a_later_restore_of_the_same_backup_jumps_further() {
    let (made_ms, jumps) = (1_800_000_000_000, restore::jumps);
    assert_eq!(jumps(made_ms, made_ms + 59_000), 1);
    assert_eq!(jumps(made_ms, made_ms + 3_600_000), 61);
    assert_eq!([jumps(made_ms, 0), jumps(0, made_ms)], [1, 1]);
    assert_eq!(jumps(made_ms, i64::MAX), 1 << 20);
}
