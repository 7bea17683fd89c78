//! The commands about users and groups.

use admin::api::Change;
use clap::{Args, Subcommand};

use super::{Common, examples};

/// Commands about users.
#[derive(Debug, Clone, Subcommand)]
pub enum UserCommand {
    /// Add a user and print its generated password. The password is shown only once.
    #[command(after_help = examples::USER_ADD)]
    Add(AddUserArgs),
    /// List the users and their rights.
    List {
        #[command(flatten)]
        common: Common,
    },
    /// Change the rights of a user, or lock it.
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
    /// Remove a user and disconnect its clients.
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
    /// Create a group, or change its rules.
    #[command(after_help = examples::GROUP_SET)]
    Set {
        #[command(flatten)]
        common: Common,
        /// Name of the group
        name: String,
        /// Rights of its users.
        #[command(flatten)]
        rights: RightsArgs,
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
    /// The lists that were given.
    pub fn change(&self) -> Change {
        Change {
            groups: given(&self.group),
            ..self.rules.change()
        }
    }
}

/// Topics that may be used, and topics that may not. Each flag may be repeated.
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
}

impl RightsArgs {
    /// The lists that were given.
    pub fn change(&self) -> Change {
        let denied = |more: &Vec<String>| [&self.deny[..], more].concat();
        Change {
            groups: None,
            client_ids: None,
            publish: given(&self.publish),
            subscribe: given(&self.subscribe),
            deny_publish: given(&denied(&self.deny_publish)),
            deny_subscribe: given(&denied(&self.deny_subscribe)),
        }
    }
}

/// A list that replaces another. `''` leaves nothing of it; no flag leaves it as it is.
pub fn given(values: &[String]) -> Option<Vec<String>> {
    let filled = values.iter().filter(|value| !value.is_empty());
    (!values.is_empty()).then(|| filled.cloned().collect())
}
