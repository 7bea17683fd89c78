//! Internal to edge-broker: the alarms of all parts, as one enum.
//!
//! The codes are a stable interface. They are the same in `status`, in the log, in the metric
//! `edge_alarm{code}`, and in the manual's table, which is generated from this enum. The part that
//! raises an alarm supplies the message, because only it knows the details.

macro_rules! alarms {
    ($(
        $name:ident = $code:literal, $severity:expr, $check:expr,
        $meaning:literal, $effect:literal, $remedy:literal;
    )*) => {
        /// The kind of an alarm.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum AlarmCode {
            $(#[doc = $meaning] $name,)*
        }

        impl AlarmCode {
            /// All alarms, in the order of the manual.
            pub const ALL: &[AlarmCode] = &[$(AlarmCode::$name,)*];

            /// The code, such as `storage.full`.
            #[inline]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(AlarmCode::$name => $code,)*
                }
            }

            /// Whether the alarm is a warning or a failure.
            pub const fn severity(self) -> Severity {
                match self {
                    $(AlarmCode::$name => $severity,)*
                }
            }

            /// The check of `doctor` that the alarm belongs to.
            pub const fn check(self) -> DoctorCheck {
                match self {
                    $(AlarmCode::$name => $check,)*
                }
            }

            /// The meaning, the effect on clients, and the remedy.
            pub const fn texts(self) -> [&'static str; 3] {
                match self {
                    $(AlarmCode::$name => [$meaning, $effect, $remedy],)*
                }
            }
        }
    };
}

mod table;

pub use table::AlarmCode;

/// How serious an alarm is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// Everything works, but an operator should investigate.
    Warning,
    /// Something does not work.
    Failure,
}

/// The name of a check of `doctor`, and how it relates to an alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DoctorCheck {
    /// The check finds the same fault without the alarm.
    FoundBy(&'static str),
    /// The check cannot find the fault itself, but shows the alarm among its results.
    ShownWith(&'static str),
}

impl AlarmCode {
    /// The alarm with this code. A gateway of a later version may report one that is unknown here.
    pub fn parse(code: &str) -> Option<AlarmCode> {
        AlarmCode::ALL
            .iter()
            .copied()
            .find(|one| one.as_str() == code)
    }

    /// Whether the log takes no messages while this alarm is raised.
    pub fn stops_storage(self) -> bool {
        matches!(
            self,
            Self::StorageFull | Self::StoragePoisoned | Self::StorageStuck | Self::StorageReadOnly
        )
    }
}

impl AsRef<str> for AlarmCode {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

/// Reports carry the code as text.
impl PartialEq<AlarmCode> for String {
    fn eq(&self, code: &AlarmCode) -> bool {
        self == code.as_str()
    }
}

#[cfg(test)]
mod tests {
    use super::AlarmCode;

    #[test]
    fn every_alarm_has_its_row_in_the_manual() {
        let row =
            |code: &AlarmCode| format!("| `{}` | {} |\n", code.as_str(), code.texts().join(" | "));
        let rows: String = AlarmCode::ALL.iter().map(row).collect();
        let page = include_str!("../../../docs/alarms.md");
        let is_there = page.contains(&format!("|---|\n{rows}\n"));
        assert!(
            is_there,
            "the table of alarms in docs/alarms.md should be:\n{rows}"
        );
    }
}
