//! Stored forms: of this gateway, of Mosquitto, and lines that are none.

use super::*;

/// Made by mosquitto_passwd 2.0.11; the last is argon2's own example in its reference program.
const OF_OTHERS: [(&str, &str); 4] = [
    (
        "secret",
        "$7$101$SLWoIlYeREGRg/j7$PpdZoyXUE78F8mg4QTindt1khjg2qEycQreitormerW9hjGmUj2xiR1SqLb51\
         +UE+m25pW8kVMvGB7dC8Gr58A==",
    ),
    (
        "secret",
        "$6$jM1kYVxr0o8TlXCZ$EMLMsX66R+oLXll1hYUsPmoNxD4W+uNRb2Szrd38DB9Npww4GBtPOSfyL5r6E9HD56\
         LnrQXUBtVQ8YLdf/EGeg==",
    ),
    (
        "secret",
        "$7$3000$0NO7nvhW3/Wex2mH$+5wLr7KIvZ8HwS2qehf/9ICxMtxVXeWOMhbZwwBKsBX4RT6q9/tFalXKMsldk\
         8bONUkjtl46gIBQjBVO9OHk0w==",
    ),
    (
        "password",
        "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4",
    ),
];

#[test]
fn passwords_of_mosquittos_files_are_checked() {
    for (password, text) in OF_OTHERS {
        let stored: Stored = text.parse().unwrap();
        assert!(stored.check(password.as_bytes()), "{text}");
        for wrong in ["", "Secret", "secret ", "passwore"] {
            assert!(!stored.check(wrong.as_bytes()), "{wrong} {text}");
        }
        assert_eq!(stored.to_string().parse(), Ok(stored), "{text}");
    }
}

#[test]
fn a_stored_password_reads_back_and_checks() {
    let drawn = Stored::drawn("k7qm2", [1; 16]).unwrap();
    let chosen = Stored::chosen("k7qm2", [2; 16]).unwrap();
    assert!(!drawn.is_slow() && chosen.is_slow());
    for stored in [drawn, chosen] {
        let json = serde_json::to_string(&stored).unwrap();
        let again: Stored = serde_json::from_str(&json).unwrap();
        assert_eq!(again, stored);
        assert!(again.check(b"k7qm2") && !again.check(b"k7qm3"));
        assert!(!format!("{stored:?}").contains(&BASE64.encode(&stored.hash)));
    }
}

#[test]
fn a_drawn_password_keeps_all_random_bits() {
    let passwords = (0..128).map(|bit| draw((1_u128 << bit).to_be_bytes()));
    let mut passwords: Vec<String> = passwords.chain([draw([0; 16])]).collect();
    assert!(passwords.iter().all(|password| password.len() == 26));
    passwords.sort();
    passwords.dedup();
    assert_eq!(passwords.len(), 129);
}

/// A line may come from anywhere: none may cost minutes or gigabytes.
#[test]
fn hostile_lines_are_refused() {
    let hash = "A".repeat(86);
    let cases = [
        "",
        "secret",
        "$",
        "$7$",
        "$1$abc$def",
        "$7$0$c29tZXNhbHQ$HASH",
        "$7$4294967295$c29tZXNhbHQ$HASH",
        "$7$-1$c29tZXNhbHQ$HASH",
        "$7$101$$HASH",
        "$7$101$c2Fs$HASH",
        "$7$101$c29tZXNhbHQ$",
        "$7$101$c29tZXNhbHQ$YWJj",
        "$7$101$c29tZXNhbHQ$HASH$HASH",
        "$6$c29tZXNhbHQ",
        "$6$ä$HASH",
        "$argon2id$v=19$m=4294967295,t=1,p=1$c29tZXNhbHQ$HASH",
        "$argon2id$v=19$m=65536,t=4000000000,p=1$c29tZXNhbHQ$HASH",
        "$argon2id$v=19$m=8,t=1,p=16777215$c29tZXNhbHQ$HASH",
        "$argon2id$v=19$m=256,t=0,p=1$c29tZXNhbHQ$HASH",
        "$argon2id$v=16$m=256,t=2,p=1$c29tZXNhbHQ$HASH",
        "$argon2id$v=19$m=256,t=2,p=1,x=1$c29tZXNhbHQ$HASH",
        "$argon2i$v=19$m=256,t=2,p=1$c29tZXNhbHQ$HASH",
    ];
    for case in cases {
        let line = case.replace("HASH", &hash);
        assert!(line.parse::<Stored>().is_err(), "{case}");
    }
    let good = "$7$101$c29tZXNhbHQ$HASH".replace("HASH", &hash);
    good.parse::<Stored>().unwrap();
}
