//! A file that Mosquitto 2.0.11 wrote, older and newer ones, and damaged ones.

use super::*;

/// Two clients with messages waiting, one of a shared subscription, and two retained messages.
const FILE: &[u8] = include_bytes!("../../../../tests/fixtures/mosquitto-2.0.11.db");

#[test]
fn a_file_of_mosquitto_says_who_gets_which_message() {
    let found = read(FILE).unwrap();
    assert!(found.is_final);
    let clients = found
        .clients
        .iter()
        .map(|one| (one.id, one.expiry_s, one.ends_s > 0));
    let expected = [
        ("hmi", u32::MAX, false),
        ("panel", 3600, true),
        ("shared", 3600, true),
    ];
    assert_eq!(clients.collect::<Vec<_>>(), expected);
    let subscriptions = found.subscriptions.iter();
    let subscriptions = subscriptions.map(|one| (one.client, one.filter, one.options, one.id));
    let expected = [
        ("hmi", "house/#", 1, 0),
        ("panel", "house/+/lamp", 2 | 8, 7),
        ("hmi", "/lead", 1, 0),
    ];
    assert_eq!(subscriptions.collect::<Vec<_>>(), expected);
    let waiting = |client| {
        let waiting = found.in_flight.iter().filter(|one| one.client == client);
        let payload = |one: &InFlight| found.messages[&one.message].payload;
        waiting.map(payload).collect::<Vec<_>>()
    };
    assert_eq!(waiting("hmi"), [&b"on"[..], b"off", b"lead", b"zero"]);
    assert_eq!(waiting("panel"), [&b"on"[..], b"off"]);
    let retained = found.retained.iter().map(|id| &found.messages[id]);
    let retained: Vec<_> = retained.collect();
    assert_eq!(
        (retained[0].topic, retained[1].topic),
        ("house/hall/lamp", "other")
    );
    assert_eq!(
        (retained[0].sender, retained[0].qos, retained[0].retain),
        ("dev7", 1, true)
    );
    assert!(retained[0].properties.ends_with(b"\x26\x00\x01a\x00\x01b"));
    let off = &found.messages[&found.in_flight[1].message];
    assert!((off.qos, off.retain) == (2, false) && off.expires_s > 1_700_000_000);
}

/// A file with these parts.
fn file(version: u32, parts: &[(u32, &[u8])]) -> Vec<u8> {
    let mut file = [&MAGIC[..], &[0; 4], &version.to_be_bytes()].concat();
    for (kind, content) in parts {
        file.extend(kind.to_be_bytes());
        file.extend((content.len() as u32).to_be_bytes());
        file.extend(*content);
    }
    file
}

#[test]
fn version_5_has_clients_without_users() {
    let client = [&[0; 8][..], &60_u32.to_be_bytes(), &[0, 9, 0, 3], b"hmi"].concat();
    let file = file(5, &[(77, b"unknown"), (6, &client)]);
    let expected = Client {
        id: "hmi",
        expiry_s: 60,
        ends_s: 0,
        is_bridge: false,
    };
    assert_eq!(read(&file).unwrap().clients, [expected]);
}

#[test]
fn other_files_are_refused_with_a_remedy() {
    let refusal = |file: &[u8]| read(file).unwrap_err();
    assert_eq!(refusal(b"SQLite format 3\0"), Unreadable::Foreign);
    assert_eq!(refusal(b""), Unreadable::Foreign);
    let old = refusal(&file(4, &[]));
    assert!(old.to_string().ends_with("this is version 4"), "{old}");
    assert!(old.remedy().contains("Mosquitto 2"));
    assert_ne!(old.remedy(), refusal(&file(7, &[])).remedy());
    assert_eq!(refusal(&FILE[..FILE.len() - 1]), Unreadable::Damaged(833));
    // A text that is said to be longer than all that is there.
    let mut long = file(6, &[(6, &[0xff; 24])]);
    assert_eq!(refusal(&long), Unreadable::Damaged(51));
    long[27..31].fill(0xff);
    assert_eq!(refusal(&long), Unreadable::Damaged(31));
}

#[test]
fn whatever_a_file_holds_it_is_read_or_refused() {
    for length in 0..FILE.len() {
        let _ = read(&FILE[..length]);
    }
    let mut random = fastrand::Rng::with_seed(1);
    let mut read_all = 0;
    for _ in 0..20_000 {
        let mut file = FILE.to_vec();
        for _ in 0..random.usize(1..4) {
            let at = random.usize(..file.len());
            file[at] = random.u8(..);
        }
        read_all += u32::from(read(&file).is_ok());
    }
    assert!((1000..19_000).contains(&read_all), "{read_all}");
}
