//! Finds an example operation with which a user can try out a new password.

use door::accounts::User;
use door::rights::{Action, Resource};

use crate::App;
use crate::api::UserInfo;

const KAFKA: &str = "$kafka/";

/// A stand-in for the id that is assigned to a client that sends none.
const ANY_CLIENT_ID: &str = "edge-0";

/// Adds the MQTT listeners to `info`, and a topic that the user may publish to. Falls back to a
/// filter that the user may subscribe to, and then to the Kafka listeners if the user has Kafka
/// rights.
pub(super) fn add_to(app: &App, user: &User, mut info: UserInfo) -> UserInfo {
    let doors = app.broker.open_doors().into_iter();
    info.addresses = doors.map(|door| door.url).collect();
    let (tables, name) = (app.users.accounts.tables(), &info.name.clone());
    let groups = user.groups.iter().filter_map(|one| tables.groups.get(one));
    let rules = groups.map(|one| &one.rules).chain([&user.rules]);
    let publish = rules.clone().flat_map(|rules| &rules.publish);
    let subscribe = rules.flat_map(|rules| &rules.subscribe);
    for filter in candidate_filters(publish.clone(), name) {
        let topic = filter.replace(['+', '#'], "test");
        if let Some(id) = client_id(app, name, Action::Write, Resource::Topic(topic.as_bytes())) {
            (info.topic, info.client_id) = (Some(topic), id.map(str::to_owned));
            return info;
        }
    }
    for filter in candidate_filters(subscribe.clone(), name) {
        if let Some(id) = client_id(app, name, Action::Read, Resource::Filter(filter.as_bytes())) {
            (info.filter, info.client_id) = (Some(filter), id.map(str::to_owned));
            return info;
        }
    }
    if publish.chain(subscribe).any(|rule| rule.starts_with(KAFKA)) {
        info.kafka_addresses = kafka_addresses(app);
    }
    info
}

/// The candidate filters: `#`, then the MQTT filters in `rules` with `name` substituted for `%u`
/// and `%c`.
fn candidate_filters<'r>(rules: impl Iterator<Item = &'r String>, name: &str) -> Vec<String> {
    let filters = rules.filter(|filter| !filter.starts_with(KAFKA));
    let filters = filters.map(|filter| filter.replace("%u", name).replace("%c", name));
    std::iter::once("#".to_owned()).chain(filters).collect()
}

/// Finds a client id with which the user may perform `action`. Returns `Some(None)` if no
/// particular id is needed, `Some(Some(name))` if the user's name works as the id, and otherwise
/// `None`.
fn client_id<'n>(
    app: &App,
    name: &'n str,
    action: Action,
    resource: Resource,
) -> Option<Option<&'n str>> {
    [None, Some(name)].into_iter().find(|id| {
        let rights = app
            .users
            .accounts
            .rights_of(name, id.unwrap_or(ANY_CLIENT_ID));
        rights.allows(action, resource)
    })
}

fn kafka_addresses(app: &App) -> Vec<String> {
    let listeners = app.kafka.listeners().into_iter();
    let addresses = listeners.map(|listener| match listener.tls() {
        Some(_) => format!("SASL_SSL://{}", listener.address),
        None => format!("SASL_PLAINTEXT://{}", listener.address),
    });
    addresses.collect()
}
