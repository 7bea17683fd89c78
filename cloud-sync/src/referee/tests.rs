//! The line as text, and refusals that name their remedy.

use kafka_wire::protocol::{ApiKey, ErrorCode};

use super::*;

#[test]
fn a_line_is_read_as_it_was_written() {
    for (alone, text) in [
        (None, "v1 9 both"),
        (Some(u64::MAX), "v1 9 alone 18446744073709551615"),
    ] {
        let line = Line {
            generation: 9,
            alone,
        };
        assert_eq!(value::write(line), text);
        assert_eq!(value::read(text.as_bytes()), Some(line));
    }
}

/// Taken for no line, one that a newer gateway wrote would let both go on.
#[test]
fn a_line_of_another_version_is_refused() {
    for text in ["v2 9 both", "v1 9 alone", "v1 9 alone 7 8", "v1 x both", ""] {
        assert_eq!(value::read(text.as_bytes()), None, "{text}");
    }
    let referee = CentralReferee::new(&CentralConfig::default(), 7);
    let mut table = Table::new("7");
    assert_eq!(referee.line(&table).unwrap(), Line::default());
    let record = |value: &str| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&Record {
            key: Some("7".into()),
            value: Some(value.to_owned().into()),
            ..Record::default()
        });
        [builder.build(0, 0)]
    };
    table.handle_batches(&record("v2 9 both"), 0).unwrap();
    assert!(
        referee
            .line(&table)
            .unwrap_err()
            .to_string()
            .ends_with("v2 9 both")
    );
}

/// An old line that names us is no permission: the other one may have been named since.
#[test]
fn a_line_older_than_the_request_is_no_answer() {
    let error = CentralReferee::new(&CentralConfig::default(), 7).stale_line_error(3, 9);
    assert!(error.to_string().contains("change 3"), "{error}");
    assert!(error.hint().ends_with("the key 7 and the value v1 9 both"));
}

#[test]
fn a_refusal_names_the_right_that_is_missing() {
    let remedy = |code| {
        let error: RefereeError = CallError::Refused(ApiKey::InitProducerId, code).into();
        assert!(matches!(error, RefereeError::Refused { .. }), "{error}");
        error.hint()
    };
    let transactions = remedy(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert!(transactions.contains("Write and Describe on transactional ids"));
    let topic = remedy(ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert!(topic.contains("Read and Write on this topic"));
    assert!(remedy(ErrorCode::UNSUPPORTED_VERSION).contains("site.referee"));
    assert!(check_policy(Some("compact")).is_ok());
    assert!(check_policy(Some("delete")).is_err());
}
