//! Logins of every kind, and what changes mean for those who are logged in.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::*;
use crate::certified::Maker;
use crate::mosquitto::AccessFile;
use crate::rights::Rules;

const PASSWORD: &str = "k7qm2xkc9r";

fn user(stored: Option<Stored>) -> User {
    User {
        password: stored,
        groups: vec![DEFAULT.to_owned()],
        ..User::default()
    }
}

fn drawn(password: &str) -> User {
    user(Stored::drawn(password, [1; 16]))
}

fn set(accounts: &Accounts, name: &str, user: Option<User>) {
    accounts.update(|tables| {
        let users = Arc::make_mut(&mut tables.users);
        match user {
            Some(user) => drop(users.insert(name.to_owned(), Arc::new(user))),
            None => drop(users.remove(name)),
        }
    });
}

fn set_group(accounts: &Accounts, name: &str, group: Group) {
    accounts.update(|tables| {
        let groups = Arc::make_mut(&mut tables.groups);
        groups.insert(name.to_owned(), Arc::new(group));
    });
}

fn with(name: &str, user: User) -> Accounts {
    let accounts = Accounts::default();
    set(&accounts, name, Some(user));
    accounts
}

fn by<'a>(user: &'a str, password: &'a str) -> Login<'a> {
    Login {
        user: Some(user),
        password: Some(password.as_bytes()),
        ..NOBODY
    }
}

const NOBODY: Login<'static> = Login {
    user: None,
    password: None,
    client_id: "c1",
    certificate: None,
    anonymous: Anonymous::Yes,
    address: None,
};

fn login(accounts: &Accounts, login: Login<'_>) -> Result<Arc<Rights>, Why> {
    smol::block_on(accounts.login(login)).map_err(|denied| denied.why)
}

fn why(accounts: &Accounts, of: Login<'_>) -> Option<Why> {
    login(accounts, of).err()
}

fn reads(filter: &str) -> Group {
    Group {
        rules: Rules {
            subscribe: vec![filter.to_owned()],
            ..Rules::default()
        },
        ..Group::default()
    }
}

#[test]
fn a_name_counts_once_there_are_users() {
    let accounts = Accounts::default();
    let rights = login(&accounts, by("DVES_USER", "DVES_PASS")).unwrap();
    assert_eq!(rights.user(), None);
    let far = |login| Login {
        anonymous: Anonymous::No,
        ..login
    };
    assert_eq!(why(&accounts, far(NOBODY)), Some(Why::NoName));
    assert_eq!(why(&accounts, far(by("anna", "x"))), Some(Why::NoUsers));

    set(&accounts, "anna", Some(drawn(PASSWORD)));
    assert_eq!(why(&accounts, NOBODY), None);
    assert_eq!(
        why(&accounts, by("DVES_USER", "DVES_PASS")),
        Some(Why::UnknownUser)
    );
    assert_eq!(why(&accounts, by("anna", "x")), Some(Why::WrongPassword));
    let rights = login(&accounts, far(by("anna", PASSWORD))).unwrap();
    assert_eq!(rights.user(), Some("anna"));
    assert!(rights.reads_all() && rights.writes_all());
}

#[test]
fn a_certificate_is_the_user() {
    let accounts = with("anna", drawn(PASSWORD));
    let certified = Certified {
        name: "press-7".into(),
        maker: Maker::Other,
    };
    let by_certificate = Login {
        certificate: Some(&certified),
        ..by("anna", "wrong")
    };
    let rights = login(&accounts, by_certificate).unwrap();
    assert_eq!(rights.user(), Some("press-7"));
    let locked = User {
        locked: true,
        ..user(None)
    };
    set(&accounts, "press-7", Some(locked));
    assert_eq!(why(&accounts, by_certificate), Some(Why::Locked));
    assert!(accounts.renew(&rights).is_none());
}

#[test]
fn a_change_reaches_those_who_are_logged_in() {
    let accounts = with("anna", drawn(PASSWORD));
    let before = accounts.version();
    let rights = login(&accounts, by("anna", PASSWORD)).unwrap();
    let fewer = User {
        groups: vec!["readers".to_owned()],
        ..drawn(PASSWORD)
    };
    set(&accounts, "anna", Some(fewer.clone()));
    set_group(&accounts, "readers", reads("plant/%u/#"));
    assert!(accounts.version() > before);
    let rights = accounts.renew(&rights).unwrap();
    assert!(rights.may_read(b"plant/anna/x") && !rights.may_publish(b"plant/anna/x"));
    let locked = User {
        locked: true,
        ..fewer
    };
    for other in [Some(locked), Some(drawn("another")), Some(user(None)), None] {
        set(&accounts, "anna", other);
        assert!(accounts.renew(&rights).is_none());
    }
    let anonymous = login(&accounts, NOBODY).unwrap();
    set(&accounts, "bert", Some(drawn("x")));
    assert!(accounts.renew(&anonymous).is_some());
}

#[test]
fn groups_give_rights_to_many() {
    let accounts = with("anna", drawn(PASSWORD));
    let may_read = |of: Login<'_>, topic: &str| {
        let rights = login(&accounts, of).unwrap();
        rights.may_read(topic.as_bytes())
    };
    let anna = by("anna", PASSWORD);
    set_group(&accounts, DEFAULT, reads("all/#"));
    assert!(may_read(anna, "all/x") && !may_read(anna, "x"));
    assert!(may_read(NOBODY, "all/x"));
    set_group(&accounts, ANONYMOUS, reads("public"));
    assert!(may_read(NOBODY, "public") && !may_read(NOBODY, "all/x"));
    let presses = Group {
        client_ids: vec!["press-*".to_owned()],
        ..reads("presses")
    };
    set_group(&accounts, "presses", presses);
    let press = Login {
        client_id: "press-7",
        ..anna
    };
    assert!(may_read(press, "presses") && may_read(press, "all/x"));
    assert!(!may_read(anna, "presses"));
}

#[test]
fn the_files_of_mosquitto_give_its_rights() {
    let accounts = Accounts::default();
    let stored = |password: &str| Stored::drawn(password, [1; 16]).unwrap();
    let users = BTreeMap::from([("anna", "a"), ("bert", "b")]);
    let users = users
        .into_iter()
        .map(|(name, text)| (name.to_owned(), stored(text)));
    let users = users.collect();
    accounts.update(|tables| tables.passwords = Some(Arc::new(users)));
    let rights = login(&accounts, by("anna", "a")).unwrap();
    assert!(rights.reads_all());
    let file = "topic read public\nuser anna\ntopic read #\npattern write dev/%u/#\n";
    let file = AccessFile::read(file).unwrap();
    accounts.update(|tables| tables.access = Some(Arc::new(file)));
    let anna = accounts.renew(&rights).unwrap();
    assert!(anna.may_read(b"x") && !anna.may_read(b"$SYS/x") && !anna.may_publish(b"x"));
    assert!(anna.may_publish(b"dev/anna/x"));
    let bert = login(&accounts, by("bert", "b")).unwrap();
    assert!(bert.may_publish(b"dev/bert/x") && !bert.may_read(b"x"));
    let nobody = login(&accounts, NOBODY).unwrap();
    assert!(nobody.may_read(b"public") && !nobody.may_publish(b"dev//x"));
    // One that was added by a command hides one of the file.
    set(&accounts, "anna", Some(drawn(PASSWORD)));
    assert_eq!(why(&accounts, by("anna", "a")), Some(Why::WrongPassword));
}

#[test]
fn no_pattern_grants_anything_to_a_name_with_a_wildcard() {
    let accounts = Accounts::default();
    let file = "user a+b\ntopic read own/#\npattern read public\npattern deny own/secret\n";
    let file = AccessFile::read(file).unwrap();
    accounts.update(|tables| tables.access = Some(Arc::new(file)));
    assert!(accounts.rights_of("anna", "id").may_read(b"public"));
    assert!(!accounts.rights_of("anna", "i#d").may_read(b"public"));
    let wild = accounts.rights_of("a+b", "id");
    assert!(wild.may_read(b"own/x") && !wild.may_read(b"own/secret") && !wild.may_read(b"public"));
}

/// No machine computes a slow password in this time, and every machine looks one up.
const MOMENT: Duration = Duration::from_millis(2);

#[track_caller]
fn log_in_without_slow_check(accounts: &Accounts, login: Login<'_>) {
    let _turn = accounts.slow.occupy();
    let at_once = smol::block_on(smol::future::poll_once(accounts.login(login)));
    at_once.expect("it waits for a slow check").unwrap();
}

#[test]
fn a_slow_password_is_computed_once() {
    let accounts = with("anna", user(Stored::chosen(PASSWORD, [1; 16])));
    login(&accounts, by("anna", PASSWORD)).unwrap();
    for _ in 0..500 {
        log_in_without_slow_check(&accounts, by("anna", PASSWORD));
    }
    let another = user(Stored::chosen("another", [1; 16]));
    set(&accounts, "anna", Some(another));
    assert_eq!(
        why(&accounts, by("anna", PASSWORD)),
        Some(Why::WrongPassword)
    );
}

#[test]
fn an_unknown_user_takes_the_time_of_a_known_one() {
    let accounts = with("anna", user(Stored::chosen(PASSWORD, [1; 16])));
    let time = |name, password| {
        let begun = Instant::now();
        login(&accounts, by(name, password)).unwrap_err();
        begun.elapsed()
    };
    login(&accounts, by("anna", PASSWORD)).unwrap();
    // Also with a password that is right for the other one.
    let logins = [
        ("anna", "x"),
        ("bert", "x"),
        ("bert", PASSWORD),
        ("bert", PASSWORD),
    ];
    for (name, password) in logins {
        assert!(time(name, password) > MOMENT, "{name} {password}");
    }
}

#[test]
fn guessing_is_slowed_down_for_passwords_that_can_be_guessed() {
    let accounts = with("anna", user(Stored::chosen(PASSWORD, [1; 16])));
    set(&accounts, "press-7", Some(drawn(PASSWORD)));
    let address = Some([10, 0, 0, 1].into());
    let from = |login| Login { address, ..login };
    assert_eq!(why(&accounts, from(by("anna", PASSWORD))), None);
    let mut tries = (0..100).map(|_| why(&accounts, from(by("anna", "x"))).unwrap());
    assert!(tries.any(|why| why == Why::TooManyGuesses));
    // A user that was there before comes back, and so do devices.
    assert_eq!(why(&accounts, from(by("anna", PASSWORD))), None);
    assert_eq!(why(&accounts, from(by("press-7", PASSWORD))), None);
    assert_eq!(why(&accounts, by("anna", "x")), Some(Why::WrongPassword));
}

/// After a power cut all devices log in at once, on one core of a small machine.
#[test]
fn five_thousand_devices_log_in_within_a_moment() {
    let accounts = Accounts::default();
    let password = |number: u32| crate::passwords::draw(u128::from(number).to_be_bytes());
    let users = (0..5000).map(|number| {
        let user = drawn(&password(number));
        (format!("press-{number}"), Arc::new(user))
    });
    accounts.update(|tables| tables.users = Arc::new(users.collect()));
    let begun = Instant::now();
    // Five rounds, of which each may take two seconds.
    for number in (0..5000).cycle().take(25_000) {
        let name = format!("press-{number}");
        log_in_without_slow_check(&accounts, by(&name, &password(number)));
    }
    assert!(begun.elapsed().as_secs() < 10, "{:?}", begun.elapsed());
}

#[test]
fn nobody_logs_in_before_the_users_are_read() {
    let accounts = Accounts::default();
    accounts.update(|tables| tables.is_unread = true);
    assert_eq!(why(&accounts, NOBODY), Some(Why::NotReady));
}

/// Gives the listeners these realms, each with an access file.
fn set_realms(accounts: &Accounts, realms: &[(Realm, &str)]) {
    let realm = |(realm, rules): &(Realm, &str)| {
        let (mut files, rules) = (Files::default(), AccessFile::read(rules).unwrap());
        files.access = Some(Arc::new(rules));
        (*realm, files)
    };
    let realms = realms.iter().map(realm).collect();
    accounts.update(|tables| tables.set_files(Files::default(), realms));
}

#[test]
fn a_stored_identity_has_the_rights_of_its_listener_and_none_without_it() {
    let accounts = Accounts::default();
    let (hall, yard) = (Some("/hall"), Some("/yard"));
    let (hall, yard) = (Realm::new(None, hall, true), Realm::new(None, yard, false));
    let rules = "topic nobody\nuser a:b\ntopic named\n";
    set_realms(&accounts, &[(hall, rules), (yard, "topic #\n")]);
    let stored = [NOBODY, by("a:b", "")].map(|login| {
        let rights = smol::block_on(accounts.login_at(hall, login)).unwrap();
        Identity::parse(Identity::of(&rights).as_str()).unwrap()
    });
    assert_eq!(stored[0].as_str(), "@0-aabf6030f59b08ab-1:");
    let may = |who: &Identity| {
        let topics = ["nobody", "named"].map(|topic| Resource::Topic(topic.as_bytes()));
        topics.map(|topic| accounts.allows(Some(who), "c", Action::Write, topic))
    };
    assert_eq!(stored.each_ref().map(may), [[true, false], [false, true]]);
    set_realms(&accounts, &[(yard, "topic #\n")]);
    for who in stored.iter().chain([&Identity::default()]) {
        assert_eq!(may(who), [false; 2]);
    }
}

#[test]
fn a_claimed_name_is_no_user() {
    let accounts = with("anna", drawn(PASSWORD));
    set(&accounts, "press", Some(user(None)));
    set_group(&accounts, DEFAULT, reads("users/%u"));
    let realm = Realm::new(None, None, true);
    set_realms(&accounts, &[(realm, "pattern read claimed/%u\n")]);
    let login = |login| smol::block_on(accounts.login_at(realm, login));
    let bert = login(by("bert", "")).unwrap();
    assert!(bert.may_read(b"claimed/bert") && !bert.may_read(b"users/bert"));
    assert_eq!(Identity::of(&bert).user(), None);
    let long = "b".repeat(CLAIMED_BYTES_MAX + 1);
    let far = Login {
        anonymous: Anonymous::No,
        ..by("bert", "")
    };
    for refused in [by("anna", ""), by("press", ""), by(&long, ""), far] {
        assert!(login(refused).is_err(), "{refused:?}");
    }
}

#[test]
fn a_name_with_a_slash_fits_only_a_pattern_and_only_by_the_key() {
    let accounts = Accounts::default();
    set_group(&accounts, DEFAULT, reads("group/%c"));
    let file = AccessFile::read("pattern read dev/%c\npattern read %u\n").unwrap();
    accounts.update(|tables| tables.access = Some(Arc::new(file)));
    let may = || {
        let rights = accounts.rights_of("u/1", "c/1");
        ["dev/c/1", "u/1", "group/c/1"].map(|topic| rights.may_read(topic.as_bytes()))
    };
    assert_eq!(may(), [false; 3]);
    accounts.update(|tables| tables.slashes_in_names = true);
    assert_eq!(may(), [true, true, false]);
}

#[test]
fn a_removal_ends_the_older_certificates_of_the_command_also_for_a_connected_client() {
    let accounts = with("press", User::default());
    let log_in = |maker| {
        let name = "press".into();
        let certificate = Some(&Certified { name, maker });
        let with_certificate = Login {
            certificate,
            ..NOBODY
        };
        smol::block_on(accounts.login(with_certificate)).map_err(|denied| denied.why)
    };
    let connected = log_in(Maker::Command(None)).unwrap();
    let [earlier, last] = [Removal::UNMARKED, Removal { mark: 7 }];
    let removals = [("press".to_owned(), Arc::new(RemovalHistory::of(7)))];
    accounts.update(|tables| tables.removals = Arc::new(removals.into()));
    assert!(accounts.renew(&connected).is_none());
    for before in [None, Some(earlier)] {
        let refusal = log_in(Maker::Command(before)).err();
        assert_eq!(refusal, Some(Why::OldCertificate));
    }
    assert!(log_in(Maker::Command(Some(last))).is_ok() && log_in(Maker::Other).is_ok());
}
