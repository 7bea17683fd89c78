//! Every listener of an imported configuration keeps its own users and rights.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::{Client, Hello, Packet, SOON};
use test_support::{assert_contains_all, reserved_address, scratch};

use super::{import, program, serve};

/// `mosquitto_passwd` made it of the password `secret`.
const HASH: &str = "$7$101$SLWoIlYeREGRg/j7$PpdZoyXUE78F8mg4QTindt1khjg2qEycQreitormerW9hjGmUj\
                    2xiR1SqLb51+UE+m25pW8kVMvGB7dC8Gr58A==";

/// An open listener, one for the hall and one for the yard. Both of these have a user `anna`.
fn plant(dir: &Path, more: &str) -> (Gateway, [SocketAddr; 3]) {
    let addresses = [(); 3].map(|()| reserved_address());
    let [open, hall, yard] = addresses.map(|address| address.port());
    let mut text = format!("per_listener_settings true\nlistener {open} 127.0.0.1\n");
    text += "allow_anonymous true\n";
    for (place, port, other) in [("hall", hall, "bert"), ("yard", yard, "carl")] {
        let users = format!("anna:{HASH}\n{other}:{HASH}\n");
        fs::write(dir.join(format!("{place}.users")), users).unwrap();
        let rights = format!("user anna\ntopic {place}/#\n");
        fs::write(dir.join(format!("{place}.acl")), rights).unwrap();
        text += &format!("listener {port} 127.0.0.1\npassword_file HERE/{place}.users\n");
        text += &format!("acl_file HERE/{place}.acl\n");
    }
    let made = import(dir, &text).replacen("[mqtt]\n", &format!("[mqtt]\n{more}\n"), 1);
    let gateway = Setup::on(&dir.join("data")).listeners(&made).start();
    (gateway, addresses)
}

fn user(name: &str, id: &str) -> Hello {
    Hello::v3(id).login(name, "secret")
}

#[test]
fn each_listener_has_its_own_users_and_rights() {
    let dir = scratch();
    let (gateway, [open, hall, yard]) = plant(dir.path(), "");
    let mut watcher = Client::connect(open, &Hello::v3("w").login("any", "thing"));
    watcher.subscribe(&[("#", 1)]);
    Client::connect(open, &Hello::v3("local")).publish_acked("local", b"1");
    assert_eq!(watcher.receive().0, "local");
    for (address, other, own) in [(hall, "yard/a", "hall/a"), (yard, "hall/a", "yard/a")] {
        let mut anna = Client::connect(address, &user("anna", "a"));
        anna.publish_acked(other, b"1");
        anna.publish_acked(own, b"1");
        assert_eq!(watcher.receive().0, own);
    }
    assert_eq!(Client::connack_code(hall, &user("bert", "b")), 0);
    assert_eq!(Client::connack_code(yard, &user("bert", "b")), 4);
    let anonymous = Client::raw_from(1, hall).greet(&Hello::v3("b"));
    assert!(matches!(anonymous, Ok(Packet::Connack { code: 5, .. })));
    let users = gateway.command("user list --json");
    assert_contains_all(&users, &["carl", "mqtt.listener[2].password_file"]);
}

#[test]
fn a_session_and_a_will_take_no_rights_to_another_listener() {
    let dir = scratch();
    let (_gateway, [open, hall, _]) = plant(dir.path(), "");
    let mut writer = Client::connect(open, &Hello::v3("w"));
    let mut reader = Client::connect(open, &Hello::v3("r").persistent());
    reader.subscribe(&[("#", 1)]);
    writer.publish_acked("yard/unacknowledged", b"1");
    reader.wait(Packet::is_publish);
    reader.leave();
    for topic in ["yard/queued", "hall/queued"] {
        writer.publish_acked(topic, b"1");
    }
    let (mut reader, is_there) = Client::resume(hall, &user("anna", "r").persistent());
    assert!(is_there);
    assert_eq!(reader.receive().0, "hall/queued");
    writer.subscribe(&[("+/will", 1)]);
    for topic in ["yard/will", "hall/will"] {
        let hello = user("anna", topic).will(topic, "gone", 1, false);
        let mut dying = Client::connect(hall, &hello);
        // A second CONNECT ends the connection, and the will is due.
        dying.send(&hello.packet());
        dying.until_closed(SOON).unwrap();
    }
    assert_eq!(writer.receive().0, "hall/will");
}

#[test]
fn a_namesake_in_another_file_is_another_user() {
    let dir = scratch();
    let (_gateway, [_, hall, yard]) = plant(dir.path(), "bind_sessions_to_users = true");
    let anna = user("anna", "a").persistent();
    Client::connect(hall, &anna).leave();
    assert_eq!(Client::connack_code(yard, &anna), 5);
    assert!(Client::resume(hall, &anna).1);
}

#[test]
fn without_passwords_a_client_has_the_rights_of_the_name_that_it_gives() {
    let dir = scratch();
    let rights = "topic read #\nuser anna\ntopic write a\npattern write dev/%c\n";
    fs::write(dir.path().join("acl"), rights).unwrap();
    let text = "listener 1883\nallow_anonymous true\nacl_file HERE/acl\n";
    let gateway = serve(dir.path(), text);
    let mut reader = gateway.subscriber(&Hello::v3("r"), "#", 1);
    let mut anna = gateway.connect(&user("anna", "hall/7"));
    for topic in ["b", "a", "dev/hall", "dev/hall/7"] {
        anna.publish_acked(topic, b"1");
    }
    assert_eq!(reader.receive().0, "a");
    assert_eq!(reader.receive().0, "dev/hall/7");
    gateway.add_user("anna", "");
    anna.until_closed(SOON).unwrap();
    assert_eq!(Client::connack_code(gateway.mqtt(), &user("anna", "a")), 4);
}

#[test]
fn no_name_is_trusted_while_the_password_file_may_lack_a_user() {
    let (whole, damaged) = (format!("anna:{HASH}\n"), format!("anna:{HASH} # hall\n"));
    for (users, code_of_bert) in [(Some(whole), 0), (Some(damaged), 4), (None, 4)] {
        let (dir, address) = (scratch(), reserved_address());
        let file = dir.path().join("users");
        if let Some(users) = &users {
            fs::write(&file, users).unwrap();
        }
        let listener = format!(
            "[[mqtt.listener]]\naddress = '{address}'\npassword_file = '{}'\n\
             trust_user_names = true\n",
            file.display()
        );
        let setup = Setup::on(&dir.path().join("data")).local_anonymous();
        let _gateway = setup.listeners(&listener).start();
        let code = |name| Client::connack_code(address, &Hello::v3("c").login(name, "wrong"));
        assert_eq!([code("anna"), code("bert")], [4, code_of_bert], "{users:?}");
        assert_eq!(Client::connack_code(address, &Hello::v3("c")), 0);
    }
}

#[test]
fn check_config_says_in_words_why_users_or_rights_cannot_be_read() {
    let dir = scratch();
    let (file, here) = (dir.path().join("gateway.toml"), dir.path().display());
    let text = format!("[mqtt]\npassword_file = '{here}/absent'\nacl_file = '{here}'\n");
    fs::write(&file, text).unwrap();
    let checked = program().arg("check-config").arg(file).output().unwrap();
    let said = String::from_utf8(checked.stderr).unwrap();
    assert_contains_all(&said, &[": there is no such file\n", ": it is a folder\n"]);
}

#[test]
fn nothing_is_acknowledged_while_the_rights_cannot_be_read() {
    let dir = scratch();
    let text = "listener 1883\nallow_anonymous true\nacl_file HERE/missing\n";
    let gateway = serve(dir.path(), text);
    let mut client = gateway.connect(&Hello::v3("a"));
    client.publish("a", b"1", 1, false);
    assert_eq!(client.until_closed(SOON), Ok(Vec::new()));
}

#[test]
fn a_websocket_listener_on_an_interface_is_translated_or_reported() {
    let dir = scratch();
    let port = reserved_address().port();
    let made = |host: &str| {
        let text = format!("listener {port} {host}\nprotocol websockets\nallow_anonymous true\n");
        import(dir.path(), &text)
    };
    for name in ["eth0", "eth0.7", "wlan0:1"] {
        assert_contains_all(
            &made(name),
            &["# address = ", "an address of that interface"],
        );
    }
    for host in ["10.0.0.1", "::1", "localhost", "gw7.example.com", ""] {
        assert!(!made(host).contains("# address = "), "{host}");
    }
    let listeners = made("lo") + "\n[[mqtt.listener]]\naddress = '127.0.0.1:0'\n";
    let gateway = Setup::on(&dir.path().join("data"))
        .listeners(&listeners)
        .start();
    let address = gateway.listener("ws", 0);
    assert!(address.ip().is_loopback() && address.port() == port);
}
