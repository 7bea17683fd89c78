//! Finds the names under which the configuration says that other machines reach the gateway. In a
//! container they are the only useful ones, because its own name is its id.

use admin::api::Setting;
use host::machine;
use serde_json::Value;

use crate::container;

/// The hosts of the advertised Kafka addresses, and then those of `admin.hosts` that are no
/// patterns.
pub fn configured(settings: &[Setting]) -> Vec<String> {
    let advertised = settings.iter().filter(|it| it.key.ends_with(".advertised"));
    let listed = settings.iter().filter(|it| it.key == "admin.hosts");
    let listed = listed.filter_map(|it| it.value.as_array()).flatten();
    let values = advertised.map(|it| &it.value).chain(listed);
    let mut hosts = Vec::new();
    for text in values.filter_map(Value::as_str) {
        let host = base::parse_address(text).map_or_else(|_| text.to_owned(), |(host, _)| host);
        let host = host.trim_matches(['[', ']', '.']).to_ascii_lowercase();
        if is_valid(&host) && !host.contains('*') {
            hosts.push(host);
        }
    }
    hosts
}

/// The first configured host that another machine can use.
pub fn first_public(settings: &[Setting]) -> Option<String> {
    let mut hosts = configured(settings).into_iter();
    hosts.find(|host| !base::is_loopback(host))
}

/// The machine's own names and addresses and the configured ones, the most useful first.
pub fn all(settings: &[Setting]) -> Vec<String> {
    let mut own = machine::own_names();
    own.retain(|name| !container::is_own_id(name));
    match machine::is_image() {
        true => [configured(settings), own].concat(),
        false => [own, configured(settings)].concat(),
    }
}

/// Whether a certificate can have this name or address.
pub fn is_valid(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-*".contains(letter);
    name.parse::<std::net::IpAddr>().is_ok() || !name.is_empty() && name.chars().all(is_allowed)
}
