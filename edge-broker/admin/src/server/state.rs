//! The settings of the admin server, and the state that all its connections share.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use door::{Live, Tls, TlsFiles};

use super::startup_gate::StartupGate;
use crate::dashboard::Dashboard;

settings::settings! {
    /// The `[admin]` section of the configuration.
    pub struct AdminSettings {
        socket: String = "auto".into(), Text,
            "for commands of the same user; auto = admin.sock in storage.dir", needs restart;
        http: String = "localhost:9883".into(), AddressOrOff,
            r#"the dashboard, and /health /ready /metrics /status; "" = off"#;
        hosts: Vec<String> = Vec::new(), Texts,
            "names under which it answers, besides addresses and the machine's own name; * = any \
             characters";
        cert_file: String = String::new(), Text,
            "a certificate (PEM) for HTTPS; without one, only this machine can log in";
        key_file: String = String::new(), Text, "its private key (PEM)";
        actions: bool = false, Bool,
            "true = users with the right $admin/act may retry, kick, clear and publish from the \
             dashboard";
    }
}

impl AdminSettings {
    /// The certificate and key files, if a certificate is configured.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        let mut files = TlsFiles::default();
        files.section = "admin".to_owned();
        files.cert_file.clone_from(&self.cert_file);
        files.key_file.clone_from(&self.key_file);
        (!self.cert_file.is_empty()).then_some(files)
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
