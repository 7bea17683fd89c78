//! Keeps the secrets of the settings out of the answers on the HTTP port.
//!
//! An error may repeat one, such as the last line that a failed `token_command` printed.

use serde_json::Value;

use crate::App;
use crate::api::{LEFT_OUT, Setting};

/// A shorter text would be found inside ordinary words.
const LETTERS_MIN: usize = 6;

fn secrets(setting: &Setting) -> impl Iterator<Item = &str> {
    setting.secrets().filter(|it| it.len() >= LETTERS_MIN)
}

/// Whether [`without_secrets`] has anything to look for.
pub fn has_secrets(app: &App) -> bool {
    app.current()
        .settings
        .iter()
        .any(|it| secrets(it).next().is_some())
}

/// An answer without the secrets of the settings that run.
pub fn without_secrets(app: &App, mut answer: Value) -> Value {
    for setting in &app.current().settings {
        for secret in secrets(setting) {
            // The user at a proxy may be called "gateway", so a login counts only with its @.
            let login = format!("{secret}@");
            let is_login = setting.texts().any(|text| text.contains(&login));
            leave_out(if is_login { &login } else { secret }, &mut answer);
        }
    }
    answer
}

/// Only sentences and addresses change, because an argument may also be the name of the site.
fn leave_out(secret: &str, value: &mut Value) {
    match value {
        Value::String(text) if text.contains(secret) && text.contains([' ', ':']) => {
            *text = text.replace(secret, LEFT_OUT);
        }
        Value::Array(items) => items.iter_mut().for_each(|it| leave_out(secret, it)),
        Value::Object(fields) => fields.values_mut().for_each(|it| leave_out(secret, it)),
        _ => {}
    }
}
