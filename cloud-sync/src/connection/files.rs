//! Checks the files that the settings of a Kafka uplink name, without connecting.

use uplink::{FileProblem, Label, Proxy, check_secret_file, check_tls_files, token};

use crate::config::CentralConfig;

/// The key of the password within the uplink's table.
pub(super) const PASSWORD_FILE: &str = "sasl.password_file";

/// Returns all current problems with the files that the settings name. Blocks while it reads them.
pub fn check_files(config: &CentralConfig) -> Vec<FileProblem> {
    check_files_of(&Label::central(), config)
}

/// Checks the files like [`check_files`], with messages that name the keys of any Kafka uplink.
pub fn check_files_of(label: &Label, config: &CentralConfig) -> Vec<FileProblem> {
    if config.bootstrap.is_empty() {
        return Vec::new();
    }
    let tls = config.tls.options();
    let mut problems = tls.map_or_else(Vec::new, |tls| check_tls_files(label, &tls));
    let sasl = &config.sasl;
    let secrets = [
        (PASSWORD_FILE, &sasl.password_file),
        (token::SECRET_FILE, &sasl.secret_file),
        (token::TOKEN_FILE, &sasl.token_file),
        (token::AWS_CREDENTIALS_FILE, &sasl.aws_credentials_file),
        (Proxy::PASSWORD_FILE, &config.proxy_password_file),
    ];
    problems.extend(
        secrets
            .into_iter()
            .filter_map(|(key, path)| check_secret_file(label, key, path)),
    );
    problems
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use super::*;
    use crate::config::{Mechanism, SaslConfig, TlsConfig};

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
            let found = check_files(&config).into_iter();
            found
                .map(|one| (one.alarm_code, one.key))
                .collect::<Vec<_>>()
        };
        let ca = ("central.tls", "central.tls.ca_file");
        let secret = ("central.auth", "central.sasl.password_file");
        assert_eq!(codes(), [ca, secret], "both are missing");
        fs::write(&password, "secret").unwrap();
        fs::set_permissions(&password, fs::Permissions::from_mode(0o644)).unwrap();
        assert_eq!(codes(), [ca, secret], "others may read it");
        fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).unwrap();
        assert_eq!(codes(), [ca]);
        let message = &check_files_of(&Label::kafka("eu"), &config)[0].message;
        assert!(message.contains("uplink.eu.tls.ca_file"), "{message}");
    }
}
