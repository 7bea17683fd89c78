//! Tables of settings. Each row generates a field, its documentation, its default, and a [`Key`].

use std::fmt;

use crate::privacy::{Holds, SECRET_FILES};

/// A row as the program needs it: to check a file and to explain it.
pub struct Key {
    /// Name in the file.
    pub name: &'static str,
    /// Values that are allowed.
    pub kind: Kind,
    /// Its effect, with the unit if the name has none.
    pub about: &'static str,
    /// For an optional key that something else decides, the value shown in its commented-out line.
    pub unset: Option<&'static str>,
}

impl Key {
    /// The content of a row without `holds`.
    #[doc(hidden)]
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
    /// One of these.
    Choice(&'static [&'static str]),
    /// A whole number in a range.
    Int(i64, i64),
    /// A number in a range.
    Number(f64, f64),
    /// The same, or `"auto"`.
    NumberAuto(f64, f64),
    /// A size in a range, `"16MiB"` or bytes.
    Bytes(i64, i64),
    /// The same, or `"auto"`.
    BytesAuto(i64, i64),
    /// An address to listen on: `localhost:1883`, `:1883`.
    Address,
    /// The same, or nothing.
    AddressOrOff,
    /// A list of `host:port`.
    Addresses,
    /// A list of texts.
    Texts,
    /// A list of whole numbers in a range.
    Numbers(i64, i64),
    /// A table of module = level.
    Levels,
}

/// The moment at which a new value of a setting takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Applies {
    /// The next reload.
    Now,
    /// The next start.
    Restart,
}

/// Settings made by [`settings!`](crate::settings!).
pub trait Settings: Default + serde::Serialize {
    /// Its rows, in the order of the file.
    const KEYS: &'static [Key];
    /// For each row, when a new value takes effect.
    const APPLIES: &'static [Applies] = &[];
    /// For each row, which secret it may hold, unless its name and kind imply that.
    #[doc(hidden)]
    const HOLDS: &'static [Option<Holds>] = &[];
}

/// A number outside of its range.
#[derive(Debug, PartialEq, Eq)]
pub struct Outside {
    /// Name of the key.
    pub key: &'static str,
    range: (i64, i64),
    value: i64,
}

impl Outside {
    /// Whether a key has a value that its row does not allow.
    pub fn find(key: &'static Key, value: i64) -> Option<Outside> {
        let (Kind::Int(least, most) | Kind::Bytes(least, most)) = key.kind else {
            return None;
        };
        let outside = Outside {
            key: key.name,
            range: (least, most),
            value,
        };
        (!(least..=most).contains(&value)).then_some(outside)
    }
}

impl fmt::Display for Outside {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (least, most) = self.range;
        write!(out, "from {least} to {most} is allowed: {}", self.value)
    }
}

/// The field of a row with whole numbers.
#[doc(hidden)]
pub trait Whole {
    /// Its value; none if the key is left out.
    fn whole(self) -> Option<i64>;
}

macro_rules! whole {
    ($($type:ty)*) => {$(
        impl Whole for $type {
            fn whole(self) -> Option<i64> {
                Some(i64::try_from(self).unwrap_or(i64::MAX))
            }
        }
    )*};
}

whole!(u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 isize);

impl<T: Whole> Whole for Option<T> {
    fn whole(self) -> Option<i64> {
        self?.whole()
    }
}

/// Makes a struct of settings from a table.
///
/// A row is `name: Type = default, Kind, "sentence";`. Attributes for serde stand before it. A name
/// in the file that is no identifier stands after the field's name. `unset` and a value stand
/// after the sentence of a key that may be left out. A row ends with `needs restart` if a reload
/// cannot apply it, and with words such as `holds Command` if it may have a secret.
/// Sections inside follow after `..`.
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
/// let many = Door { clients_max: 5000, ..Door::default() };
/// assert_eq!(many.outside()[0].to_string(), "from 1 to 1000 is allowed: 5000");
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

        impl $struct {
            /// Numbers that their rows do not allow.
            #[allow(dead_code)]
            pub fn outside(&self) -> Vec<$crate::Outside> {
                let mut keys = <Self as $crate::Settings>::KEYS.iter();
                let found = [$($crate::number_in!(keys.next(), $kind, self.$name),)*];
                found.into_iter().flatten().collect()
            }
        }
    };
}

/// The name in the file.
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

/// Derives from the end of a row when a new value takes effect.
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

/// Checks the range of a row whose field is a number.
#[doc(hidden)]
#[macro_export]
macro_rules! number_in {
    ($key:expr, Int, $value:expr) => {
        $crate::number_in!($key, Bytes, $value)
    };
    ($key:expr, Bytes, $value:expr) => {
        $key.and_then(|key| $crate::Outside::find(key, $crate::Whole::whole($value)?))
    };
    ($key:expr, $other:ident, $value:expr) => {{
        let _: Option<&$crate::Key> = $key;
        None
    }};
}
