//! A real InfluxDB 1 with the database `raw`.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use crate::process::{Process, TIMEOUT};
use crate::{reserved_address, scratch, tools, wait_until};

/// The login of the queries, which InfluxDB ignores unless it requires logins.
const ADMIN: &str = "u=admin&p=secret";

/// Killed when it is dropped.
pub struct Influx {
    pub address: SocketAddr,
    process: Option<Process>,
    requires_logins: bool,
    folder: TempDir,
}

impl Influx {
    pub fn start() -> Influx {
        let (address, folder) = (reserved_address(), scratch());
        let config = format!(
            "reporting-enabled = false\nreporting-disabled = true\nbind-address = '{}'\n\
             [meta]\ndir = 'meta'\n[data]\ndir = 'data'\nwal-dir = 'wal'\n\
             [monitor]\nstore-enabled = false\n\
             [http]\nbind-address = '{address}'\nlog-enabled = false\n",
            reserved_address()
        );
        std::fs::write(folder.path().join("influxdb.conf"), config).unwrap();
        let mut influx = Influx {
            address,
            process: None,
            requires_logins: false,
            folder,
        };
        influx.resume();
        influx.query("CREATE DATABASE raw");
        influx
    }

    /// Starts it again with authentication turned on.
    pub fn require_logins(&mut self) {
        self.query("CREATE USER admin WITH PASSWORD 'secret' WITH ALL PRIVILEGES");
        self.requires_logins = true;
        self.kill();
        self.resume();
    }

    /// Kills it; its points stay.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// Starts it again, and waits until it answers.
    pub fn resume(&mut self) {
        let (mut command, folder) = (Command::new("influxd"), self.folder.path());
        command
            .current_dir(folder)
            .args(["-config", "influxdb.conf"]);
        command.env(
            "INFLUXDB_HTTP_AUTH_ENABLED",
            self.requires_logins.to_string(),
        );
        self.process = Some(Process::logged(&mut command, &folder.join("log")));
        wait_until("InfluxDB answers", TIMEOUT, || {
            crate::gateway::get(self.address, "/ping").is_ok_and(|(status, _)| status == 204)
        });
    }

    /// The keys of an `[[uplink]]` that reaches it at an address, such as a relay's.
    pub fn keys_at(address: SocketAddr) -> String {
        format!("http = 'http://{address}/write?db=raw'\nformat = 'influx'\n")
    }

    /// The rows of a query, each as an object without its nulls.
    pub fn query(&self, query: &str) -> Vec<Value> {
        let query = format!("q={query}");
        let url = self.url(&format!("query?db=raw&epoch=ms&{ADMIN}"));
        let answer = tools::stdout_of(Influx::curl().args(["--data-urlencode", &query, &url]));
        let answer: Value = serde_json::from_str(&answer).unwrap();
        assert!(answer["results"][0]["error"].is_null(), "{answer}");
        let series = &answer["results"][0]["series"][0];
        let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
        let object = |row: &Value| -> Value {
            let pairs = items(&series["columns"]).into_iter().zip(items(row));
            let pairs = pairs.filter(|(_, value)| !value.is_null());
            (pairs.map(|(name, value)| (name.as_str().unwrap().to_owned(), value))).collect()
        };
        items(&series["values"]).iter().map(object).collect()
    }

    /// The number of points of a measurement that have a field.
    pub fn count(&self, measurement: &str, field: &str) -> u64 {
        let rows = self.query(&format!("SELECT count(\"{field}\") FROM \"{measurement}\""));
        rows.first().map_or(0, |row| row["count"].as_u64().unwrap())
    }

    /// The URL of a path without its first slash.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    /// A curl that fails if the server refuses.
    pub fn curl() -> Command {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*"]);
        curl
    }
}
