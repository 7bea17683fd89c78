//! Programs in other containers: a Kafka client, and nginx in front of the dashboard.

use std::fs;

use test_support::process::Process;
use test_support::{assert_contains, assert_contains_all, tools, wait_until};

use super::SOON;
use super::engine::{Container, block};

const COMPOSE: &str = include_str!("../../../configs/compose.yaml");

/// The value of a key in the Compose file, or nothing. Its variables have the syntax of a shell.
fn compose_value(key: &str, gateway_host: &str) -> String {
    let mut lines = COMPOSE.lines().map(str::trim);
    let value = lines.find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
    let value = value.unwrap_or_default().trim_matches(['[', ']']);
    let script = format!("GATEWAY_HOST={gateway_host}; printf %s {value} ''");
    tools::output_of("sh", &["-c", &script])
}

#[test]
fn a_kafka_client_beside_the_gateway_of_the_compose_file_reads_with_a_login() {
    for gateway_host in ["", "gateway.local"] {
        let name = "EDGE_BROKER_KAFKA__LISTENER__ADVERTISED";
        let container = Container::new().with(name, &compose_value(name, gateway_host));
        let _gateway = container.start();
        let (_, add) = block("user add reader")
            .rsplit_once("edge-broker ")
            .unwrap();
        let said = container.run(&add.trim().replace('\'', ""));
        let password = said.lines().nth(2).unwrap();
        container.run("publish plant/press1/temp 71.3");
        let names = format!("edge-broker {}", compose_value("aliases", gateway_host));
        let kcat = block("kcat -b").replace("gateway.local", "edge-broker");
        let kcat = format!("timeout 30 {}", kcat.replace("PASSWORD", password));
        assert_contains(&container.beside(&names, &kcat).1, "71.3");
    }
}

/// Starts nginx with these `server` blocks, in the container of the clients.
fn start_nginx(container: &Container, servers: &str) -> Process {
    let tls = container.path("nginx");
    let servers = servers.replace("/etc/nginx/tls", tls.to_str().unwrap());
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let folders = kinds.map(|it| format!("{it}_temp_path {it};\n")).concat();
    let head = "daemon off; master_process off; user root; pid nginx.pid; events {}";
    let text = format!("{head}\nhttp {{\naccess_log off;\n{folders}{servers}}}\n");
    container.write("nginx/nginx.conf", &text);
    let line = "exec nginx -e stderr -p \"$PWD/nginx\" -c nginx.conf";
    let mut nginx = Process::merged(&mut container.neighbour("edge-broker", line));
    wait_until("nginx", SOON, || {
        assert!(!nginx.has_ended(), "{:?}", nginx.printed());
        tls.join("nginx.pid").exists()
    });
    nginx
}

/// Asks the proxy, and returns the head and the body of its answer.
fn ask(container: &Container, port: u16, path: &str, flags: &str) -> String {
    let line = format!(
        "curl -sS -i --noproxy '*' --cacert nginx/ca.crt --connect-to ::127.0.0.1:{port} \
         https://gateway.local/{path} {flags}"
    );
    container.beside("edge-broker", &line).1
}

#[test]
fn the_dashboard_takes_a_login_through_nginx_only_by_the_recipe() {
    let mut container = Container::new().with("EDGE_BROKER_ADMIN__HOSTS", "gateway.local");
    container.mounts = vec![["config", "/etc/edge-broker", "ro"]];
    let _gateway = container.start();
    let said = container.run("user add admin --subscribe $admin/view");
    let password = said.lines().nth(2).unwrap();
    let json = "-H 'content-type: application/json' -d";
    let login = format!(r#"{json} '{{"user":"admin","password":"{password}"}}'"#);
    container.run("certificate --name edge-broker --name gateway.local");
    fs::create_dir(container.path("nginx")).unwrap();
    for (from, to) in [("ca", "ca"), ("server", "proxy")] {
        for kind in ["crt", "key"] {
            let from = container.path(&format!("data/tls/{from}.{kind}"));
            fs::copy(from, container.path(&format!("nginx/{to}.{kind}"))).unwrap();
        }
    }
    let recipe = block("proxy_pass");
    let plain = |port: u16, lines: &str| {
        let server = recipe.replace("443", &port.to_string());
        server.replace("proxy_pass https", &format!("{lines} proxy_pass http"))
    };
    let host = "proxy_http_version 1.1; proxy_set_header Host $host;";
    let forwarded = "proxy_set_header X-Forwarded-Proto https; \
                     proxy_set_header X-Forwarded-For 127.0.0.1;";
    let servers = [
        recipe.to_owned(),
        plain(1, &format!("{host} {forwarded}")),
        plain(2, host),
        plain(3, "proxy_http_version 1.0;"),
        plain(4, &format!("proxy_http_version 1.1; {forwarded}")),
    ];
    let _nginx = start_nginx(&container, &servers.concat());
    let refused = ask(&container, 1, "api/login", &login);
    assert_contains_all(&refused, &[" 403 ", "a proxy in another container"]);

    let data = format!("\"{}/", container.path("data").display());
    let keys = block("cert_file = ").replace("\"/data/", &data);
    container.write("config/edge-broker.toml", &keys);
    container.run("reload");
    for port in 1..=4 {
        let refused = ask(&container, port, "", "");
        assert_contains_all(&refused, &[" 400 ", "proxy_pass https://"]);
    }
    assert_contains_all(&ask(&container, 443, "", ""), &[" 200 ", "<script"]);
    let answer = ask(&container, 443, "api/login", &login);
    let (_, token) = answer.split_once(r#""token":""#).expect(&answer);
    let token = token.split('"').next().unwrap();
    let flags = format!("-H 'x-edge-token: {token}' {json} {{}}");
    assert_contains(&ask(&container, 443, "api/view/log", &flags), "logs in");
}
