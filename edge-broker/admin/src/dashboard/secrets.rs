//! Redacts the secrets in the configuration from responses on the HTTP port.
//!
//! An error message may contain a secret, for example when it quotes the last line that a failed
//! `token_command` printed.

use serde_json::Value;

use crate::App;
use crate::api::{LEFT_OUT, Setting};

/// Shorter secrets are not redacted, because they would match inside ordinary words.
const SECRET_LEN_MIN: usize = 6;

fn secrets(setting: &Setting) -> impl Iterator<Item = &str> {
    setting.secrets().filter(|it| it.len() >= SECRET_LEN_MIN)
}

/// Whether [`without_secrets`] has anything to look for.
pub fn has_secrets(app: &App) -> bool {
    app.current()
        .settings
        .iter()
        .any(|it| secrets(it).next().is_some())
}

/// Redacts the secrets of the running configuration from `answer`.
pub fn without_secrets(app: &App, mut answer: Value) -> Value {
    for setting in &app.current().settings {
        for secret in secrets(setting) {
            // A proxy user may have an ordinary name such as "gateway", so the login in a URL is
            // redacted only where its @ follows.
            let login = format!("{secret}@");
            let is_login = setting.texts().any(|text| text.contains(&login));
            redact(if is_login { &login } else { secret }, &mut answer);
        }
    }
    answer
}

/// Replaces `secret` in all strings that look like a sentence or an address. Single words are left
/// alone, because a command argument that counts as a secret may also be the site's name.
fn redact(secret: &str, value: &mut Value) {
    match value {
        Value::String(text) if text.contains(secret) && text.contains([' ', ':']) => {
            *text = text.replace(secret, LEFT_OUT);
        }
        Value::Array(items) => items.iter_mut().for_each(|it| redact(secret, it)),
        Value::Object(fields) => fields.values_mut().for_each(|it| redact(secret, it)),
        _ => {}
    }
}
