//! How the listener through which a client connected affects its rights.

use ring::digest;

/// Identifies the password file and the access file that apply at a listener. The default realm
/// uses those of `[mqtt]`.
///
/// A realm is stored with wills and sessions. It follows from the paths of its files, so it is the
/// same after a restart, and at every gateway of a site that names the same paths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Realm {
    /// A hash of the path of the realm's own password file, or 0 for that of `[mqtt]`.
    pub(crate) passwords: u64,
    access: u64,
    /// Whether the access file also applies to an unverified name, provided that no user has that
    /// name.
    pub(crate) trusts_names: bool,
}

impl Realm {
    /// Creates a realm. A path of `None` selects the file of `[mqtt]`, and an empty path means no
    /// file.
    pub fn new(password_file: Option<&str>, acl_file: Option<&str>, trusts_names: bool) -> Realm {
        Realm {
            passwords: password_file.map_or(0, path_hash),
            access: acl_file.map_or(0, path_hash),
            trusts_names,
        }
    }

    /// Returns the stored form, which has no colon.
    pub(crate) fn text(self) -> String {
        let trusts = u8::from(self.trusts_names);
        format!("{:x}-{:x}-{trusts}", self.passwords, self.access)
    }

    /// Parses the output of [`Realm::text`].
    pub(crate) fn parse(text: &str) -> Option<Realm> {
        let mut numbers = text.split('-').map(|one| u64::from_str_radix(one, 16).ok());
        Some(Realm {
            passwords: numbers.next()??,
            access: numbers.next()??,
            trusts_names: numbers.next()?? == 1,
        })
    }
}

/// The first bytes of the SHA-256 of a path. It is never 0.
fn path_hash(path: &str) -> u64 {
    let hash = digest::digest(&digest::SHA256, path.as_bytes());
    let bytes = hash.as_ref().iter().take(8);
    bytes.fold(0, |path_hash, byte| path_hash << 8 | u64::from(*byte)) | 1
}

/// The realm in which a client logged in, and the status of its name there.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) realm: Realm,
    /// The unverified name that the client gave. Only the access file uses it.
    pub(crate) claimed: Option<Box<str>>,
    /// Whether the user comes from the realm's own password file, and so differs from users of the
    /// same name elsewhere.
    pub(crate) is_from_realm_file: bool,
    /// Whether the client came without a login, and may stay only until logins are needed.
    pub(crate) is_guest: bool,
}
