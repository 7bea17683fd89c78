//! Gives enum variants one spelling for the configuration file, commands, responses and errors.

/// Assigns names to the variants of an enum, and generates `NAMES`, `as_str`, `Display` and
/// `FromStr`.
///
/// ```
/// #[derive(Clone, Copy, Debug, PartialEq)]
/// enum Full { DropOldest, Refuse }
/// settings::names!(Full { DropOldest = "drop-oldest", Refuse = "refuse" });
///
/// assert_eq!("refuse".parse(), Ok(Full::Refuse));
/// assert_eq!("stop".parse::<Full>(), Err("allowed: drop-oldest, refuse, not \"stop\"".into()));
/// ```
#[macro_export]
macro_rules! names {
    ($type:ident { $($value:ident = $name:literal),+ $(,)? }) => {
        #[allow(dead_code)]
        impl $type {
            /// All names, in the order of the variants.
            pub const NAMES: &'static [&'static str] = &[$($name),+];

            /// The name used in files, commands and responses.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $($type::$value => $name),+
                }
            }
        }

        impl ::std::fmt::Display for $type {
            fn fmt(&self, out: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                out.write_str(self.as_str())
            }
        }

        impl ::std::str::FromStr for $type {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                match text {
                    $($name => Ok($type::$value),)+
                    other => Err(format!("allowed: {}, not {other:?}", Self::NAMES.join(", "))),
                }
            }
        }
    };
}

/// Declares an enum with a name beside each variant, and applies [`names!`] to it.
#[doc(hidden)]
#[macro_export]
macro_rules! choice {
    (
        $(#[$of_enum:meta])*
        pub enum $type:ident { $($(#[$of_value:meta])* $value:ident = $name:literal,)+ }
    ) => {
        $(#[$of_enum])*
        pub enum $type { $($(#[$of_value])* $value,)+ }

        $crate::names!($type { $($value = $name),+ });
    };
}
