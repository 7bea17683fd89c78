//! The configuration that a backup takes, and the files that commands must not replace.

use test_support::gateways::raises;

use super::*;

const GOOD: &str = "[admin]\nhttp = '127.0.0.1:0'\n";

#[test]
fn a_backup_has_the_configuration_from_before_a_trial_that_was_not_kept() {
    let folders = Folders::new();
    let file = folders.top.path().join("gw.toml");
    let tried = format!("{GOOD}[[route]]\nfilter = 'a'\ntopic = 'tried'\n");
    let saved = |words: &str| {
        let said = ask_on(
            &folders.old,
            &["backup", &folders.file, "--config", file.to_str().unwrap()],
        );
        let _ = fs::remove_dir_all(&folders.new);
        assert_contains(&said, words);
        assert_contains(&folders.restore(), words);
        ["backup.toml", "not-kept.toml"]
            .map(|name| fs::read_to_string(folders.new.join(name)).unwrap_or_default())
    };
    fs::write(&file, GOOD).unwrap();
    let gateway = Setup::on(&folders.old).file(&file).start();
    fs::write(&file, &tried).unwrap();
    gateway.command("reload --try 5m");
    assert_eq!(saved("before a trial"), [GOOD, &tried], "on trial");
    gateway.kill9();
    assert_eq!(saved("before a trial"), [GOOD, &tried], "stopped");
    let gateway = Setup::on(&folders.old).file(&file).start();
    raises(&gateway, "config.rejected");
    assert_eq!(saved("before a trial"), [GOOD, &tried], "gone back");
    let edited = tried.replace("tried", "edited");
    fs::write(&file, &edited).unwrap();
    assert_eq!(saved("changes that were not applied"), [&edited, ""]);
}

#[test]
fn a_backup_replaces_only_a_backup_or_an_empty_file() {
    let folders = Folders::with_small_backup();
    let [file, link] = ["gw.toml", "link"].map(|name| folders.top.path().join(name));
    fs::write(&file, GOOD).unwrap();
    std::os::unix::fs::symlink(&file, &link).unwrap();
    for path in [file, link, folders.old.join("identity")] {
        let before = fs::read(&path).unwrap();
        let out = command_on(&folders.old, &["backup", path.to_str().unwrap()]);
        assert_contains(&ended(&out, 74), "exists and is not a backup");
        assert_eq!(fs::read(&path).unwrap(), before);
    }
    folders.back_up(&[]);
    fs::write(&folders.file, "").unwrap();
    folders.back_up(&[]);
}

#[test]
fn a_bundle_replaces_a_bundle_but_no_packed_backup() {
    let folders = Folders::with_small_backup();
    assert!(
        Command::new("gzip")
            .arg(&folders.file)
            .status()
            .unwrap()
            .success()
    );
    let packed = format!("{}.gz", folders.file);
    let bundle = |file: &str| command_on(&folders.old, &["doctor", "--bundle", file]);
    assert_contains(&ended(&bundle(&packed), 74), "is not an earlier bundle");
    for _ in 0..2 {
        assert_contains(
            &String::from_utf8_lossy(&bundle(&folders.file).stdout),
            "and contains:",
        );
    }
}

#[test]
fn a_certificate_of_another_authority_is_saved_before_it_is_replaced() {
    let folder = scratch();
    let tls = folder.path().join("tls");
    fs::create_dir(&tls).unwrap();
    let words = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bought \
                 -keyout server.key -out server.crt";
    test_support::tools::stdout_of(
        Command::new("openssl")
            .args(words.split(' '))
            .current_dir(&tls),
    );
    let bought = fs::read(tls.join("server.crt")).unwrap();
    let certify = || ended(&command_on(folder.path(), &["certificate"]), 0);
    assert_contains(&certify(), "saved as server.crt.old");
    assert!(!certify().contains("saved as"));
    assert_eq!(fs::read(tls.join("server.crt.old")).unwrap(), bought);
}
