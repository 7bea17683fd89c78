//! The commands about users and groups.

use admin::api::Change;
use clap::{Args, Subcommand};
use door::quota::Limit;

use super::{Common, examples};

/// Commands about users.
#[derive(Debug, Clone, Subcommand)]
pub enum UserCommand {
    /// Add a user and print its generated password. The password is shown only once.
    #[command(after_help = examples::USER_ADD)]
    Add(AddUserArgs),
    /// List the users, their rights and their quotas.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Change the rights or the quota of a user, or lock it.
    #[command(after_help = examples::USER_SET)]
    Set(SetUserArgs),
    /// Give a user a new password, and print it once.
    #[command(after_help = examples::USER_PASSWORD)]
    Password {
        #[command(flatten)]
        common: Common,
        /// Name of the user
        name: String,
        /// Use the password in this file instead of generating one; - asks for it, or reads it from
        /// standard input
        #[arg(long, value_name = "FILE")]
        password_file: Option<String>,
    },
    /// Remove a user, disconnect its clients and end its certificates for good.
    Remove {
        #[command(flatten)]
        common: Common,
        /// Name of the user
        name: String,
    },
}

/// Flags of `user add`.
#[derive(Debug, Clone, Args)]
pub struct AddUserArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name that the client logs in with
    pub name: String,
    /// Its groups and rules.
    #[command(flatten)]
    pub rights: UserRightsArgs,
    /// Use the password in this file instead of generating one; - asks for it, or reads it from
    /// standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<String>,
    /// Create no password, because the user logs in with a certificate of this name
    #[arg(long, conflicts_with = "password_file")]
    pub no_password: bool,
    /// Do not ask before the first user disconnects the clients that have no login
    #[arg(long, short)]
    pub yes: bool,
}

/// Flags of `user set`.
#[derive(Debug, Clone, Args)]
pub struct SetUserArgs {
    #[command(flatten)]
    pub common: Common,
    /// Name of the user
    pub name: String,
    /// Its groups and rules.
    #[command(flatten)]
    pub rights: UserRightsArgs,
    /// Add the filters and groups to those that it has, instead of replacing them
    #[arg(long)]
    pub add: bool,
    /// Disconnect the user's clients and refuse its logins
    #[arg(long, conflicts_with = "unlock")]
    pub lock: bool,
    /// Accept its logins again
    #[arg(long)]
    pub unlock: bool,
}

/// Commands about groups.
#[derive(Debug, Clone, Subcommand)]
pub enum GroupCommand {
    /// Create a group, or change its rules or its quota.
    #[command(after_help = examples::GROUP_SET)]
    Set {
        #[command(flatten)]
        common: Common,
        /// Name of the group
        name: String,
        /// Rights of its users.
        #[command(flatten)]
        rights: Box<RightsArgs>,
        /// Also apply the group to clients with this id; * matches any text. Note that clients
        /// choose their own ids
        #[arg(long, value_name = "PATTERN")]
        client_id: Vec<String>,
    },
    /// List all groups, their rules and their users.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Remove a group. Its users lose the rights that it gave them.
    Remove {
        #[command(flatten)]
        common: Common,
        /// Name of the group
        name: String,
    },
}

/// Groups of a user, and its own rules.
#[derive(Debug, Clone, Default, Args)]
pub struct UserRightsArgs {
    /// Give it the rights of this group; may be repeated
    #[arg(long, value_name = "GROUP")]
    group: Vec<String>,
    #[command(flatten)]
    rules: RightsArgs,
}

impl UserRightsArgs {
    /// Converts the given flags to a change of the user.
    pub fn change(&self) -> Change {
        Change {
            groups: replacement_list(&self.group),
            ..self.rules.change()
        }
    }
}

/// Topics that may be used, topics that may not, and the quota.
#[derive(Debug, Clone, Default, Args)]
pub struct RightsArgs {
    /// Allow publishing to these topics, e.g. 'plant/+/temp'; every filter flag may be repeated
    #[arg(long, value_name = "FILTER")]
    pub publish: Vec<String>,
    /// Allow subscribing to these topics
    #[arg(long, value_name = "FILTER")]
    pub subscribe: Vec<String>,
    /// Deny both publishing and subscribing, whatever other rules allow
    #[arg(long, value_name = "FILTER")]
    pub deny: Vec<String>,
    /// Deny publishing to these topics
    #[arg(long, value_name = "FILTER")]
    pub deny_publish: Vec<String>,
    /// Deny subscribing to these topics
    #[arg(long, value_name = "FILTER")]
    pub deny_subscribe: Vec<String>,
    /// Messages that a user may publish or produce in a second; more have to wait
    #[arg(long, value_name = "COUNT", value_parser = count, help_heading = QUOTA)]
    messages_per_s: Option<Value>,
    /// The same in bytes, e.g. 64KiB
    #[arg(long, value_name = "SIZE", value_parser = size, help_heading = QUOTA)]
    publish_bytes_per_s: Option<Value>,
    /// Bytes that its Kafka consumers may fetch in a second
    #[arg(long, value_name = "SIZE", value_parser = size, help_heading = QUOTA)]
    fetch_bytes_per_s: Option<Value>,
    /// MQTT and Kafka connections that it may have open at one gateway
    #[arg(long, value_name = "COUNT", value_parser = count, help_heading = QUOTA)]
    connections: Option<Value>,
}

const QUOTA: &str = "Quota (0 = no limit, inherit = remove the value)";

/// The value of a quota limit, or `None` if it is to be inherited.
#[derive(Debug, Clone, Copy)]
struct Value(Option<u64>);

fn count(text: &str) -> Result<Value, String> {
    value(text, text.parse().ok(), "a whole number such as 50")
}

fn size(text: &str) -> Result<Value, String> {
    value(text, settings::parse_bytes(text), "a size such as 64KiB")
}

fn value(text: &str, number: Option<u64>, example: &str) -> Result<Value, String> {
    match number.is_some() || text == "inherit" {
        true => Ok(Value(number)),
        false => Err(format!("write {example}, 0 for no limit, or inherit")),
    }
}

impl RightsArgs {
    /// Converts the given flags to a change of rights and quota.
    pub fn change(&self) -> Change {
        let denied = |more: &Vec<String>| [&self.deny[..], more].concat();
        let limits = [
            (Limit::MessagesPerS, self.messages_per_s),
            (Limit::PublishBytesPerS, self.publish_bytes_per_s),
            (Limit::FetchBytesPerS, self.fetch_bytes_per_s),
            (Limit::Connections, self.connections),
        ];
        let quota = limits
            .iter()
            .filter_map(|(limit, it)| Some((*limit, (*it)?.0)));
        Change {
            quota: quota.collect(),
            groups: None,
            client_ids: None,
            publish: replacement_list(&self.publish),
            subscribe: replacement_list(&self.subscribe),
            deny_publish: replacement_list(&denied(&self.deny_publish)),
            deny_subscribe: replacement_list(&denied(&self.deny_subscribe)),
        }
    }
}

/// Converts the values of a repeatable flag to a replacement list. `''` gives an empty list, and an
/// absent flag gives `None`, which means no change.
pub fn replacement_list(values: &[String]) -> Option<Vec<String>> {
    let non_empty = values.iter().filter(|value| !value.is_empty());
    (!values.is_empty()).then(|| non_empty.cloned().collect())
}
