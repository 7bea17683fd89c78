//! The same files go to a real Mosquitto, and through the import to a gateway. The same logins,
//! subscriptions, publishes and wills have to end alike. Where the import names a difference, the
//! gateway may grant less, and never more.
//!
//! `EDGE_IMPORT_SEEDS=500` tries so many seeds, from `EDGE_SEED` on.

mod files;
mod visit;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use test_support::gateway::{Setup, import_mosquitto};
use test_support::mosquitto::Mosquitto;
use test_support::{proved, reserved_address, scratch_in_memory, setting};

use self::files::{Files, Texts, hash_passwords, spoil};
use self::visit::{Grant, Grants, Visitor, describe, visit, visitors};

/// The import says this of a `pattern deny` that takes more away here.
const OVERRULES: &str = "wins over every `topic`";

#[test]
fn clients_of_a_mosquitto_notice_nothing_when_a_gateway_takes_its_place() {
    let hashed = hash_passwords(scratch_in_memory().path());
    let addresses = [(); 3].map(|()| reserved_address());
    let (first, count) = (setting("EDGE_SEED", 0), setting("EDGE_IMPORT_SEEDS", 12));
    let (mut alike, mut messages) = (0, 0);
    for seed in first..first + count {
        let mut random = Rng::with_seed(seed);
        let files = Files::draw(&mut random, &addresses, &hashed);
        let mut texts = files.dressed(&mut random);
        let slip = (seed % 3 == 2).then(|| spoil(&mut random, &mut texts));
        let case = Case {
            seed,
            addresses: &addresses[..files.listeners],
            visitors: visitors(&mut random, files.listeners),
            clean: files.clean(),
            texts,
            slip,
        };
        if let Some(grants) = case.compare() {
            let is_message = |grant: &&Grant| matches!(grant, Grant::Message(..));
            (alike, messages) = (
                alike + 1,
                messages + grants.iter().filter(is_message).count(),
            );
        }
    }
    assert!(count < 10 || 2 * alike > count && messages > 0, "{alike}");
    proved!(
        "{alike} of {count} imported configurations end as in Mosquitto, with {messages} messages; \
         the import names the others"
    );
}

/// One Mosquitto with its clients.
struct Case<'a> {
    seed: u64,
    addresses: &'a [SocketAddr],
    visitors: Vec<Visitor>,
    texts: Texts,
    /// The same files without anything that Mosquitto could refuse.
    clean: Texts,
    /// The words by which the import may name a slip in the files.
    slip: Option<&'static str>,
}

impl Case<'_> {
    /// Gives what both granted, unless the import named a difference.
    fn compare(&self) -> Option<Grants> {
        let dir = scratch_in_memory();
        let there = self.at_mosquitto(dir.path());
        let made = import_mosquitto(&write(dir.path(), &self.texts));
        let is_slip_named = self.slip.is_some_and(|words| made.contains(words));
        let is_named = is_slip_named || made.contains(OVERRULES);
        let _gateway = Setup::on(&dir.path().join("data")).listeners(&made).start();
        let expected = (!is_named).then_some(&there);
        let here = visit(self.addresses, &self.visitors, expected);
        let (more, less) = (&here - &there, &there - &here);
        assert!(
            more.is_empty() && (is_named || less.is_empty()),
            "EDGE_SEED={}\n{:#?}\n{made}\n{}only here: {more:?}\nonly in Mosquitto: {less:?}",
            self.seed,
            self.texts,
            describe(&self.visitors),
        );
        (!is_named).then_some(here)
    }

    /// Its grants with these files, or with the clean ones if it does not start with them.
    fn at_mosquitto(&self, dir: &Path) -> Grants {
        let last = self.addresses[self.addresses.len() - 1];
        let start = |texts| Mosquitto::try_start(write(dir, texts), last);
        let as_they_are = start(&self.texts);
        let is_expected = as_they_are.is_some() || self.slip.is_some();
        assert!(is_expected, "EDGE_SEED={}: {:#?}", self.seed, self.texts);
        let _mosquitto = as_they_are.or_else(|| start(&self.clean)).unwrap();
        visit(self.addresses, &self.visitors, None)
    }
}

/// Writes the files into a folder, and gives the path of the first.
fn write(dir: &Path, texts: &Texts) -> PathBuf {
    std::fs::create_dir_all(dir.join("conf.d")).unwrap();
    for (name, text) in texts {
        let text = text.replace("HERE", dir.to_str().unwrap());
        std::fs::write(dir.join(name), text).unwrap();
    }
    dir.join(&texts[0].0)
}
