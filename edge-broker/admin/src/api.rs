//! Requests of commands over the socket, and their answers: plain data, JSON on the wire.
//!
//! `POST /topics/create` with a [`TopicSpec`] answers with a [`TopicInfo`], and so on; a refusal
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
    ClearRetained, Cleared, Client, ClientKind, Connected, Gone, Kick, Kicked, List, ListRequest,
    RetainedMessage, Session, SessionState, Subscription,
};
pub use dashboard::Ticket;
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

/// Paths.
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
    /// `()` → `Vec<GroupInfo>`.
    pub const GROUPS: &str = "/groups/list";
    /// [`super::SetGroup`] → [`super::GroupInfo`].
    pub const SET_GROUP: &str = "/groups/set";
    /// [`super::ByName`] → [`super::GroupInfo`], as it was.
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
    /// [`super::TakeOver`] → `Vec<TakenOver>`, one for each in their order.
    pub const TAKE_OVER: &str = "/import";
    /// [`super::InviteToSite`] → [`super::Invited`].
    pub const INVITE: &str = "/site/invite";
    /// [`super::JoinSite`] → lines of [`super::JoinStep`].
    pub const JOIN: &str = "/site/join";
    /// [`super::JoinSite`] → a list of [`super::JoinWarning`].
    pub const PREVIEW_JOIN: &str = "/site/join/preview";
    /// [`super::RemoveFromSite`] → the same.
    pub const REMOVE_GATEWAY: &str = "/site/remove";
    /// `()` → `()`.
    pub const PROMOTE: &str = "/site/promote";
    /// `()` → [`super::Ticket`].
    pub const TICKET: &str = "/dashboard/ticket";
    /// `()` → the figures of the last hour and the last day, as columns.
    pub const HISTORY: &str = "/history";
    /// `()` → the newest lines of the log, each a [`host::logger::LogLine`].
    pub const LOG: &str = "/log";
    /// `()` → `Vec<Setting>`, as the gateway runs.
    pub const SETTINGS: &str = "/settings";
    /// The request of [`crate::Program::doctor`] → its answer.
    pub const DOCTOR: &str = "/doctor";
    /// [`super::ReloadRequest`] → [`super::Reloaded`].
    pub const RELOAD: &str = "/reload";
    /// `()` → [`crate::report::Report`].
    pub const STATUS: &str = "/status";
}

/// A topic by its name.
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
    /// By their names.
    pub settings: BTreeMap<String, String>,
}

/// A device to be let in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddDevice {
    /// Name.
    pub name: String,
    /// Filters of the topics that it may use.
    pub allow: Vec<String>,
    /// The device's key in hexadecimal digits. `None` means a new one.
    pub key: Option<String>,
}

/// A device that may connect.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceInfo {
    /// Name.
    pub name: String,
    /// Filters of the topics that it may use.
    pub allow: Vec<String>,
    /// When the device was added.
    pub added_ms: i64,
    /// Whether the device is connected to this gateway.
    #[serde(default)]
    pub connected: bool,
    /// The network address or the port of its last session here since the gateway started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<String>,
    /// When its last frame came in that session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_ms: Option<i64>,
    /// The device's key; only where it was just added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Addresses that the device can connect to; only where it was just added.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<String>,
}

/// Lists of rules to be replaced. A list that is `None` stays as it is.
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
    /// Limits of its quota.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub quota: QuotaChange,
}

/// The password of a user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Password {
    /// A new one with 128 random bits.
    Draw,
    /// One that a person chose.
    Chosen(String),
    /// None: the user has a certificate.
    None,
}

/// A user to be let in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddUser {
    /// Name.
    pub name: String,
    /// The user's groups and rules; without any it may do what the group `default` may.
    pub change: Change,
    /// The user's password.
    pub password: Password,
}

/// Changes of a user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetUser {
    /// Name.
    pub name: String,
    /// Groups and rules.
    pub change: Change,
    /// Whether the user may connect. `None` means no change.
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

/// A user, a group or a device by its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ByName {
    /// The name of the user, group or device.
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
    /// The user may use every topic, by its rules and its groups.
    pub every_topic: bool,
    /// The user's rights under `$admin/`, by its rules and its groups: `view`, `messages` and
    /// `act`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dashboard: Vec<String>,
    /// The limits that were set for it alone.
    #[serde(default, skip_serializing_if = "Quota::is_empty")]
    pub quota: Quota,
    /// The limits that hold for it, by its own and those of its groups.
    #[serde(default, skip_serializing_if = "Quota::is_empty")]
    pub limits: Quota,
    /// The user may not connect.
    pub locked: bool,
    /// Whether the user has a password; else a certificate proves its name.
    pub has_password: bool,
    /// When the user was added; none for a user of a file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub added_ms: Option<i64>,
    /// The file that it stands in; none for one that was added by a command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The user's password; only where it was just drawn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// The user is the first one: from now on a name that a client gives has to be that of a user.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_first: bool,
    /// A topic that it may publish to; only where it was just added.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
    /// In the place of `topic`, a filter that it may subscribe to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// The client id that it needs for that topic or filter, if it needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// In the place of both, the listeners for Kafka clients, as `SASL_SSL://[::]:9093`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kafka_addresses: Vec<String>,
    /// Doors that the user can connect to, as `mqtts://[::]:8883`; only where it was just added.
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
    /// Client ids that belong to it.
    pub client_ids: Vec<String>,
    /// The group's rules.
    pub rules: Rules,
    /// The limits of each of its users.
    #[serde(default, skip_serializing_if = "Quota::is_empty")]
    pub quota: Quota,
    /// No rules were ever set for it, so it changes nobody's rights.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_only_quota: bool,
    /// Users that are in it.
    pub users: Vec<String>,
}

/// The outcome of a retry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retried {
    /// Name.
    pub topic: String,
    /// Otherwise there was nothing to try again.
    pub was_parked: bool,
}

/// The progress of `uplink flush`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flushed {
    /// The name of the uplink.
    pub uplink: String,
    /// About the number of records that waited at the beginning, and still do.
    pub waiting: u64,
    /// The reason why they do, if this gateway knows one.
    pub problem: Option<String>,
}

/// The request of `uplink skip`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SkipRequest {
    /// The name of the uplink.
    pub name: String,
    /// Only says what blocks it.
    pub dry_run: bool,
}

/// The progress of `uplink skip`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// The topics that were blocked, as they were at the beginning.
    pub blocked: Vec<crate::report::UplinkTopic>,
    /// The dead letters that the uplink has made since.
    pub dead_letters: u64,
    /// The reason why it has ended although records still wait.
    #[serde(default)]
    pub stopped: Option<String>,
    /// The progress with the records of those topics.
    #[serde(flatten)]
    pub progress: Flushed,
}

/// An uplink that was given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forgotten {
    /// The uplink's name.
    pub name: String,
    /// Records that the uplink had not delivered.
    pub waiting: u64,
}

/// Which records central refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LettersRequest {
    /// The dead letters were seen: `status` need not name them any more.
    pub seen: bool,
}

/// Records that central refused, and that nobody had seen before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AboutLetters {
    /// How many, since when, and what the newest says.
    #[serde(flatten)]
    pub letters: super::report::Letters,
    /// Noted as seen.
    pub seen: bool,
}

/// A topic as it is.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicInfo {
    /// Name.
    pub name: String,
    /// Id; never used twice, unlike the name.
    pub id: String,
    /// Settings by their names.
    pub settings: BTreeMap<String, String>,
    /// Bytes of its batches.
    pub stored_bytes: u64,
    /// Records the topic holds.
    pub records: u64,
    /// Marks by partition.
    pub partitions: Vec<crate::report::Partition>,
}

/// A message to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publish {
    /// A topic of the log, or an MQTT topic.
    pub topic: String,
    /// The topic is an MQTT topic: the routes say where it goes.
    pub mqtt: bool,
    /// Keep the message as the last message of its MQTT topic.
    #[serde(default)]
    pub retain: bool,
    /// `None` means that the key decides.
    pub partition: Option<u32>,
    /// Key of the record.
    pub key: Option<Blob>,
    /// Headers.
    pub headers: Vec<(String, Blob)>,
    /// Payload.
    pub value: Blob,
}

/// The place of a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// Level of the acknowledgement.
    pub level: String,
    /// Topic of the log.
    pub topic: String,
    /// Partition.
    pub partition: u32,
    /// Offset; none at level `memory`, where none is known yet.
    pub offset: Option<i64>,
    /// From the request read to the ticket spent.
    pub took_us: u64,
}
