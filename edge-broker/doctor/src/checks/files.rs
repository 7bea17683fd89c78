//! Checks that the files named in the configuration are valid and readable by the gateway's user.

use std::path::Path;

use alarm_codes::AlarmCode;
use host::table::counted;

use crate::line::Line;
use crate::subject::{FileFindings, Settings, State, Subject};
use crate::user::{READ, User};

const CHECK: &str = "files";

/// systemd fills this folder for a service while it runs.
pub const CREDENTIALS: &str = "/run/credentials/";

/// Checks the files. Those that `certificate_lines` already cover get no second warning.
pub fn check(subject: &Subject, settings: &Settings, certificate_lines: &[Line]) -> Vec<Line> {
    if matches!(subject.state, State::Hidden) && !settings.files.is_empty() {
        return vec![Line::skipped(CHECK, "the gateway runs as another user")];
    }
    let user = User::of(subject);
    // An uplink's own check already reads its files with this process's permissions.
    let needs_check = |(key, _): &&(String, String)| user.groups.is_some() || !is_uplink_key(key);
    let named = settings.files.iter().filter(needs_check);
    let unreadable = named.filter(|(_, path)| !user.may(Path::new(path), READ));
    let mut lines: Vec<Line> = unreadable
        .map(|(key, path)| denied(key, path, &user))
        .collect();
    let findings = settings.configuration.load_files();
    let reported: Vec<&str> = lines
        .iter()
        .chain(certificate_lines)
        .map(|it| &*it.about)
        .collect();
    let more = judge(findings, &settings.files, &reported);
    lines.extend(more);
    if lines.is_empty() {
        lines.push(Line::ok(
            CHECK,
            match settings.files.len() as u64 {
                0 => "none configured".to_owned(),
                count => format!("readable by user {}: {}", user.name, counted(count, "file")),
            },
        ));
    }
    lines
}

pub fn is_uplink_key(key: &str) -> bool {
    key.starts_with("central.") || key.starts_with("uplink[")
}

fn denied(key: &str, path: &str, user: &User) -> Line {
    let fix = match user.is_transient() {
        true => format!(
            "run sudo systemctl edit edge-broker, enter LoadCredential=NAME:{path} below \
             [Service], and set {key} to \"{CREDENTIALS}edge-broker.service/NAME\""
        ),
        false => format!(
            "let that user enter its folder, and: sudo chown {} {}",
            user.name,
            settings::shell_word(path)
        ),
    };
    let detail = format!("user {} may not read {key}: {path}", user.name);
    unusable(key, path, detail, fix)
}

/// The line about a file that cannot be used. Its key decides which alarm it explains.
fn unusable(key: &str, path: &str, detail: String, fix: String) -> Line {
    let mut line = Line::fail(CHECK, detail, fix).about(path);
    line.raises = match key.rsplit('.').next() {
        _ if is_uplink_key(key) => None,
        Some("password_file" | "acl_file") => Some(AlarmCode::AccountsFile),
        _ => Some(AlarmCode::MqttCertificate),
    };
    line
}

/// Turns the findings into lines. Omits the files of uplinks, and warnings about files that already
/// have a line.
fn judge(findings: FileFindings, files: &[(String, String)], reported: &[&str]) -> Vec<Line> {
    let problem = |(key, message): (String, String)| {
        let path = files.iter().find(|(named, _)| *named == key);
        let path = path.map_or("", |(_, path)| path);
        // In a container, a chmod alone would make the file unreadable.
        let fix = match key.ends_with(".key_file") && base::is_exposed(path) && !base::is_image() {
            true => format!("sudo chmod 600 {}", settings::shell_word(path)),
            false => format!("correct the file, or name another one in {key}"),
        };
        unusable(&key, path, message, fix)
    };
    let uplink_files = files.iter().filter(|(key, _)| is_uplink_key(key));
    let uplink_files = uplink_files.map(|(_, path)| path.as_str());
    let reported: Vec<&str> = uplink_files.chain(reported.iter().copied()).collect();
    let is_new =
        |(path, _): &(String, String)| path.is_empty() || !reported.contains(&path.as_str());
    let warning = |(path, text): (String, String)| match path.starts_with(CREDENTIALS) {
        true => Line::skipped(CHECK, text),
        false => Line::warn(CHECK, text, "correct the file, unless this is intended"),
    };
    let problems = findings.problems.into_iter();
    let problems = problems.filter(|(key, _)| !is_uplink_key(key)).map(problem);
    let warnings = findings.warnings.into_iter().filter(is_new).map(warning);
    problems.chain(warnings).collect()
}
