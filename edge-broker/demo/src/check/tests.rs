//! A small language: two devices send, then things happen to what they sent.

use load_generator::book::{Book, Sent};
use load_generator::{Id, Script};

use super::{Count, Destination, Findings, Found, Missing, Stored, check};
use crate::payloads::{PayloadDigest, Payloads, payload_digest};

const PAYLOADS: Payloads = Payloads { seed: 7 };

/// A message as it was sent.
fn payload(id: Id) -> Vec<u8> {
    PAYLOADS.message(id).1
}

/// Two devices, three acknowledged messages each, found everywhere.
fn world() -> (Book, Found) {
    let mut book = Book::new(2);
    let mut log = Vec::new();
    for n in 0..3 {
        for device in 0..2 {
            let (times, acked) = (1, true);
            book.devices[device as usize].push(Sent { times, acked });
            log.push(payload_digest(&payload((device, n))));
        }
    }
    let log = vec![log];
    let found = Found {
        origin: Stored {
            destination: Destination::Log,
            partitions: log.clone(),
        },
        copy: Stored {
            destination: Destination::Central,
            partitions: log,
        },
    };
    (book, found)
}

/// The only partition of the log.
fn log(found: &mut Found) -> &mut Vec<PayloadDigest> {
    &mut found.origin.partitions[0]
}

/// The same of central.
fn central(found: &mut Found) -> &mut Vec<PayloadDigest> {
    &mut found.copy.partitions[0]
}

fn expected() -> Findings {
    Findings {
        acked: 6,
        origin: Count {
            destination: Destination::Log,
            messages: 6,
        },
        copy: Count {
            destination: Destination::Central,
            messages: 6,
        },
        ..Findings::default()
    }
}

#[test]
fn everything_found_once_passes() {
    let (book, found) = world();
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!(findings, expected());
    assert!(findings.pass());
}

#[test]
fn an_acked_id_missing_in_the_log_is_named_and_fails() {
    let (book, mut found) = world();
    log(&mut found).remove(3);
    let findings = check(&book, &PAYLOADS, &found);
    let (message, destination) = ((1, 1), Destination::Log);
    let id = PAYLOADS.id(message);
    let missing = vec![Missing {
        id,
        message,
        destination,
    }];
    assert!(!findings.pass());
    let text = format!("{id:016x} (press02, message 1) is not in the log");
    assert_eq!(missing[0].to_string(), text);
    assert_eq!(
        findings,
        Findings {
            origin: Count {
                destination: Destination::Log,
                messages: 5
            },
            copy: Count {
                destination: Destination::Central,
                messages: 6
            },
            lost: 1,
            missing,
            ..expected()
        }
    );
}

#[test]
fn an_acked_id_missing_in_central_fails() {
    let (book, mut found) = world();
    central(&mut found).pop();
    let findings = check(&book, &PAYLOADS, &found);
    let counts = findings.counts().map(|it| it.messages);
    assert_eq!((counts, findings.lost), ([6, 5], 1));
    assert!(!findings.pass());
}

#[test]
fn missing_in_both_places_is_lost_once() {
    let (book, mut found) = world();
    central(&mut found).pop();
    log(&mut found).pop();
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!((findings.lost, findings.missing.len()), (1, 2));
}

#[test]
fn a_message_never_acked_may_be_missing() {
    let (mut book, found) = world();
    book.devices[0].push(Sent {
        times: 1,
        acked: false,
    });
    assert!(check(&book, &PAYLOADS, &found).pass());
}

#[test]
fn a_copy_is_explained_only_by_a_device_that_sent_again() {
    let (mut book, mut found) = world();
    let copy = log(&mut found)[0];
    log(&mut found).push(copy);
    central(&mut found).push(copy);
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!((findings.repeated, findings.unexplained), (0, 1));
    assert!(!findings.pass());

    book.devices[0][0].times = 2;
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!(
        findings,
        Findings {
            repeated: 1,
            ..expected()
        }
    );
    assert!(findings.pass());
}

#[test]
fn a_copy_by_the_uplink_fails_unless_it_speaks_mqtt() {
    let (book, mut found) = world();
    let copy = central(&mut found)[5];
    central(&mut found).push(copy);
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!(
        findings,
        Findings {
            repeated_later: 1,
            ..expected()
        }
    );
    assert!(!findings.pass());
    found.copy.destination = Destination::Upstream;
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!(findings.repeated_by_uplink(), Some(1));
    assert!(findings.pass());
}

#[test]
fn a_later_message_before_an_earlier_one_breaks_order() {
    let (book, mut found) = world();
    log(&mut found).swap(0, 2); // both of the first device
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!(findings.order_broken, 1);
    assert!(!findings.pass());
    log(&mut found).swap(0, 2);
    log(&mut found).swap(0, 1); // of two devices: no order between them is promised
    assert!(check(&book, &PAYLOADS, &found).pass());
}

#[test]
fn a_changed_byte_is_not_the_message() {
    let (book, mut found) = world();
    let mut bytes = payload((0, 0));
    bytes[30] ^= 1;
    log(&mut found)[0] = payload_digest(&bytes);
    let findings = check(&book, &PAYLOADS, &found);
    assert_eq!((findings.foreign, findings.lost), (1, 1));
}

#[test]
fn records_of_nobody_are_foreign() {
    let (book, mut found) = world();
    central(&mut found).push(payload_digest(b"71.3"));
    assert_eq!(check(&book, &PAYLOADS, &found).foreign, 1);
    assert!(!check(&book, &PAYLOADS, &found).pass());
}

#[test]
fn a_run_in_which_nothing_was_acked_proves_nothing() {
    let nothing = Found {
        origin: Stored {
            destination: Destination::Log,
            partitions: vec![],
        },
        copy: Stored {
            destination: Destination::Central,
            partitions: vec![],
        },
    };
    assert!(!check(&Book::new(0), &PAYLOADS, &nothing).pass());
}

#[test]
fn gateways_of_a_site_have_the_same_copies() {
    let (mut book, mut found) = world();
    found.origin.destination = Destination::LogOf("gw1");
    found.copy.destination = Destination::LogOf("gw2");
    book.devices[0][0].times = 2;
    let copy = log(&mut found)[0];
    found.copy.partitions[0].push(copy);
    assert_eq!(check(&book, &PAYLOADS, &found).unexplained, 1);
    log(&mut found).push(copy);
    let findings = check(&book, &PAYLOADS, &found);
    assert!(findings.pass());
    assert_eq!(findings.duplicates(), 1);
}
