//! The commands that ask a running gateway, `check-config` and `certificate`.
//!
//! Each reads its flags, asks over the admin socket, prints. `serve` and `demo` are elsewhere.

mod central;
mod certificate;
mod check_config;
mod clients;
mod confirm;
mod device;
mod format;
mod group;
mod import;
mod ledger;
mod publish;
mod referee;
mod retained;
mod site;
mod status;
mod tail;
mod take_over;
mod topic;
mod user;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use admin::client::Gateway;
use door::{Syntax, escape_as};
use host::failure::{Exit, Failure};
use serde::Serialize;

use crate::cli::{Common, ServeArgs};
use crate::config::Config;
pub use central::run as central;
pub use certificate::run as certificate;
pub use check_config::run as check_config;
pub use clients::{clients, kick, sessions, subscriptions};
pub use device::run as device;
pub use group::run as group;
pub use import::run as import;
pub use ledger::run as ledger;
pub use publish::run as publish;
pub use referee::run as referee;
pub use retained::run as retained;
pub use site::run as site;
pub use status::run as status;
pub use tail::run as tail;
pub use topic::run as topic;
pub use user::run as user;

/// Prints a whole answer. A reader that went away (`| head`) ends the command quietly.
///
/// Everything but line feeds is escaped here. Text that a client or a file supplied goes through
/// [`door::escape`] or a table first, so that it cannot begin a line of its own.
fn print(text: &str) -> Result<ExitCode, Failure> {
    let text = escape_as(text, Syntax::Page);
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
        Err(error) => Err(Failure::new(Exit::IO, format!("cannot write: {error}"))),
    }
}

/// Prints an answer as JSON on one line.
fn print_json<T: Serialize>(answer: &T) -> Result<ExitCode, Failure> {
    let text = serde_json::to_string(answer)
        .map_err(|error| Failure::new(Exit::SOFTWARE, error.to_string()))?;
    print(&format!("{}\n", escape_as(&text, Syntax::Json)))
}

/// `KEY=VALUE` arguments.
fn settings(arguments: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let pair = |text: &String| {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            Failure::new(Exit::USAGE, format!("a setting is KEY=VALUE: {text}"))
                .fix("e.g. retention.ms=86400000")
        })?;
        Ok((key.trim().to_owned(), value.trim().to_owned()))
    };
    arguments.iter().map(pair).collect()
}

impl Common {
    /// `--data`, or else the folder that the configuration on this machine names.
    fn data_folder(&self) -> Result<PathBuf, Failure> {
        match &self.data {
            Some(data) => Ok(data.clone()),
            None => Ok(Config::load(&ServeArgs::default())?.storage.dir),
        }
    }

    /// The gateway that the command is about.
    fn gateway(&self) -> Result<Gateway, Failure> {
        Ok(Gateway::at(self.data_folder()?))
    }
}
