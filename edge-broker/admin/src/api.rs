//! The JSON requests that CLI commands send over the admin socket, and their responses.
//!
//! For example, `POST /topics/create` takes a [`TopicSpec`] and returns a [`TopicInfo`]. An error
//! is a [`host::failure::Refusal`] with a status of 400 or more.

use std::collections::BTreeMap;

use door::quota::{Quota, QuotaChange};
use door::rights::Rules;
pub use membership::api::{InviteToSite, Invited, JoinSite, JoinStep, JoinWarning, RemoveFromSite};
use serde::{Deserialize, Serialize};

pub use self::settings::{Holds, LEFT_OUT, SECRET_FILES, Setting, SettingSource};
use super::record::Blob;
pub use crate::config_state::{ConfigState, LastReload, Outcome};
pub use clients::{
    ClearRetained, Cleared, Client, ClientKind, Connected, Gone, Guests, Kick, Kicked, List,
    ListRequest, RetainedMessage, Session, SessionState, Subscription,
};
pub use dashboard::Ticket;
pub use dashboard::{Earlier, EarlierPoint, Figures};
pub use import::{StoredMessage, StoredSession, TakeOver, TakenOver};
pub use reload::{KeyChange, ReloadRequest, Reloaded};
pub use resend::{REPEATED_MAX, ResendMode, ResendRequest, Resent};

mod clients;
mod dashboard;
mod import;
mod reload;
mod resend;
mod settings;

/// Largest body of most commands.
pub const BODY_BYTES_MAX: usize = 4 << 20;

/// Largest body of a command that carries messages. It holds the largest message in JSON.
pub const MESSAGE_BODY_BYTES_MAX: usize = 24 << 20;

/// The endpoint paths, each documented as request type → response type.
pub mod path {
    /// `()` → `Vec<TopicInfo>`.
    pub const TOPICS: &str = "/topics/list";
    /// [`super::TopicSpec`] → [`super::TopicInfo`].
    pub const CREATE: &str = "/topics/create";
    /// [`super::Named`] → [`super::TopicInfo`].
    pub const DESCRIBE: &str = "/topics/describe";
    /// [`super::TopicSpec`] → [`super::TopicInfo`].
    pub const SET: &str = "/topics/set";
    /// [`super::Named`] → [`super::Named`].
    pub const DELETE: &str = "/topics/delete";
    /// [`super::Publish`] → [`super::Published`].
    pub const PUBLISH: &str = "/publish";
    /// [`crate::tail::Query`] → lines of [`crate::record::Streamed`].
    pub const TAIL: &str = "/tail";
    /// [`super::ByName`] with an MQTT filter → the lines of a [`history::Answer`].
    pub const LAST: &str = "/last";
    /// [`crate::messages::export::ExportRequest`] → lines of [`crate::messages::Message`] and of
    /// [`crate::messages::export::News`].
    pub const EXPORT: &str = "/messages/export";
    /// [`crate::messages::import::Prepare`] → [`crate::messages::import::Prepared`].
    pub const PREPARE_IMPORT: &str = "/messages/prepare";
    /// [`crate::messages::import::Store`] → the number of messages that are stored by now.
    pub const IMPORT: &str = "/messages/import";
    /// [`super::Named`] → [`super::Named`].
    pub const RETRY: &str = "/central/retry";
    /// [`super::LettersRequest`] → [`super::AboutLetters`].
    pub const LETTERS: &str = "/central/letters";
    /// [`super::ByName`] → [`super::Forgotten`].
    pub const FORGET_UPLINK: &str = "/uplinks/forget";
    /// [`super::ByName`] → [`super::Forgotten`].
    pub const FORGET_RULE: &str = "/rules/forget";
    /// [`crate::rule_trial::TrialRequest`] → lines of [`crate::rule_trial::TrialLine`].
    pub const TRY_RULE: &str = "/rules/try";
    /// [`crate::check::CheckRequest`] → a [`crate::check::Checked`] for each uplink.
    pub const CHECK: &str = "/central/check";
    /// [`crate::verify::VerifyRequest`] → lines of [`crate::verify::VerifyLine`].
    pub const VERIFY: &str = "/central/verify";
    /// [`super::ByName`] → lines of [`super::Flushed`].
    pub const FLUSH: &str = "/uplinks/flush";
    /// [`super::SkipRequest`] → lines of [`super::Skipped`].
    pub const SKIP: &str = "/uplinks/skip";
    /// [`super::ResendRequest`] → lines of [`super::Resent`].
    pub const RESEND: &str = "/uplinks/resend";
    /// [`super::ByName`] → [`super::Forgotten`].
    pub const FORGET_ABANDONED: &str = "/uplinks/forget-abandoned";
    /// [`super::AddDevice`] → [`super::DeviceInfo`].
    pub const ADD_DEVICE: &str = "/devices/add";
    /// `()` → `Vec<DeviceInfo>`.
    pub const DEVICES: &str = "/devices/list";
    /// [`super::ByName`] → [`super::ByName`].
    pub const REVOKE: &str = "/devices/revoke";
    /// [`super::ByName`] → lines of text.
    pub const WATCH: &str = "/devices/watch";
    /// [`super::AddUser`] → [`super::UserInfo`].
    pub const ADD_USER: &str = "/users/add";
    /// `()` → `Vec<UserInfo>`.
    pub const USERS: &str = "/users/list";
    /// [`super::SetUser`] → [`super::UserInfo`].
    pub const SET_USER: &str = "/users/set";
    /// [`super::NewPassword`] → [`super::UserInfo`].
    pub const PASSWORD: &str = "/users/password";
    /// [`super::ByName`] → [`super::ByName`].
    pub const REMOVE_USER: &str = "/users/remove";
    /// [`super::ByName`] → `Option<Removal>`, the last removal of a user of that name.
    pub const LAST_REMOVAL: &str = "/users/removal";
    /// `()` → [`super::Guests`].
    pub const GUESTS: &str = "/users/guests";
    /// `()` → `Vec<GroupInfo>`.
    pub const GROUPS: &str = "/groups/list";
    /// [`super::SetGroup`] → [`super::GroupInfo`].
    pub const SET_GROUP: &str = "/groups/set";
    /// [`super::ByName`] → the [`super::GroupInfo`] of the removed group.
    pub const REMOVE_GROUP: &str = "/groups/remove";
    /// [`super::ListRequest`] → [`super::List`] of [`super::Client`].
    pub const CLIENTS: &str = "/clients/list";
    /// [`super::ListRequest`] → [`super::List`] of [`super::Connected`].
    pub const ALL_CLIENTS: &str = "/clients/all";
    /// [`super::ListRequest`] → [`super::List`] of [`super::Gone`].
    pub const GONE: &str = "/clients/gone";
    /// [`super::ListRequest`] → [`super::List`] of [`super::Session`].
    pub const SESSIONS: &str = "/clients/sessions";
    /// [`super::ListRequest`] → [`super::List`] of [`super::Subscription`].
    pub const SUBSCRIPTIONS: &str = "/clients/subscriptions";
    /// [`super::Kick`] → [`super::Kicked`].
    pub const KICK: &str = "/clients/kick";
    /// [`super::ListRequest`] → [`super::List`] of [`super::RetainedMessage`].
    pub const RETAINED: &str = "/retained/list";
    /// [`super::ClearRetained`] → [`super::Cleared`].
    pub const CLEAR_RETAINED: &str = "/retained/clear";
    /// [`super::TakeOver`] → `Vec<TakenOver>`, one per item and in the same order.
    pub const TAKE_OVER: &str = "/import";
    /// [`super::InviteToSite`] → [`super::Invited`].
    pub const INVITE: &str = "/site/invite";
    /// [`super::JoinSite`] → lines of [`super::JoinStep`].
    pub const JOIN: &str = "/site/join";
    /// [`super::JoinSite`] → a list of [`super::JoinWarning`].
    pub const PREVIEW_JOIN: &str = "/site/join/preview";
    /// [`super::RemoveFromSite`] → the request, echoed back.
    pub const REMOVE_GATEWAY: &str = "/site/remove";
    /// `()` → `()`.
    pub const PROMOTE: &str = "/site/promote";
    /// `()` → [`super::Ticket`].
    pub const TICKET: &str = "/dashboard/ticket";
    /// `()` → the figures of the last hour and the last day, as columns.
    pub const HISTORY: &str = "/history";
    /// [`super::Earlier`] → `()`.
    pub const EARLIER_HISTORY: &str = "/history/earlier";
    /// `()` → the newest lines of the log, each a [`host::logger::LogLine`].
    pub const LOG: &str = "/log";
    /// `()` → `Vec<Setting>`, the settings in effect.
    pub const SETTINGS: &str = "/settings";
    /// The request of [`crate::Program::doctor`] → its answer.
    pub const DOCTOR: &str = "/doctor";
    /// [`super::ReloadRequest`] → [`super::Reloaded`].
    pub const RELOAD: &str = "/reload";
    /// `()` → [`crate::report::Report`].
    pub const STATUS: &str = "/status";
}

/// Identifies a topic by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// The topic's local name.
    pub topic: String,
}

/// A topic to be created, or the changes to one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicSpec {
    /// Name.
    pub topic: String,
    /// `None` means the default for a new topic, and no change for one that exists.
    pub partitions: Option<u32>,
    /// The topic settings, by name.
    pub settings: BTreeMap<String, String>,
}

/// A request to register a device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddDevice {
    /// Name.
    pub name: String,
    /// Filters for the topics that the device may use.
    pub allow: Vec<String>,
    /// The device's key in hexadecimal. If `None`, a new key is generated.
    pub key: Option<String>,
}

/// A device that may connect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceInfo {
    /// Name.
    pub name: String,
    /// Filters for the topics that the device may use.
    pub allow: Vec<String>,
    /// When the device was added.
    pub added_ms: i64,
    /// Whether the device is connected to this gateway.
    #[serde(default)]
    pub connected: bool,
    /// The network address or serial port of the device's last session since this gateway started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// When the last frame of that session was received.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_ms: Option<i64>,
    /// The device's key. Only set in the response to `AddDevice`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The addresses that the device can connect to. Only set in the response to `AddDevice`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

/// Changes to the rules of a user or group. Each list replaces the current one, and `None` leaves
/// it unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// Groups of a user.
    pub groups: Option<Vec<String>>,
    /// Client ids of a group.
    pub client_ids: Option<Vec<String>>,
    /// Topics to publish to.
    pub publish: Option<Vec<String>>,
    /// Topics to subscribe to.
    pub subscribe: Option<Vec<String>>,
    /// Topics not to publish to.
    pub deny_publish: Option<Vec<String>>,
    /// Topics not to subscribe to.
    pub deny_subscribe: Option<Vec<String>>,
    /// Changes to the quota.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quota: QuotaChange,
}

/// The password of a user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Password {
    /// Generate a password with 128 random bits.
    Draw,
    /// Use the given password.
    Chosen(String),
    /// No password. The user authenticates with a certificate.
    None,
}

/// A request to add a user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddUser {
    /// Name.
    pub name: String,
    /// The user's groups and rules. Without any, the user has the rights of the group `default`.
    pub change: Change,
    /// The user's password.
    pub password: Password,
}

/// A request to change a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetUser {
    /// Name.
    pub name: String,
    /// Groups and rules.
    pub change: Change,
    /// Whether the user is barred from connecting. `None` means no change.
    pub locked: Option<bool>,
}

/// A new password for a user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewPassword {
    /// Name.
    pub name: String,
    /// The user's password from now on.
    pub password: Password,
}

/// Identifies an object, such as a user, group, device or uplink, by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByName {
    /// The object's name.
    pub name: String,
}

/// A user that may connect.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserInfo {
    /// Name.
    pub name: String,
    /// The user's groups.
    pub groups: Vec<String>,
    /// Rules for the user alone.
    pub rules: Rules,
    /// Whether the user's rules and groups allow every topic.
    pub every_topic: bool,
    /// The rights under `$admin/` that the user's rules and groups grant: `view`, `messages` and
    /// `act`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dashboard: Vec<String>,
    /// The limits set on the user directly.
    #[serde(default, skip_serializing_if = "Quota::is_empty")]
    pub quota: Quota,
    /// The effective limits, combined from the user's own and those of its groups.
    #[serde(default, skip_serializing_if = "Quota::is_empty")]
    pub limits: Quota,
    /// The user may not connect.
    pub locked: bool,
    /// Whether the user has a password. Otherwise it authenticates with a certificate.
    pub has_password: bool,
    /// When the user was added. `None` for a user defined in a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added_ms: Option<i64>,
    /// The file that defines the user. `None` for a user added by a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The user's password. Only set if this request generated it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// Whether this is the first user. From now on, clients cannot connect with an unknown user
    /// name, or by default without one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first: bool,
    /// An example of a topic that the user may publish to. Only set in the response to `AddUser`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// An example of a filter that the user may subscribe to, if there is no `topic`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The client id required for `topic` or `filter`, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The Kafka listeners, such as `SASL_SSL://[::]:9093`, if there is neither `topic` nor
    /// `filter`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kafka_addresses: Vec<String>,
    /// The listeners that the user can connect to, such as `mqtts://[::]:8883`. Only set in the
    /// response to `AddUser`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

/// A group to be made or changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetGroup {
    /// Name.
    pub name: String,
    /// The group's rules and client ids.
    pub change: Change,
}

/// A group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupInfo {
    /// Name.
    pub name: String,
    /// The client ids that belong to the group.
    pub client_ids: Vec<String>,
    /// The group's rules.
    pub rules: Rules,
    /// The limits that apply to each user in the group.
    #[serde(default, skip_serializing_if = "Quota::is_empty")]
    pub quota: Quota,
    /// Whether the group has never had rules, and so does not affect anyone's rights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_only_quota: bool,
    /// The members of the group.
    pub users: Vec<String>,
}

/// The outcome of a retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retried {
    /// Name.
    pub topic: String,
    /// Whether the topic was parked. If not, there was nothing to retry.
    pub was_parked: bool,
}

/// The progress of `uplink flush`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flushed {
    /// The name of the uplink.
    pub uplink: String,
    /// The approximate number of records from before the flush that are still waiting.
    pub waiting: u64,
    /// Why records are still waiting, if this gateway knows.
    pub problem: Option<String>,
}

/// The request of `uplink skip`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipRequest {
    /// The name of the uplink.
    pub name: String,
    /// Only report what blocks the uplink, without skipping anything.
    pub dry_run: bool,
}

/// The progress of `uplink skip`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The blocked topics, in their state when the command began.
    pub blocked: Vec<crate::report::UplinkTopic>,
    /// The number of dead letters that the uplink has produced since the command began.
    pub dead_letters: u64,
    /// Why the command ended although records are still waiting.
    #[serde(default)]
    pub stopped: Option<String>,
    /// The progress in forwarding the blocked topics.
    #[serde(flatten)]
    pub progress: Flushed,
}

/// The result of forgetting an uplink.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    /// The uplink's name.
    pub name: String,
    /// Records that the uplink had not delivered.
    pub waiting: u64,
}

/// A request for a summary of the dead letters, the records that central rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LettersRequest {
    /// Mark the dead letters as seen, so that `status` stops reporting them.
    pub seen: bool,
}

/// A summary of the dead letters that had not yet been marked as seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AboutLetters {
    /// The number of dead letters, when they began, and details of the newest one.
    #[serde(flatten)]
    pub letters: super::report::Letters,
    /// Whether this request marked the dead letters as seen.
    pub seen: bool,
}

/// The current state of a topic.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicInfo {
    /// Name.
    pub name: String,
    /// The topic id. Unlike the name, it is never reused.
    pub id: String,
    /// Settings by their names.
    pub settings: BTreeMap<String, String>,
    /// The total size of the topic's batches.
    pub stored_bytes: u64,
    /// Records the topic holds.
    pub records: u64,
    /// The offsets of each partition.
    pub partitions: Vec<crate::report::Partition>,
}

/// A message to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// A topic of the log, or an MQTT topic.
    pub topic: String,
    /// Whether `topic` is an MQTT topic, which the routes map to a topic of the log.
    pub mqtt: bool,
    /// Whether to store the message as the retained message of its MQTT topic.
    #[serde(default)]
    pub retain: bool,
    /// The partition. If `None`, it is chosen by the key.
    pub partition: Option<u32>,
    /// Key of the record.
    pub key: Option<Blob>,
    /// Headers.
    pub headers: Vec<(String, Blob)>,
    /// Payload.
    pub value: Blob,
}

/// Where a published message was stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// Level of the acknowledgement.
    pub level: String,
    /// Topic of the log.
    pub topic: String,
    /// Partition.
    pub partition: u32,
    /// The offset. `None` at level `memory`, where it is not known yet.
    pub offset: Option<i64>,
    /// The time from reading the request until the write was acknowledged.
    pub took_us: u64,
}
