//! Classifies settings by the private data that they may contain. This decides which values may be
//! shown to anyone but the owner of the configuration file.

/// The name suffixes of settings that point to a file containing a secret.
pub const SECRET_FILES: [&str; 5] = [
    "password_file",
    "key_file",
    "secret_file",
    "token_file",
    "credentials_file",
];

/// The private content that the value of a setting may have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Holds {
    /// A number, a flag or a choice.
    #[default]
    Nothing,
    /// Free text, which may name people, machines or topics.
    Names,
    /// An address, whose login and query are secret.
    Address,
    /// A user name. Some servers accept a token as the user name.
    User,
    /// The path of a file with a secret, or by mistake the secret itself.
    SecretFile,
    /// A program, whose arguments are secret.
    Command,
    /// A list of `name=value`, whose values are secret.
    Parameters,
}

impl Holds {
    /// Whether an invalid value is likely to contain a secret.
    pub fn may_be_secret(self) -> bool {
        !matches!(self, Holds::Nothing | Holds::Names)
    }
}
