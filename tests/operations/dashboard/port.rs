//! The HTTP port: its names, TLS, the files of the page, and the link of the demo.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use ring::digest::{SHA256, digest};
use serde_json::json;
use test_support::gateway::{Gateway, Setup, certificate_lines, make_certificates, program};
use test_support::mqtt::SOON;
use test_support::page::Tab;
use test_support::process::Process;
use test_support::{assert_contains, assert_contains_all, proved, scratch, tools, wait_until};

use super::{browser, column, link};

fn page_folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("admin/page")
}

#[test]
fn monitors_may_use_any_name_and_browsers_only_known_ones() {
    let gateway = Setup::fresh().config("[admin]\nhosts = [\"gw7.example\"]");
    let gateway = gateway.start();
    let status = |host: &str, request: &str| {
        let mut tab = Tab::at(gateway.http());
        host.clone_into(&mut tab.host);
        tab.send(request, "content-type: application/json\r\n", "")
            .status
    };
    for path in ["/health", "/ready", "/metrics"] {
        assert_eq!(status("other.example:9883", &format!("GET {path}")), 200);
    }
    let machine = host::machine::own_names().swap_remove(0);
    for request in ["GET /", "GET /status", "POST /api/status"] {
        assert_eq!(status("other.example:9883", request), 421, "{request}");
        assert_eq!(status("GW7.example:9883", request), 200, "{request}");
        assert_eq!(status(&machine, request), 200, "{request}");
    }
}

#[test]
fn a_form_of_another_site_cannot_even_try_a_password() {
    let gateway = Gateway::fresh();
    let tab = Tab::at(gateway.http());
    let guess = json!({ "user": "a", "password": "b" }).to_string();
    let posted = tab.send("POST /api/login", "content-type: text/plain\r\n", &guess);
    let asked = tab.send("OPTIONS /api/login", "origin: http://a.example\r\n", "");
    assert_eq!((posted.status, asked.status), (400, 400));
    assert!(!asked.head.contains("access-control"), "{}", asked.head);
    let long = json!({ "user": "a".repeat(9000), "password": "b" });
    assert_eq!(tab.ask("login", &long).0, 413);
}

/// The gateway's port at an address of this machine that is not loopback, if it has one.
fn from_the_network(gateway: &Gateway) -> Option<Tab> {
    let mut own = host::machine::own_addresses().into_iter();
    let address = own.find(|it| it.is_ipv4() && !it.is_loopback());
    if address.is_none() {
        println!("this machine has no network, so only loopback is tested");
    }
    Some(Tab::at(SocketAddr::new(address?, gateway.http().port())))
}

#[test]
fn passwords_need_tls_or_loopback() {
    let dir = scratch();
    make_certificates(dir.path(), &[]);
    let open = || Setup::on(dir.path()).args(&["--admin", "0.0.0.0:0"]);
    let gateway = open().start();
    let password = gateway.add_user("anna", "--subscribe $admin/view");
    let proof = json!({ "user": "anna", "password": password });
    if let Some(mut tab) = from_the_network(&gateway) {
        assert_eq!(
            tab.ok("status", &json!({}))["login"]["takes_passwords"],
            false
        );
        assert_eq!(tab.ok("status", &json!({}))["terminal"], json!(null));
        let ticket = json!({ "ticket": link(&gateway).split_once("#ticket=").unwrap().1 });
        assert_eq!([&proof, &ticket].map(|it| tab.ask("login", it).0), [403; 2]);
        // This is how a browser arrives through the published port of a container.
        tab.host = "localhost:9883".into();
        assert_eq!(tab.ask("login", &proof).0, 403);
        tab.with_link(&link(&gateway)).ok("view/log", &json!({}));
    }
    gateway.stop();
    let keys = format!("[admin]\n{}", certificate_lines(dir.path()));
    let gateway = open().config(&keys).start();
    let local = Tab::at(SocketAddr::from(([127, 0, 0, 1], gateway.http().port())));
    let local = local.log_in(&proof);
    let remote = from_the_network(&gateway).inspect(|tab| {
        assert_contains(&tab.ask("status", &json!({})).1.to_string(), "https://");
    });
    let url = format!("https://{}/api/login", remote.unwrap_or(local).address);
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--show-error", "--noproxy", "*", "--cacert"]);
    curl.arg(dir.path().join("tls/ca.crt")).arg(url);
    curl.args(["-H", "content-type: application/json", "-d"]);
    assert_contains(&tools::stdout_of(curl.arg(proof.to_string())), "token");
}

#[test]
fn the_files_are_small_compressed_and_asked_for_again_by_their_tag() {
    let gateway = Gateway::fresh();
    let tab = Tab::at(gateway.http());
    let folders = [page_folder(), page_folder().join("uplot")];
    let files = folders
        .iter()
        .flat_map(|it| it.read_dir().unwrap().flatten());
    let mut total = 0;
    for file in files.map(|entry| entry.path()) {
        let kind = file.extension().and_then(|it| it.to_str());
        if !matches!(kind, Some("html" | "css" | "js" | "svg")) {
            continue;
        }
        let request = format!(
            "GET /{}",
            file.strip_prefix(page_folder()).unwrap().display()
        );
        let plain = tab.send(&request, "", "");
        assert!(plain.body == std::fs::read(&file).unwrap(), "{request}");
        total += plain.body.len();
        let packed = tab.send(&request, "accept-encoding: br, gzip\r\n", "");
        assert!(packed.body.len() < plain.body.len(), "{request}");
        let policy = "content-security-policy: default-src 'self'; frame-ancestors 'self'";
        assert_contains_all(&packed.head, &[policy, "nosniff", "content-encoding: gzip"]);
        let tag = packed
            .head
            .lines()
            .find_map(|it| it.strip_prefix("etag: w/"));
        let again = tab.send(
            &request,
            &format!("if-none-match: W/{}\r\n", tag.unwrap()),
            "",
        );
        assert_eq!((again.status, again.body.len()), (304, 0));
    }
    assert!((50_000..=200_000).contains(&total), "{total} bytes");
    assert_eq!(tab.send("GET /../Cargo.toml", "", "").status, 404);
    proved!("the files of the dashboard have {total} bytes");
}

#[test]
fn uplot_is_unchanged() {
    let folder = page_folder().join("uplot");
    let sums = std::fs::read_to_string(folder.join("SHA256SUMS")).unwrap();
    for (sum, name) in sums.lines().map(|line| line.split_once("  ").unwrap()) {
        let found = digest(&SHA256, &std::fs::read(folder.join(name)).unwrap());
        assert_eq!(admin::record::hex(found.as_ref()), sum, "{name}");
    }
    assert_eq!(sums.lines().count() + 1, folder.read_dir().unwrap().count());
}

#[test]
fn the_demo_goes_on_and_its_link_shows_the_devices_and_the_outage() {
    let flags = "demo --dashboard --seconds 6 --devices 3 --rate 30";
    let mut demo = Process::merged(program().args(flags.split(' ')));
    let link = demo.until("the link", |lines| {
        let mut lines = lines.iter().map(|line| line.trim().to_owned());
        lines.find(|line| line.contains("#ticket="))
    });
    let address = link.split('/').nth(2).unwrap().parse().unwrap();
    let tab = Tab::at(address).with_link(&link);
    wait_until("the devices", SOON, || {
        column(&tab.ok("view/clients", &json!({})), "client") == ["press01", "press02", "press03"]
    });
    tab.ok("act/publish", &json!({ "topic": "lamp", "value": "on" }));
    let charts = browser::run("demo.js", &json!(format!("http://{address}/")));
    let events = ["1 uplink cut, 2 kill -9", "3 uplink back, 4 kill -9"];
    assert_contains_all(charts["events"].as_str().unwrap(), &events);
    assert!(charts["gaps"].as_u64() >= Some(1), "{charts}");
    assert!(charts["peak"].as_u64() >= Some(10), "{charts}");
    assert!(demo.terminate().0.success());
    assert!(std::net::TcpStream::connect(address).is_err());
}
