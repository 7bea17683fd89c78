//! The MQTT bridge as a kind of uplink.

use edge_site::CursorKind;
use uplink::{Backoff, FileProblem, Files, Kind, Label, WrongKey};

use crate::config::UpstreamConfig;
use crate::iot_hub;
use crate::mapping::{Line, Mapping};

impl Kind for UpstreamConfig {
    fn protocol(&self) -> CursorKind {
        CursorKind::Mqtt
    }

    fn addresses(&self) -> Vec<String> {
        self.mqtt.clone()
    }

    fn wrong_keys(&self) -> Vec<WrongKey> {
        self.problems()
    }

    fn backoff(&self, seed: u64) -> Backoff {
        self.configured_backoff(seed)
    }

    /// In these filters, `{site}` is not expanded.
    fn filters(&self) -> Option<Vec<String>> {
        let lines = Mapping::new(self, "", "{site}").outs;
        let text = |line: &Line| String::from_utf8_lossy(&line.from.filter).into_owned();
        Some(lines.iter().map(text).collect())
    }

    fn signs_with_clock(&self) -> bool {
        !self.sas_key_file.is_empty()
    }

    fn files(&self) -> Files<'_> {
        self.files_with(&[
            ("password_file", &self.password_file),
            ("sas_key_file", &self.sas_key_file),
        ])
    }

    fn check_files(&self, label: &Label) -> Vec<FileProblem> {
        let mut problems = self.files().check(label);
        let (key, path) = ("sas_key_file", &self.sas_key_file);
        if base::read_secret(path).is_ok_and(|text| iot_hub::parse_key(&text).is_none()) {
            let message = format!("{} {}: {path}", label.key(key), iot_hub::NO_KEY);
            problems.push(FileProblem::of_secret(key, message));
        }
        problems
    }
}
