//! Files in UTF-16 that are cut within a letter.

use std::fs;

use test_support::gateway::Gateway;
use test_support::{assert_contains_all, scratch, secret_file};

#[test]
fn a_file_that_is_cut_within_a_letter_is_refused() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let file = secret_file(&dir.path().join("cut"), "");
    let name = file.to_str().unwrap();
    let table = "time,topic,value\n2026-11-21,hall/a,20\n2026-11-21,hall/b,21.55";
    for (text, command, place) in [
        (table, &["import", "messages", name][..], "line 3"),
        (
            "secret",
            &["user", "add", "a", "--password-file", name],
            name,
        ),
        ("# a remark", &["check-config", name], name),
    ] {
        let marked = format!("\u{feff}{text}");
        let bytes = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
        fs::write(&file, &bytes[..bytes.len() - 1]).unwrap();
        assert_contains_all(&gateway.refusal(command), &["UTF-16 is cut", place]);
        fs::write(&file, bytes).unwrap();
        gateway.ask(command);
    }
    assert_eq!(gateway.values("mqtt"), ["20", "21.55"]);
}
