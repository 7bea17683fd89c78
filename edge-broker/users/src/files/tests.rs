//! Files that change while the gateway runs.

use std::fs;
use std::path::Path;

use door::accounts::Login;

use super::*;

struct Stand {
    folder: tempfile::TempDir,
    files: Files,
    accounts: Accounts,
}

impl Stand {
    fn new(passwords: &str, access: &str) -> Stand {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        let paths = Paths {
            passwords: path("passwords"),
            access: path("access"),
        };
        let listener = Listener {
            files: paths.clone(),
            realm: Realm::default(),
            has_names_without_passwords: false,
        };
        let files = Files::of(&Settings {
            files: paths,
            listeners: vec![listener],
            ..Settings::default()
        });
        let mut stand = Stand {
            folder,
            files,
            accounts: Accounts::default(),
        };
        stand.write("passwords", passwords);
        stand.write("access", access);
        stand.look();
        stand
    }

    fn write(&self, name: &str, text: &str) {
        let path: &Path = &self.folder.path().join(name);
        match text {
            "" => drop(fs::remove_file(path)),
            text => fs::write(path, text).unwrap(),
        }
    }

    fn look(&mut self) {
        self.files.read(&self.accounts);
    }

    /// Whether anna logs in, and may read the topic `a`.
    fn anna(&self) -> (bool, bool) {
        let login = Login {
            user: Some("anna"),
            password: Some(b"secret"),
            client_id: "c",
            certificate: None,
            anonymous: door::Anonymous::No,
            address: None,
        };
        let rights = smol::block_on(self.accounts.login(login));
        let topic = door::rights::Resource::Topic(b"a");
        let may_read =
            (rights.as_ref()).is_ok_and(|it| it.allows(door::rights::Action::Read, topic));
        (rights.is_ok(), may_read)
    }
}

/// Made by mosquitto_passwd.
const ANNA: &str = "anna:$7$101$SLWoIlYeREGRg/j7$PpdZoyXUE78F8mg4QTindt1khjg2qEycQreitormerW9hjGmUj\
                    2xiR1SqLb51+UE+m25pW8kVMvGB7dC8Gr58A==\n";
const READS_A: &str = "user anna\ntopic read a\n";

#[test]
fn a_file_counts_once_it_is_written() {
    let mut stand = Stand::new(ANNA, READS_A);
    assert_eq!(stand.anna(), (true, true));
    stand.write("passwords", "# anna's line is not written yet\n");
    stand.look();
    assert_eq!(stand.anna(), (true, true));
    stand.look();
    assert_eq!(stand.anna(), (false, false));
    stand.write("passwords", ANNA);
    stand.files.invalidate();
    stand.look();
    assert_eq!(stand.anna(), (true, true));
    assert_eq!(stand.files.problems(), []);
}

#[test]
fn a_file_with_a_mistake_changes_nothing() {
    let mut stand = Stand::new(ANNA, READS_A);
    for broken in ["topic raed a\n", ""] {
        stand.write("access", broken);
        (0..2).for_each(|_| stand.look());
        assert_eq!(stand.anna(), (true, true), "{broken:?}");
        let problems = stand.files.problems();
        assert!(problems[0].1.starts_with("mqtt.acl_file /"), "{problems:?}");
    }
    stand.write("access", "user anna\ntopic write a\n");
    (0..2).for_each(|_| stand.look());
    assert_eq!(stand.anna(), (true, false));
    assert_eq!(stand.files.problems(), []);
}

#[test]
fn nobody_has_rights_by_a_file_that_is_not_there() {
    let mut stand = Stand::new(ANNA, "");
    assert_eq!(stand.anna(), (true, false));
    assert_eq!(stand.files.problems().len(), 1);
    stand.write("access", READS_A);
    (0..2).for_each(|_| stand.look());
    assert_eq!(stand.anna(), (true, true));
    assert_eq!(Stand::new("", READS_A).anna(), (false, false));
}
