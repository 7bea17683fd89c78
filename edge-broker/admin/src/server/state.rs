//! The settings of the admin server, and the state that all its connections share.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use base::Live;
use door::{Tls, TlsFiles};

use super::startup_gate::StartupGate;
use crate::dashboard::Dashboard;

settings::settings! {
    /// The `[admin]` section of the configuration.
    pub struct AdminSettings {
        socket: String = "auto".into(), Text,
            "The Unix socket through which commands such as edge-broker status reach the gateway, \
             if the same user runs them. \"auto\" means admin.sock in storage.dir.", needs restart;
        http: String = "localhost:9883".into(), AddressOrOff,
            "The address of the dashboard, which also serves /health, /ready, /metrics and \
             /status. If it is empty, they are all off.";
        hosts: Vec<String> = Vec::new(), Texts,
            "Further host names under which the dashboard answers, where * matches any characters. \
             IP addresses and the machine's own name always work.";
        cert_file: String = String::new(), Text,
            "The PEM file with a certificate for HTTPS. Without one, users can log in only from \
             this machine.";
        key_file: String = String::new(), Text,
            "The PEM file with the private key of cert_file.";
        actions: bool = false, Bool,
            "With true, users who have the right $admin/act can use the dashboard to retry topics, \
             disconnect clients, clear retained messages and publish.";
    }
}

impl AdminSettings {
    /// The certificate and key files, if a certificate is configured.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        (!self.cert_file.is_empty()).then(|| TlsFiles {
            section: "admin".to_owned(),
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
            ..TlsFiles::default()
        })
    }

    /// Returns the invalid keys, each with an explanation that is worded to follow the key's name.
    pub fn contradictions(&self) -> Vec<(&'static str, String)> {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.*".contains(letter);
        let is_wrong = |name: &&String| name.is_empty() || !name.chars().all(is_allowed);
        let wrong = self.hosts.iter().filter(is_wrong).map(|name| {
            let remedy = "takes names such as gw7.example.com, without scheme, port or path";
            ("hosts", format!("{remedy}: {name:?}"))
        });
        let unpaired = match (self.cert_file.is_empty(), self.key_file.is_empty()) {
            (false, true) => Some(("cert_file", "needs admin.key_file, too".to_owned())),
            (true, false) => Some(("key_file", "needs admin.cert_file, too".to_owned())),
            _ => None,
        };
        wrong.chain(unpaired).collect()
    }
}

/// The settings in force.
pub struct ActiveSettings {
    pub settings: AdminSettings,
    pub tls: Option<Arc<Tls>>,
    /// Incremented when the address changes, or TLS is turned on or off. Older connections are then
    /// closed.
    pub generation: u64,
}

/// The state that all connections share.
pub struct State {
    pub gate: StartupGate,
    pub dashboard: Arc<Dashboard>,
    /// The addresses that the listeners are bound to.
    pub addresses: Mutex<Vec<SocketAddr>>,
    pub active: Live<ActiveSettings>,
}

impl State {
    pub fn new(gate: StartupGate, settings: &AdminSettings) -> State {
        let active = ActiveSettings {
            settings: settings.clone(),
            tls: settings.tls_files().map(Tls::open),
            generation: 0,
        };
        State {
            gate,
            dashboard: Arc::new(Dashboard::new()),
            addresses: Mutex::default(),
            active: Live::new(active),
        }
    }
}
