//! A real RabbitMQ with its plugins for MQTT and WebSocket, on loopback only.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;
use test_support::process::{Process, TIMEOUT};
use test_support::{reserved_address, scratch, tools, wait_until};

/// The queue of this client takes five messages, and refuses further ones.
pub const NARROW_CLIENT: &str = "narrow";

/// Killed when it is dropped.
pub struct RabbitMq {
    pub mqtt: SocketAddr,
    pub websocket: SocketAddr,
    _server: Process,
    /// Erlang would otherwise start this name service as a daemon, which outlives the test.
    _epmd: Process,
    _dir: TempDir,
}

fn definitions() -> String {
    let all =
        json!({"user": "guest", "vhost": "/", "configure": ".*", "read": ".*", "write": ".*"});
    let definitions = json!({
        "vhosts": [{"name": "/"}],
        "users": [{"name": "guest", "password": "guest", "tags": []}],
        "permissions": [all],
        "policies": [{
            "vhost": "/", "name": "narrow", "pattern": NARROW_CLIENT, "apply-to": "queues",
            "definition": {"max-length": 5, "overflow": "reject-publish"},
        }],
    });
    definitions.to_string()
}

impl RabbitMq {
    pub fn start() -> RabbitMq {
        let programs = tools::installed("rabbitmq/bin");
        let dir = scratch();
        let file = |name: &str, text: &str| {
            fs::write(dir.path().join(name), text).unwrap();
            dir.path().join(name)
        };
        let [mqtt, websocket, names, nodes] = [(); 4].map(|()| reserved_address());
        let config = format!(
            "listeners.tcp = none\nmqtt.listeners.tcp.1 = {mqtt}\nweb_mqtt.tcp.ip = 127.0.0.1\n\
             web_mqtt.tcp.port = {}\ndistribution.listener.interface = 127.0.0.1\n\
             load_definitions = {}\n",
            websocket.port(),
            file("definitions.json", &definitions()).display()
        );
        let command = |name: &str| {
            let mut command = Command::new(programs.join(name));
            command.env("ERL_EPMD_ADDRESS", "127.0.0.1");
            command.env("ERL_EPMD_PORT", names.port().to_string());
            command
        };
        let epmd = Process::start(&mut command("epmd"));
        wait_until("epmd listens", TIMEOUT, || {
            TcpStream::connect(names).is_ok()
        });
        let plugins = file("plugins", "[rabbitmq_mqtt, rabbitmq_web_mqtt].");
        let mut server = Process::merged(
            command("rabbitmq-server")
                .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
                .env("HOME", dir.path())
                .env("RABBITMQ_NODENAME", "test@localhost")
                .env("RABBITMQ_DIST_PORT", nodes.port().to_string())
                .env("RABBITMQ_CONFIG_FILE", file("rabbitmq.conf", &config))
                .env("RABBITMQ_ENABLED_PLUGINS_FILE", plugins)
                .env("RABBITMQ_MNESIA_BASE", dir.path().join("data"))
                .env("RABBITMQ_LOG_BASE", dir.path())
                .env("RABBITMQ_LOGS", "-")
                // The script then becomes the server, so that a kill reaches that.
                .env("RUNNING_UNDER_SYSTEMD", "true"),
        );
        server.until("RabbitMQ has started", |lines| {
            lines
                .iter()
                .position(|it| it.contains("Server startup complete"))
        });
        RabbitMq {
            mqtt,
            websocket,
            _server: server,
            _epmd: epmd,
            _dir: dir,
        }
    }
}
