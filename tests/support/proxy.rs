//! A real HTTP proxy and a real SOCKS5 proxy, each with a login.

use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::{Process, TIMEOUT};
use crate::{reserved_address, secret_file, wait_until};

pub const PASSWORD: &str = "let-me-through";

/// Killed when it is dropped.
pub struct Proxy {
    pub scheme: &'static str,
    pub address: SocketAddr,
    pub password_file: PathBuf,
    command: Command,
    process: Option<Process>,
}

impl Proxy {
    pub fn http(dir: &Path) -> Proxy {
        let (address, config) = (reserved_address(), dir.join("tinyproxy.conf"));
        let port = address.port();
        let text = format!("Port {port}\nListen 127.0.0.1\nTimeout 600\nBasicAuth gw {PASSWORD}\n");
        std::fs::write(&config, text + "LogLevel Error\n").unwrap();
        let mut command = Command::new("tinyproxy");
        command.args(["-d", "-c"]).arg(config);
        Proxy::start("http", dir, address, command)
    }

    pub fn socks(dir: &Path) -> Proxy {
        let (address, mut command) = (reserved_address(), Command::new("microsocks"));
        let port = address.port().to_string();
        command.args(["-i", "127.0.0.1", "-p", &port, "-u", "gw", "-P", PASSWORD]);
        Proxy::start("socks5", dir, address, command)
    }

    fn start(scheme: &'static str, dir: &Path, address: SocketAddr, command: Command) -> Proxy {
        let password_file = secret_file(&dir.join(format!("{scheme}.password")), PASSWORD);
        let mut proxy = Proxy {
            scheme,
            address,
            password_file,
            command,
            process: None,
        };
        proxy.restart();
        proxy
    }

    /// Kills it with all its connections, and starts it again.
    pub fn restart(&mut self) {
        self.process = None;
        self.process = Some(Process::start(&mut self.command));
        wait_until("the proxy listens", TIMEOUT, || {
            TcpStream::connect(self.address).is_ok()
        });
    }

    /// The keys of an uplink that uses it.
    pub fn keys(&self) -> String {
        let Proxy {
            scheme,
            address,
            password_file,
            ..
        } = self;
        format!("proxy = '{scheme}://gw@{address}'\nproxy_password_file = {password_file:?}\n")
    }
}
