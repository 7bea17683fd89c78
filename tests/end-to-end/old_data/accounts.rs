//! Users and groups of a fixture: passwords of both kinds, rules, a lock, a removed user.

use test_support::gateway::Gateway;
use test_support::mqtt::{Client, Hello};

const CHOSEN: &str = "a password that a person chose";

/// Gives the password that the gateway drew for the user `press`.
pub fn write(gateway: &Gateway, round: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&file, CHOSEN).unwrap();
    let ask = |line: &str| {
        let line = line.replace("ROUND", round);
        let words = line.split(' ');
        let words = words.map(|word| {
            if word == "FILE" {
                file.to_str().unwrap()
            } else {
                word
            }
        });
        gateway.ask(&words.collect::<Vec<_>>())
    };
    ask("group set ROUND-line --publish ROUND/line/%u/# --subscribe ROUND/line/#");
    ask("group set ROUND-panels --subscribe ROUND/panel/%c --client-id ROUND-panel-*");
    ask("user add ROUND-panel --password-file FILE --publish ROUND/# --deny ROUND/recipe/#");
    ask("user add ROUND-camera --no-password --publish ROUND/camera");
    ask("user add ROUND-locked --password-file FILE");
    ask("user set ROUND-locked --lock");
    ask("user add ROUND-removed --password-file FILE");
    ask("user remove ROUND-removed");
    let password = gateway.add_user(&format!("{round}-press"), &format!("--group {round}-line"));

    let mut press = gateway.connect(&hello_of_press(round, &password));
    assert_eq!(press.subscribe(&[(&format!("{round}/line/all"), 1)]), [1]);
    press.disconnect();
    ask("publish ROUND/line/all stop");
    password
}

pub fn check(gateway: &Gateway, round: &str, password: &str) {
    let mut press = gateway.connect(&hello_of_press(round, password));
    let waited = (format!("{round}/line/all"), b"stop".to_vec(), false);
    assert_eq!(press.receive(), waited, "a user's session");
    press.publish_acked(&format!("{round}/line/{round}-press/count"), b"1");
    assert_eq!(
        press.subscribe(&[(&format!("{round}/recipe/1"), 1)]),
        [0x80]
    );

    let hello = |user: &str, password: &str| {
        let user = format!("{round}-{user}");
        Hello::v5(&format!("{user}-1")).login(&user, password)
    };
    let mut panel = gateway.connect(&hello("panel", CHOSEN));
    let by_client_id = format!("{round}/panel/{round}-panel-1");
    assert_eq!(panel.subscribe(&[(&by_client_id, 1)]), [1]);
    panel.publish_acked(&format!("{round}/light"), b"on");
    panel.publish(&format!("{round}/recipe/1"), b"denied", 1, false);
    assert_eq!(panel.puback().1, 0x87);

    // Each refusal makes the next one slower, so `user list` stands for the other users.
    let code = Client::connack_code(gateway.mqtt(), &hello("locked", CHOSEN));
    assert!(code >= 0x80, "{round}-locked: {code}");
}

fn hello_of_press(round: &str, password: &str) -> Hello {
    let name = format!("{round}-press");
    Hello::v3(&name).login(&name, password).persistent()
}
