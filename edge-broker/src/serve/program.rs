//! Implements `Program`, through which the admin server gets the running settings and the results
//! of `doctor`.

use std::path::{self, Path};

use admin::api::Setting;
use admin::report::Report;
use admin::{Program, Terminal};
use serde_json::Value;
use settings::shell_word;

use super::reload::StatusPart;
use crate::config::{SYSTEM_FILE, Source};
use crate::examination;

impl Program for StatusPart {
    fn settings(&self) -> Vec<Setting> {
        self.running().settings()
    }

    fn terminal(&self) -> Terminal {
        let config = self.running();
        let whole = |path: &Path| path::absolute(path).unwrap_or_else(|_| path.into());
        let flag = |name, path: &Path| format!(" {name} {}", shell_word(whole(path).display()));
        let (source, mut flags) = (self.source(), String::new());
        let mut needs_data = self.args.common.data.is_some();
        match &source {
            Source::File(file) | Source::Variable(file) if file.is_file() => {
                flags += &flag("--config", file);
            }
            // A command cannot read the gateway's pipe.
            Source::File(_) | Source::Variable(_) => needs_data = true,
            Source::System(_) | Source::BuiltIn => {}
        }
        if needs_data {
            flags += &flag("--data", &config.storage.dir);
        }
        let file = whole(source.path().unwrap_or(Path::new(SYSTEM_FILE)));
        Terminal {
            flags,
            file: file.display().to_string(),
            has_file: source.path().is_some(),
        }
    }

    fn explain(&self, report: &mut Report) {
        self.explain_rejection(report);
    }

    fn doctor(&self, report: Report, request: Value) -> Value {
        let found = examination::examine_running(&self.running(), self.reader(), report, request);
        serde_json::json!(found)
    }
}
