//! Converts the password and ACL files to a canonical text form, so that gateways can compare them.
//! This module does no I/O.
//!
//! Paths, comments, the order of lines and password hashes do not affect the result.

use std::collections::BTreeSet;

use door::mosquitto::AccessFile;

use super::Files;

impl Files {
    /// The names in all password files, and the rules of all ACL files.
    pub(crate) fn normal_forms(&self) -> [String; 2] {
        let passwords = self.passwords.iter().flat_map(|file| &file.contents);
        let names = passwords.flat_map(|users| users.keys().cloned());
        let access = self.access.iter().flat_map(|file| &file.contents);
        let rules = access.map(|file| acl_normal_form(file));
        [names.collect(), rules.collect()].map(|all: BTreeSet<String>| format!("{all:?}"))
    }
}

fn acl_normal_form(file: &AccessFile) -> String {
    let common = [("anonymous", &file.anonymous), ("pattern", &file.patterns)];
    let common = common.map(|(kind, rules)| (kind, "", rules));
    let users = file.users.iter().map(|(name, it)| ("user", &**name, it));
    let mut lines = BTreeSet::new();
    for (kind, name, rules) in users.chain(common) {
        let lists = [
            &rules.publish,
            &rules.subscribe,
            &rules.deny_publish,
            &rules.deny_subscribe,
        ];
        for (right, filters) in lists.into_iter().enumerate() {
            let line = |filter| format!("{kind} {name:?} {right} {filter}");
            lines.extend(filters.iter().map(line));
        }
    }
    format!("{lines:?}")
}
