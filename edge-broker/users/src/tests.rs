//! Users that another gateway of the site adds and removes.

use std::time::{Duration, Instant};

use door::accounts::Login;
use edge_log::sim::MemDisk;
use edge_site::SiteConfig;

use super::*;

fn is_in(users: &Users) -> bool {
    let login = Login {
        user: Some("press-7"),
        password: Some(b"k7qm2"),
        client_id: "c",
        certificate: None,
        anonymous: door::Anonymous::No,
        address: None,
    };
    smol::block_on(users.accounts.login(login)).is_ok()
}

/// Both see the same log, as two gateways do.
#[test]
fn a_user_that_another_gateway_adds_or_removes_is_known_here_soon() {
    let (site, _) = Site::open_on(MemDisk::new(7), SiteConfig::default()).unwrap();
    let settings = Settings::default();
    let users = smol::block_on(Users::open(&site, &settings));
    let _following = smol::spawn(users.clone().follow());
    let other: Table<User> = Table::new(site.clone(), USERS);
    let mut user = User::default();
    assert!(user.set_password("k7qm2", true, [[1; 16]; 2]));
    let until = |is_wanted: bool| {
        let begun = Instant::now();
        while is_in(&users) != is_wanted {
            assert!(begun.elapsed() < Duration::from_secs(10), "{is_wanted}");
            std::thread::sleep(Duration::from_millis(20));
        }
    };
    smol::block_on(other.set("press-7", &user)).unwrap();
    until(true);
    // One that starts later knows it before its doors open.
    assert!(is_in(&smol::block_on(Users::open(&site, &settings))));
    smol::block_on(other.remove("press-7")).unwrap();
    until(false);
    smol::block_on(site.stop());
}
