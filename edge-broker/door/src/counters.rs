//! A macro that declares each counter in one row, with its JSON field, metric name and help text.

use std::sync::atomic::{AtomicU64, Ordering};

/// A counter that many tasks add to.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Increases the counter by `count`.
    #[inline]
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// The sum since the start.
    #[inline]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The name of a metric without `edge_` and `_total`, its help text, and its value.
pub type Metric = (&'static str, &'static str, u64);

/// Declares two structs: the live counters of a door, and a snapshot of them for the status. Fields
/// after `..` appear only in the first struct.
#[doc(hidden)]
#[macro_export]
macro_rules! counters {
    (
        $(#[$live_attribute:meta])* $visibility:vis struct $live:ident;
        $(#[$attribute:meta])* pub struct $counts:ident {
            $($field:ident: $metric:literal, $help:literal;)*
            $(.. $($(#[$other_attribute:meta])* $other:ident: $type:ty;)*)?
        }
    ) => {
        $(#[$live_attribute])*
        #[derive(Debug, Default)]
        $visibility struct $live {
            $(pub(crate) $field: $crate::counters::Counter,)*
            $($($(#[$other_attribute])* pub(crate) $other: $type,)*)?
        }

        impl $live {
            /// The values at this moment.
            pub(crate) fn counts(&self) -> $counts {
                $counts { $($field: self.$field.get(),)* }
            }
        }

        $(#[$attribute])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[serde(default)]
        pub struct $counts {
            $(#[doc = $help] pub $field: u64,)*
        }

        impl $counts {
            /// One metric for each counter.
            pub fn metrics(&self) -> Vec<$crate::counters::Metric> {
                vec![$(($metric, $help, self.$field),)*]
            }
        }
    };
}
