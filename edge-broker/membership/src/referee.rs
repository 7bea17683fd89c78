//! The client for the referee, which decides which gateway of a pair continues alone. Its current
//! decision is a `Line`. The setting `site.referee` selects the referee:
//!
//! | `site.referee` | Who decides |
//! |---|---|
//! | `central` | the central cluster stores the decision |
//! | `HOST:PORT` | a machine with `edge-broker referee`, known by the key that it showed first |
//! | `none` | a person: `edge-broker site promote` |

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base::background;
use cloud_sync::{CentralConfig, CentralReferee};
use edge_site::referee::{Line, RefereeRequest};
use peers::{Identity, Key, RequestError};

use super::swap;
use crate::SiteSettings;

/// A referee that can be asked.
pub enum Referee {
    /// The central cluster.
    Central(Box<CentralReferee>),
    /// A separate machine that runs `edge-broker referee`.
    Machine(Machine),
}

/// The display name of the configured referee, or `None` if the operator decides.
pub fn name(config: &SiteSettings, central: &CentralConfig) -> Option<String> {
    match config.referee.as_str() {
        _ if is_central(config, central) => Some("the central cluster".to_owned()),
        "auto" | "none" => None,
        address => Some(address.to_owned()),
    }
}

/// Whether the central cluster is the referee.
pub fn is_central(config: &SiteSettings, central: &CentralConfig) -> bool {
    match config.referee.as_str() {
        "central" => true,
        "auto" => !central.bootstrap.is_empty(),
        _ => false,
    }
}

/// Checks that the referee machine at `address` responds, without changing anything on either side.
/// It uses a temporary key, and only reads the `Line` of a site that does not exist. Blocks.
pub fn probe(address: &str, data: &Path) -> Result<(), String> {
    let machine = Machine {
        address: address.to_owned(),
        identity: Identity::temporary().ok_or("the system gives no random numbers")?,
        site_id: 0,
        key_file: key_file(data),
    };
    // A key that cannot be read is not compared.
    let pinned = pinned_key(&machine.key_file, address).unwrap_or_default();
    smol::block_on(machine.call(pinned, None)).map(drop)
}

fn key_file(data: &Path) -> PathBuf {
    swap::site(data).join("referee.key")
}

impl Referee {
    /// Creates the client for the configured referee, or returns `None` if the operator decides.
    pub fn of(
        config: &SiteSettings,
        central: &CentralConfig,
        (data, identity): (&Path, &Identity),
        site_id: u128,
    ) -> Option<Referee> {
        if is_central(config, central) {
            return Some(Referee::Central(Box::new(CentralReferee::new(
                central, site_id,
            ))));
        }
        match config.referee.as_str() {
            "auto" | "none" => None,
            address => Some(Referee::Machine(Machine {
                address: address.to_owned(),
                identity: identity.clone(),
                site_id,
                key_file: key_file(data),
            })),
        }
    }

    /// Sends `request` to the referee and returns its decision. With `None`, only reads the current
    /// decision. An error gives the cause and a remedy, and means that the outcome is unknown.
    /// `is_retry` ends the wait of reads after central has refused the login.
    pub async fn ask(
        &self,
        request: Option<RefereeRequest>,
        is_retry: bool,
    ) -> Result<Line, String> {
        match self {
            Referee::Central(referee) => {
                let response = match request {
                    Some(request) => referee.ask(request).await,
                    None => referee.read_unless_denied(is_retry).await,
                };
                response.map_err(|error| format!("{error}; {}", error.hint()))
            }
            Referee::Machine(machine) => machine.ask(request).await,
        }
    }
}

/// A machine with `edge-broker referee`.
pub struct Machine {
    address: String,
    identity: Identity,
    site_id: u128,
    key_file: PathBuf,
}

impl Machine {
    async fn ask(&self, request: Option<RefereeRequest>) -> Result<Line, String> {
        let file = self.key_file.clone();
        let address = self.address.clone();
        let pinned = background::unblock(move || pinned_key(&file, &address)).await?;
        let (key, line) = self.call(pinned, request).await?;
        if pinned.is_none() {
            let (file, text) = (self.key_file.clone(), format!("{} {key}\n", self.address));
            let written = background::unblock(move || swap::write(&file, text.as_bytes())).await;
            written.map_err(|error| format!("the referee's key cannot be kept: {error}"))?;
        }
        Ok(line)
    }

    async fn call(
        &self,
        pinned: Option<Key>,
        request: Option<RefereeRequest>,
    ) -> Result<(Key, Line), String> {
        let response =
            peers::referee::ask(&self.address, pinned, &self.identity, self.site_id, request);
        response.await.map_err(|error| self.explained(&error))
    }

    fn explained(&self, error: &RequestError) -> String {
        let (address, file) = (&self.address, self.key_file.display());
        match error {
            RequestError::OtherKey(key) => format!(
                "another machine answers at {address}, its key is {key}; if you replaced the \
                 referee while both gateways were linked, delete {file}"
            ),
            error => format!("the referee at {address}: {error}"),
        }
    }
}

/// Reads the key that was pinned at the first contact with the referee at `address`.
fn pinned_key(file: &Path, address: &str) -> Result<Option<Key>, String> {
    let text = match fs::read_to_string(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| format!("{}: {error}", file.display()))?,
    };
    match text.trim().split_once(' ') {
        Some((stored_address, key)) if stored_address == address => {
            let key = key
                .parse()
                .map_err(|what| format!("{}: {what}", file.display()));
            key.map(Some)
        }
        // The settings name another referee now.
        _ => Ok(None),
    }
}
