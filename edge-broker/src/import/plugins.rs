//! Interprets Mosquitto's plugin options. The password-file and ACL-file plugins can be imported,
//! but the access rules of any other plugin are unknown.

use std::path::Path;

use super::source::Line;

/// The option that names the password-file plugin's file.
pub const PASSWORD_FILE: &str = "plugin_opt_password_file";
/// The option that names the ACL-file plugin's file.
pub const ACL_FILE: &str = "plugin_opt_acl_file";

/// Options that activate a plugin.
pub const USES: [&str; 4] = ["plugin", "auth_plugin", "global_plugin", "plugin_use"];

/// Mosquitto's own plugins that do not affect access control.
const HARMLESS: [&str; 2] = ["mosquitto_persist_sqlite", "mosquitto_sparkplug_aware"];

/// Whether a line loads or configures a plugin without activating it. Such lines are never printed,
/// because they may contain passwords.
pub fn is_declaration(line: &Line) -> bool {
    line.key == "plugin_load" || option_name(line).is_some()
}

/// Whether a line activates a plugin that may apply its own access control.
pub fn is_foreign(line: &Line) -> bool {
    USES.contains(&line.key.as_str()) && !HARMLESS.contains(&library(line))
}

/// Resolves the line at index `at`, which activates a plugin. For the password-file and ACL-file
/// plugins, returns the option that names the file. For others, returns the line that activates or
/// loads the plugin.
pub fn resolve(lines: &[Line], at: usize) -> Line {
    let used = &lines[at];
    let is_named = |line: &Line| line.key == "plugin_load" && line.word() == used.word();
    let loaded = match used.key.as_str() {
        "plugin_use" => lines[..at].iter().position(is_named),
        _ => Some(at),
    };
    let Some(at) = loaded else {
        return used.clone();
    };
    match file_of(&lines[at], &lines[at + 1..]) {
        Some(file) => file,
        // `plugin_use` has only a name, which does not show that the plugin is harmless.
        None if HARMLESS.contains(&library(&lines[at])) => lines[at].clone(),
        None => used.clone(),
    }
}

fn file_of(loaded: &Line, following: &[Line]) -> Option<Line> {
    let (key, wanted) = match library(loaded) {
        "mosquitto_password_file" => (PASSWORD_FILE, "password_file"),
        "mosquitto_acl_file" => (ACL_FILE, "acl_file"),
        _ => return None,
    };
    let loads = |line: &Line| line.key.ends_with("plugin") || line.key == "plugin_load";
    let same_file = following.iter().filter(|line| line.file == loaded.file);
    let options = same_file.take_while(|line| !loads(line));
    let mut named = options.filter(|line| option_name(line) == Some(wanted));
    let only = named.next().filter(|_| named.next().is_none())?;
    Some(Line {
        key: key.to_owned(),
        ..only.clone()
    })
}

/// The name of the library that a line loads, without its folder and `.so`.
fn library(line: &Line) -> &str {
    let path = match line.key.as_str() {
        "plugin_use" => "",
        "plugin_load" => line.value[line.word().len()..].trim_start(),
        _ => &line.value,
    };
    let name = Path::new(path).file_name().and_then(|name| name.to_str());
    name.and_then(|name| name.strip_suffix(".so")).unwrap_or("")
}

fn option_name(line: &Line) -> Option<&str> {
    let name = line.key.strip_prefix("plugin_opt_");
    name.or_else(|| line.key.strip_prefix("auth_opt_"))
}
