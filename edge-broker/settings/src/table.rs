//! Tables of settings. Each row generates a field, its documentation, its default, and a [`Key`].

use crate::privacy::{Holds, SECRET_FILES};

/// The description of one setting, which the program uses to validate and document the
/// configuration file.
pub struct Key {
    /// Name in the file.
    pub name: &'static str,
    /// Values that are allowed.
    pub kind: Kind,
    /// What the setting does, including the unit if the name has none.
    pub about: &'static str,
    /// For an optional setting without a fixed default, the example value in its commented-out
    /// line.
    pub unset: Option<&'static str>,
}

impl Key {
    /// The kind of private data that the setting is assumed to contain if its row has no `holds`
    /// clause.
    pub fn holds_by_default(&self) -> Holds {
        match self.kind {
            _ if SECRET_FILES.iter().any(|it| self.name.ends_with(it)) => Holds::SecretFile,
            Kind::Addresses => Holds::Address,
            Kind::Text | Kind::Texts | Kind::Name => Holds::Names,
            _ => Holds::Nothing,
        }
    }
}

/// Values that a setting may have.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// `true` or `false`.
    Bool,
    /// Any text.
    Text,
    /// Part of a name: `a-z`, `0-9` and `-`.
    Name,
    /// One of the listed names.
    Choice(&'static [&'static str]),
    /// A whole number in a range.
    Int(i64, i64),
    /// A number in a range.
    Number(f64, f64),
    /// A number in a range, or `"auto"`.
    NumberAuto(f64, f64),
    /// A size in a range, given with a unit as in `"16MiB"`, or as a number of bytes.
    Bytes(i64, i64),
    /// A size in a range, or `"auto"`.
    BytesAuto(i64, i64),
    /// An address to listen on: `localhost:1883`, `:1883`.
    Address,
    /// An address to listen on, or an empty string for no listener.
    AddressOrOff,
    /// A list of `host:port`.
    Addresses,
    /// A list of strings.
    Texts,
    /// A list of whole numbers in a range.
    Numbers(i64, i64),
    /// A table that maps module names to log levels.
    Levels,
}

/// The moment at which a new value of a setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applies {
    /// The next reload.
    Now,
    /// The next start.
    Restart,
}

/// Settings made by [`settings!`](crate::settings!).
pub trait Settings: Default + serde::Serialize {
    /// The descriptions of the settings, in the order in which they appear in the file.
    const KEYS: &'static [Key];
    /// For each row, when a new value takes effect.
    const APPLIES: &'static [Applies] = &[];
    /// For each row, which secret it may hold, unless its name and kind imply that.
    const HOLDS: &'static [Option<Holds>] = &[];
}

/// Makes a struct of settings from a table.
///
/// A row is `name: Type = default, Kind, "description";`, optionally preceded by serde attributes.
///
/// - If the name in the file is not an identifier, it follows the field name as a string.
/// - For an optional setting, `unset` and an example value follow the description.
/// - `needs restart` marks a setting that a reload cannot apply.
/// - A final clause such as `holds Command` marks a setting that may contain a secret.
/// - Nested sections come after the rows, each introduced by `..`.
///
/// ```
/// settings::settings! {
///     /// `[door]`.
///     pub struct Door {
///         clients_max: usize = 100, Int(1, 1000), "most clients at the same time";
///         retention_ms "retention.ms": i64 = -1, Int(-1, 10), "how long, in milliseconds";
///     }
/// }
/// use settings::Settings;
///
/// assert_eq!(Door::default().clients_max, 100);
/// assert_eq!(Door::KEYS[1].name, "retention.ms");
/// ```
#[macro_export]
macro_rules! settings {
    (
        $(#[$of_struct:meta])*
        pub struct $struct:ident {
            $(
                $(#[$of_row:meta])*
                $name:ident $($alias:literal)?: $type:ty = $default:expr,
                $kind:ident $(($($range:expr),+))?, $about:literal $(, unset $unset:literal)?
                $(, needs $needs:ident)? $(, holds $holds:ident)?;
            )*
            $(
                ..
                $(#[$of_section:meta])*
                $section:ident: $section_type:ty = $section_default:expr;
            )*
        }
    ) => {
        $(#[$of_struct])*
        #[derive(Clone, Debug, PartialEq, $crate::serde::Serialize, $crate::serde::Deserialize)]
        #[serde(crate = "settings::serde", default, deny_unknown_fields)]
        pub struct $struct {
            $(
                #[doc = $about]
                $(#[serde(rename = $alias)])?
                $(#[$of_row])*
                pub $name: $type,
            )*
            $(
                $(#[$of_section])*
                pub $section: $section_type,
            )*
        }

        impl Default for $struct {
            fn default() -> Self {
                Self {
                    $($name: $default,)*
                    $($section: $section_default,)*
                }
            }
        }

        impl $crate::Settings for $struct {
            const KEYS: &'static [$crate::Key] = &[$(
                $crate::Key {
                    name: $crate::name_of!($name $($alias)?),
                    kind: $crate::Kind::$kind $(($($range),+))?,
                    about: $about,
                    unset: $crate::unset!($($unset)?),
                },
            )*];
            const APPLIES: &'static [$crate::Applies] = &[$($crate::applies!($($needs)?),)*];
            const HOLDS: &'static [Option<$crate::Holds>] =
                &[$($crate::unset!($($crate::Holds::$holds)?),)*];
        }
    };
}

/// Expands to a setting's name in the file: its alias if it has one, otherwise the field name.
#[doc(hidden)]
#[macro_export]
macro_rules! name_of {
    ($name:ident) => {
        stringify!($name)
    };
    ($name:ident $alias:literal) => {
        $alias
    };
}

/// Turns an optional macro argument into an `Option`.
#[doc(hidden)]
#[macro_export]
macro_rules! unset {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

/// Converts a row's optional `needs` clause into an `Applies`.
#[doc(hidden)]
#[macro_export]
macro_rules! applies {
    () => {
        $crate::Applies::Now
    };
    (restart) => {
        $crate::Applies::Restart
    };
}
