//! Reads the query of a URL: the retain flag, a login and the fields of a message. Does no I/O.

use base::percent_decode;
use serde_json::{Number, Value};

/// The names under which weather stations send their login, as Weather Underground defined them.
const USER: &str = "ID";
const PASSWORD: &str = "PASSWORD";

/// A user name and a password.
pub(super) type Login = (Vec<u8>, Vec<u8>);

#[derive(Default)]
pub(super) struct Query {
    pub(super) retain: bool,
    /// The other names and values, in their order.
    pub(super) fields: Vec<(String, String)>,
}

impl Query {
    pub(super) fn parse(text: &str) -> Result<Query, &'static str> {
        let mut query = Query::default();
        for pair in text.replace('+', " ").split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name)?;
            let value = decode(value)?;
            match (name.as_str(), value.as_str()) {
                ("", "") => {}
                ("retain", "true" | "1") => query.retain = true,
                ("retain", "false" | "0") => query.retain = false,
                ("retain", _) => return Err("retain must be true or false"),
                _ => query.fields.push((name, value)),
            }
        }
        Ok(query)
    }

    /// Returns the login and removes its user name, if the query has both parts.
    pub(super) fn take_login(&mut self) -> Option<Login> {
        let user = self.value(USER)?.into();
        let password = self.value(PASSWORD)?.into();
        self.fields.retain(|(name, _)| name != USER);
        Some((user, password))
    }

    /// Removes the password. The user name of a login that is not used remains an ordinary field,
    /// which may be all that tells the stations behind one proxy apart.
    pub(super) fn remove_password(&mut self) {
        self.fields.retain(|(name, _)| name != PASSWORD);
    }

    /// Whether a password has become part of another field, as in `??PASSWORD=…` or
    /// `ID=roof;PASSWORD=…`. A name such as `WIFI_PASSWORD` is an ordinary one.
    pub(super) fn misplaces_password(&self) -> bool {
        let mut others = self.fields.iter().filter(|(name, _)| name != PASSWORD);
        others.any(|(name, value)| {
            let before = name.strip_suffix(PASSWORD).unwrap_or_default();
            before.ends_with(['?', ';', '&']) || has_password(name) || has_password(value)
        })
    }

    /// Whether a field was probably meant to be the retain flag.
    pub(super) fn misspells_retain(&self) -> bool {
        self.fields.iter().any(|(name, _)| {
            let name = name.to_ascii_lowercase();
            name.starts_with("retain") || strsim::osa_distance(&name, "retain") <= 1
        })
    }

    pub(super) fn to_json(&self) -> String {
        let mut members = Vec::new();
        for (name, value) in &self.fields {
            members.push(format!("{}:{}", Value::from(&**name), json_value(value)));
        }
        format!("{{{}}}", members.join(","))
    }

    fn value(&self, wanted: &str) -> Option<&str> {
        let (_, value) = self.fields.iter().find(|(name, _)| name == wanted)?;
        Some(value)
    }
}

/// Whether a decoded part of a URL contains the password of a weather station.
pub(super) fn has_password(text: &str) -> bool {
    text.contains("PASSWORD=")
}

/// Converts a query value to JSON. Decimal numbers are copied verbatim, while serial numbers such
/// as `007` and `12E4` remain strings.
fn json_value(value: &str) -> String {
    let is_decimal = value.bytes().all(|it| b"-.0123456789".contains(&it));
    let is_number = is_decimal && value.parse::<Number>().is_ok();
    match is_number || matches!(value, "true" | "false" | "null") {
        true => value.to_owned(),
        false => Value::from(value).to_string(),
    }
}

/// Decodes a part of a URL.
pub(super) fn decode(text: &str) -> Result<String, &'static str> {
    let decoded = percent_decode(text.as_bytes());
    match decoded.contains(char::REPLACEMENT_CHARACTER) {
        true => Err("the URL must be encoded in UTF-8"),
        false => Ok(decoded),
    }
}
