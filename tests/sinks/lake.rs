//! A bucket and a folder that get the same records, and DuckDB, which reads both.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};
use tempfile::TempDir;
use test_support::gateway::{Gateway, ask_on, command_on};
use test_support::s3::S3;
use test_support::{scratch, tools};

/// The names of the two uplinks.
pub const BOTH: [&str; 2] = ["lake", "usb"];

pub struct Lake {
    pub server: S3,
    pub folder: PathBuf,
    pub scratch: TempDir,
}

/// The rows of a query.
pub fn duckdb(query: &str) -> Vec<Value> {
    let script = "import duckdb, json, sys; duckdb.sql('SET enable_progress_bar = false'); \
                  print(json.dumps(duckdb.sql(sys.argv[1]).fetchall(), default=str))";
    let rows = tools::stdout_of(Command::new(tools::python()).args(["-c", script, query]));
    serde_json::from_str(&rows).unwrap()
}

/// The objects of a topic, as the manual names them in a query.
pub fn table(archive: &Path, topic: &str) -> String {
    format!("'{}/{topic}/*/*/*.jsonl.gz'", archive.display())
}

/// The section of an uplink named `usb`, whose folder is made an archive.
pub fn folder_section(folder: &Path) -> String {
    let section = format!("[[uplink]]\nname = 'usb'\nfolder = {folder:?}\n");
    let scratch = scratch();
    let file = scratch.path().join("edge-broker.toml");
    std::fs::write(&file, &section).unwrap();
    let init = ["uplink", "init", "usb", "--config", file.to_str().unwrap()];
    ask_on(scratch.path(), &init);
    section
}

/// Runs `export --archive` on a machine that has only the configuration.
pub fn export(config: &str, topic: &str, uplink: &str) -> Output {
    let scratch = scratch();
    let (file, data) = (
        scratch.path().join("edge-broker.toml"),
        scratch.path().join("data"),
    );
    std::fs::write(&file, config).unwrap();
    let args = [
        "export",
        topic,
        "--archive",
        uplink,
        "--config",
        file.to_str().unwrap(),
    ];
    let output = command_on(&data, &args);
    assert!(!data.exists());
    output
}

/// Fails unless an archive has the records of a topic, each once and with its bytes.
pub fn assert_equals_log(archive: &Path, gateway: &Gateway, topic: &str) -> usize {
    let (columns, from) = ("partition, \"offset\", key, value", table(archive, topic));
    let archived = duckdb(&format!("SELECT {columns} FROM {from} ORDER BY 1, 2"));
    let mut log = gateway.log(topic);
    log.sort_by_key(|it| (it.partition, it.offset));
    for (row, it) in archived.iter().zip(&log) {
        assert_eq!(*row, json!([it.partition, it.offset, it.key, it.value]));
    }
    assert_eq!(archived.len(), log.len(), "{}", archive.display());
    log.len()
}

impl Lake {
    pub fn start() -> Lake {
        let scratch = scratch();
        Lake {
            server: S3::start(),
            folder: scratch.path().join("usb"),
            scratch,
        }
    }

    /// The sections of both uplinks, each with these keys.
    pub fn config(&self, keys: &str) -> String {
        self.config_with(&self.server.keys_at(self.server.address), keys)
    }

    /// The same with other keys for the way to the bucket.
    pub fn config_with(&self, bucket: &str, keys: &str) -> String {
        let folder = folder_section(&self.folder);
        format!("{folder}{keys}\n[[uplink]]\nname = 'lake'\n{bucket}{keys}\n")
    }

    /// Has all messages written, and returns a copy of the bucket, and the folder.
    pub fn flushed(&self, gateway: &Gateway) -> [PathBuf; 2] {
        flush(gateway);
        [self.server.download(), self.folder.clone()]
    }

    /// Fails unless both have each record of a topic once. Returns their number.
    pub fn assert_once(&self, gateway: &Gateway, topic: &str) -> usize {
        let both = self.flushed(gateway);
        both.map(|archive| assert_equals_log(&archive, gateway, topic))[0]
    }
}

pub fn flush(gateway: &Gateway) {
    for name in BOTH {
        gateway.ask(&["uplink", "flush", name]);
    }
}

/// The files below a folder, hidden ones too, in the order of their paths.
pub fn files(folder: &Path) -> Vec<PathBuf> {
    let found = tools::stdout_of(Command::new("find").arg(folder).args(["-type", "f"]));
    let mut files: Vec<_> = found.lines().map(PathBuf::from).collect();
    files.sort();
    files
}
