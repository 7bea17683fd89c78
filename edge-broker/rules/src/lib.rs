//! Internal to edge-broker: rules, which publish alarms and commands, or reduce a topic's data.
//!
//! ```text
//! topic `from` ─▶ decode ─▶ each ─▶ timestamp ─▶ where ─▶ key ─▶ deadband or window ─▶ select
//!              ─▶ `to` or `publish`
//! ```
//! A rule reads its input through a local cursor, and runs on the leader. Its output, the changes
//! to its deadband state and the move of its cursor are committed in one frame, so the output is in
//! the log exactly once.
//!
//! | job | start at |
//! |---|---|
//! | the keys of a `[[rule]]`, and their mistakes | [`RuleConfig`] |
//! | expressions | `expr` |
//! | deciding what a record becomes | `engine` |
//! | reading the input, and the values for `latest` | `input`, `last_values` |
//! | running rules on the log | [`Rules`] |
//! | showing what a rule would do | [`Rules::try_on_log`] |
//! | warning of a rule that misses its purpose | [`Review`] |

mod config;
mod engine;
mod expr;
mod input;
mod last_values;
mod review;
mod runner;
mod sparkplug;
mod trial;
mod zone;

pub use crate::{
    config::{
        Problem, RULES_MAX, RuleConfig, cursor_name, problems, rule_name, with_inherited_times,
    },
    engine::{ByCause, Counts},
    review::Review,
    runner::{RuleState, Rules},
    sparkplug::sparkplug_as_json,
    trial::{Sample, Trial, TrialScope},
    zone::Zone,
};
