//! The names under which modules log. A module that has moved keeps the name under which it was
//! released, because `log.modules` and the readers of the log depend on it.

use std::borrow::Cow;

/// The path of a module in the source, and its released name. A folder stands for all its modules.
const MOVED: &[(&str, &str)] = &[
    ("admin", "edge_broker::admin"),
    ("admin::app", "edge_broker::admin"),
    ("admin::server", "edge_broker::admin"),
    ("admin::tail", "edge_broker::admin::stream"),
    ("demo", "edge_broker::demo"),
    ("device_door", "edge_broker::device"),
    ("device_door::client", "edge_broker::device::visit"),
    (
        "device_door::commands::mailboxes",
        "edge_broker::device::commands::boxes",
    ),
    ("device_door::connection", "edge_broker::device::talk"),
    ("edge_broker::serve::banner", "edge_broker::serve"),
    ("edge_broker::serve::folder", "edge_broker::serve"),
    ("edge_broker::serve::progress", "edge_broker::progress"),
    ("edge_broker::serve::reload", "edge_broker::reload"),
    ("edge_log::space", "edge_log::room"),
    ("edge_log::store::upkeep", "edge_log::upkeep"),
    ("edge_site::core::compacted_keys", "edge_site::compacted"),
    ("edge_site::shell::inbox", "edge_site::inbox"),
    ("edge_site::shell::log_reader", "edge_site::copy::serving"),
    ("edge_site::shell::shared", "edge_site::shared"),
    (
        "edge_site::shell::site::backfill",
        "edge_site::site::leftover",
    ),
    ("edge_site::shell::site_thread", "edge_site::run"),
    ("edge_site::shell::storage_thread", "edge_site::storage"),
    ("host", "edge_broker"),
    ("kafka_door", "edge_broker::kafka"),
    ("kafka_door::acceptor", "edge_broker::kafka::listener"),
    ("kafka_door::forward_rules", "edge_broker::forwarding"),
    ("membership", "edge_broker::peers"),
    ("membership::backfill", "edge_broker::peers::bringing"),
    ("membership::invite", "edge_broker::peers::inviting"),
    ("membership::join", "edge_broker::peers::joining"),
    ("membership::member_tasks", "edge_broker::peers::standing"),
    ("mqtt_door", "bridge"),
    ("mqtt_door::admin", "bridge::operator"),
    ("mqtt_door::cluster", "bridge::roaming"),
    (
        "mqtt_door::connection::cleanup",
        "bridge::connection::leaving",
    ),
    ("mqtt_door::connection::close", "bridge::connection::ending"),
    ("mqtt_door::connection::logs", "bridge::connection::words"),
    (
        "mqtt_door::connection::outbound",
        "bridge::connection::delivering",
    ),
    (
        "mqtt_door::connection::rate_limit",
        "bridge::connection::pacing",
    ),
    ("mqtt_door::delivery::catch_up", "bridge::catch_up"),
    ("mqtt_door::delivery::dispatcher", "bridge::dispatcher"),
    ("mqtt_door::delivery::shared", "bridge::sharing"),
    ("mqtt_door::listener::bind", "bridge::listener::binding"),
    ("mqtt_door::qos0::relay", "bridge::live"),
    ("mqtt_door::retained::capacity", "bridge::retained::room"),
    ("mqtt_door::retained::recovery", "bridge::retained::loading"),
    ("mqtt_door::router", "bridge::topics"),
    ("mqtt_door::router::decode", "bridge::topics::reading"),
    ("mqtt_door::session", "bridge::sessions"),
    ("mqtt_door::session::clients", "bridge::clients"),
    (
        "mqtt_door::session::recovery",
        "bridge::sessions::restoring",
    ),
    (
        "mqtt_door::session::shared_subscription",
        "bridge::sessions::sharing",
    ),
    ("mqtt_door::session::will", "bridge::wills"),
    ("peers::requests", "peers::questions"),
    ("uplink", "cloud_sync"),
    ("uplink::guard", "cloud_sync::driver"),
    ("users", "edge_broker::users"),
    ("users::table", "edge_broker::table"),
];

/// The released name for the target of a log event.
pub fn name_of(target: &str) -> Cow<'_, str> {
    let moved = MOVED.iter().filter(|(path, _)| is_within(target, path));
    match moved.max_by_key(|(path, _)| path.len()) {
        Some((path, released)) => format!("{released}{}", &target[path.len()..]).into(),
        None => target.into(),
    }
}

/// Whether `target` is this module or one inside it.
pub fn is_within(target: &str, module: &str) -> bool {
    let rest = target.strip_prefix(module);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}
