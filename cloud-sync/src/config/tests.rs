//! `[central]`: defaults, spellings and refusals.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use uplink::{Kind, Label};

use super::{CentralConfig, Mechanism, OnRejected, SaslConfig, TlsConfig, split_host_port};

fn parse(json: &str) -> Result<CentralConfig, String> {
    serde_json::from_str(json).map_err(|error| error.to_string())
}

fn refusal(config: &CentralConfig) -> String {
    let first = &config.problems("central.")[0];
    format!("central.{}: {}", first.key, first.reason)
}

#[test]
fn an_empty_section_is_the_defaults_and_valid() {
    let config = parse("{}").unwrap();
    assert_eq!(config, CentralConfig::default());
    assert_eq!(config.problems(""), []);
}

#[test]
fn what_is_written_is_read_back_equal() {
    let text = serde_json::to_string(&CentralConfig::default()).unwrap();
    assert!(text.contains(r#""request_bytes_max":"512KiB""#), "{text}");
    assert!(text.contains(r#""compression":"zstd""#), "{text}");
    assert_eq!(parse(&text).unwrap(), CentralConfig::default());
}

#[test]
fn values_have_the_spellings_of_the_manual() {
    let config = parse(
        r#"{"on_rejected":"park","request_bytes_max":"1MiB","bytes_per_s_max":64000,
            "compression":"lz4","sasl":{"mechanism":"SCRAM-SHA-512","user":"u"}}"#,
    )
    .unwrap();
    assert_eq!(config.on_rejected, OnRejected::Park);
    assert_eq!(config.request_bytes_max, 1 << 20);
    assert_eq!(config.bytes_per_s_max, 64_000);
    assert_eq!(config.sasl.mechanism, Mechanism::ScramSha512);
}

#[test]
fn unknown_keys_and_impossible_values_are_refused_with_the_remedy() {
    assert!(parse(r#"{"linger":1}"#).unwrap_err().contains("linger_ms"));
    assert!(
        parse(r#"{"request_bytes_max":"many"}"#)
            .unwrap_err()
            .contains("512KiB")
    );
}

#[test]
fn sasl_needs_its_user_and_password() {
    let mut config = CentralConfig::default();
    config.sasl.mechanism = Mechanism::Plain;
    assert!(refusal(&config).starts_with("central.sasl.user"));
    config.sasl.user = "u".into();
    assert!(refusal(&config).contains("password_file"));
}

#[test]
fn a_readable_password_does_not_leave_the_machine() {
    let mut config = CentralConfig {
        bootstrap: vec!["kafka.example.com:9092".into()],
        ..CentralConfig::default()
    };
    config.sasl = SaslConfig {
        mechanism: Mechanism::Plain,
        user: "u".into(),
        password_file: "p".into(),
        ..SaslConfig::default()
    };
    let refused = refusal(&config);
    assert!(refused.contains("central.tls.enabled = true"), "{refused}");
    config.bootstrap = vec!["localhost:9092".into(), "[::1]:9092".into()];
    assert_eq!(config.problems(""), []);
    config.bootstrap = vec!["kafka.example.com:9092".into()];
    config.sasl.mechanism = Mechanism::ScramSha256;
    assert_eq!(config.problems(""), []);
    config.sasl.mechanism = Mechanism::Plain;
    config.tls.enabled = true;
    assert_eq!(config.problems(""), []);
}

#[test]
fn addresses_need_a_host_and_a_port() {
    assert_eq!(
        split_host_port("k-1.example.com:9092").unwrap(),
        ("k-1.example.com".into(), 9092)
    );
    assert_eq!(split_host_port("[::1]:9092").unwrap(), ("::1".into(), 9092));
    for bad in [
        "",
        "kafka",
        "kafka:",
        "kafka:0",
        ":9092",
        "::1:9092",
        "http://k:9092",
        "k:99999",
    ] {
        assert!(split_host_port(bad).is_err(), "{bad}");
    }
}

#[test]
fn keys_about_tokens_that_do_not_fit_are_named() {
    let server = r#""token_url":"https://id/t","client_id":"gw","secret_file":"/s""#;
    for (keys, wrong) in [
        (server, None),
        (
            r#""token_file":"/t","extensions":["logicalCluster=lkc-1"]"#,
            None,
        ),
        (
            r#""aws_credentials_file":"/c","aws_region":"eu-west-1""#,
            None,
        ),
        (r#""scope":"a""#, Some("mechanism")),
        (r#""token_file":"/t","user":"gw""#, Some("user")),
        (
            r#""token_file":"/t","token_command":["x"]"#,
            Some("token_command"),
        ),
        (r#""token_file":"/t","scope":"a""#, Some("scope")),
        (
            r#""token_file":"/t","extensions":["auth=x"]"#,
            Some("extensions"),
        ),
        (
            r#""token_url":"https://id/t","client_id":"gw""#,
            Some("secret_file"),
        ),
        (r#""token_url":"http://id/t""#, Some("token_url")),
        (r#""aws_credentials_file":"/c""#, Some("aws_region")),
    ] {
        let text = format!(r#"{{"sasl":{{"mechanism":"OAUTHBEARER",{keys}}}}}"#);
        let key = parse(&text).unwrap().problems("").pop().map(|it| it.key);
        assert_eq!(key, wrong.map(|key| format!("sasl.{key}")), "{keys}");
    }
    let config = parse(r#"{"sasl":{"token_file":"/t"}}"#).unwrap();
    assert!(refusal(&config).contains("OAUTHBEARER"));
}

#[test]
fn a_proxy_on_this_machine_does_not_hide_a_token() {
    let text = r#"{"bootstrap":["localhost:9092"],"proxy":"http://localhost:3128",
                   "sasl":{"mechanism":"OAUTHBEARER","token_file":"/t"}}"#;
    assert!(refusal(&parse(text).unwrap()).contains("readable"));
}

fn config(ca_file: &Path, password_file: &Path) -> CentralConfig {
    CentralConfig {
        bootstrap: vec!["kafka:9093".into()],
        tls: TlsConfig {
            enabled: true,
            ca_file: ca_file.to_str().unwrap().into(),
            ..TlsConfig::default()
        },
        sasl: SaslConfig {
            mechanism: Mechanism::ScramSha256,
            user: "edge".into(),
            password_file: password_file.to_str().unwrap().into(),
            ..SaslConfig::default()
        },
        ..CentralConfig::default()
    }
}

#[test]
fn unusable_files_are_reported_without_connecting() {
    let dir = tempfile::tempdir().unwrap();
    let password = dir.path().join("password");
    let config = config(&dir.path().join("missing.pem"), &password);
    let codes = || {
        let found = config.check_files(&Label::central()).into_iter();
        found
            .map(|one| (one.alarm_code, one.key))
            .collect::<Vec<_>>()
    };
    let ca = ("central.tls", "tls.ca_file".to_owned());
    let secret = ("central.auth", "sasl.password_file".to_owned());
    assert_eq!(codes(), [ca.clone(), secret.clone()], "both are missing");
    fs::write(&password, "secret").unwrap();
    fs::set_permissions(&password, fs::Permissions::from_mode(0o644)).unwrap();
    assert_eq!(codes(), [ca.clone(), secret], "others may read it");
    fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).unwrap();
    assert_eq!(codes(), [ca]);
    let message = &config.check_files(&Label::kafka("eu"))[0].message;
    assert!(message.contains("uplink.eu.tls.ca_file"), "{message}");
}
