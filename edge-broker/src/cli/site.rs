//! The commands about sites of several gateways.

use clap::{Args, Subcommand};

use super::{Common, examples};

/// Commands about the gateways that share one log.
#[derive(Debug, Clone, Subcommand)]
pub enum SiteCommand {
    /// Create an invitation, and print the command with which another gateway joins.
    #[command(after_help = examples::SITE_INVITE)]
    Invite {
        #[command(flatten)]
        common: Common,
        /// Name of this gateway, if it is the first one [default: the name of this machine]
        #[arg(long, value_name = "NAME")]
        name: Option<String>,
    },
    /// Join a site with the token of an invitation.
    #[command(after_help = examples::SITE_JOIN)]
    Join(JoinArgs),
    /// Show the leader, the lag of each gateway, and what an acknowledgement currently means.
    #[command(after_help = examples::SITE_STATUS)]
    Status {
        #[command(flatten)]
        common: Common,
    },
    /// Remove a gateway from the site.
    #[command(after_help = examples::SITE_REMOVE)]
    Remove {
        #[command(flatten)]
        common: Common,
        /// Its name in site status
        name: String,
        /// Do not ask, even if that gateway still runs
        #[arg(short, long)]
        yes: bool,
    },
    /// Make this gateway the leader while the other one of a pair is off.
    #[command(after_help = examples::SITE_PROMOTE)]
    Promote {
        #[command(flatten)]
        common: Common,
        /// Confirm that you have checked that the other gateway is off
        #[arg(long, required = true)]
        the_other_is_off: bool,
    },
}

/// Flags of `site join`.
#[derive(Debug, Clone, Args)]
pub struct JoinArgs {
    #[command(flatten)]
    pub common: Common,
    /// The token that site invite printed; - asks for it, or reads it from standard input
    pub token: String,
    /// Name of this gateway in the site [default: the name of this machine]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Replace the gateway of this name, which must be off
    #[arg(long, value_name = "NAME")]
    pub replaces: Option<String>,
    /// Discard the messages that only this gateway has, instead of adding them to the site's log
    #[arg(long)]
    pub forget: bool,
    /// Do not ask, even if logins will change or subscribers will miss messages
    #[arg(short, long)]
    pub yes: bool,
}

/// Flags of `referee`.
#[derive(Debug, Clone, Args)]
pub struct RefereeArgs {
    #[command(flatten)]
    pub common: Common,
    /// UDP address to listen on
    #[arg(long, value_name = "ADDR", default_value = ":4883")]
    pub listen: String,
}
