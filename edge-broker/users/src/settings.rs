//! The settings that decide which files have users and rights, and how they apply.

use door::rights::Realm;

/// The keys of `[mqtt]` that concern accounts. The program fills them in.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The files that apply unless a listener names others.
    pub files: Paths,
    /// One for each `[[mqtt.listener]]`, in the order of the configuration.
    pub listeners: Vec<Listener>,
    /// The key `mqtt.acl_slashes_in_names`.
    pub slashes_in_names: bool,
    /// Whether a request without a right is acknowledged, and then ignored.
    pub are_denials_silent: bool,
}

/// A password file and an ACL file. An empty path means that there is none.
#[derive(Clone, Debug, Default)]
pub struct Paths {
    /// The path of the password file.
    pub passwords: String,
    /// The path of the ACL file.
    pub access: String,
}

/// How the clients of one listener log in.
#[derive(Clone, Debug)]
pub struct Listener {
    /// The files that apply there.
    pub files: Paths,
    /// The set of users and rights that these files make up.
    pub realm: Realm,
    /// Whether a client can have a user's name without a password: by its certificate, or because
    /// the listener trusts any name.
    pub has_names_without_passwords: bool,
}
