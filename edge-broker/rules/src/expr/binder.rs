//! Binds the parsed expressions of a rule to its site, and collects what they need in order to run.

use std::mem::replace;

use jiff::tz::TimeZone;

use super::{Affixes, Column, Expr, Fields, Function, Value};

/// What the expressions of a rule need.
#[derive(Debug, Default)]
pub struct Needs {
    pub fields: Fields,
    /// Whether any expression names `silent`.
    pub has_silent: bool,
    /// Whether any expression needs the time of day.
    pub has_local_time: bool,
    /// The topics that each call of `latest` can ask for.
    pub latest: Vec<Affixes>,
}

/// Binds the expressions of one rule, one after the other.
#[derive(Debug)]
pub struct Binder {
    site: String,
    zone: TimeZone,
    /// Whether the rule decodes Sparkplug.
    pub has_metrics: bool,
    /// What the expressions that are bound so far need.
    pub needs: Needs,
}

impl Binder {
    pub fn new(site: &str, zone: &TimeZone) -> Binder {
        Binder {
            site: site.to_owned(),
            zone: zone.clone(),
            has_metrics: false,
            needs: Needs::default(),
        }
    }

    /// Rewrites an expression: each field gets its bit, and `site` and the zone get their values.
    pub fn bind(&mut self, expr: &mut Expr) {
        match expr {
            Expr::Field(path, bit) => *bit = self.needs.fields.add(path),
            Expr::Call(Function::Case, arguments) if self.has_metrics => {
                arguments.iter_mut().for_each(|it| self.bind(it));
                for [condition, _] in arguments.as_chunks_mut().0 {
                    let bare = replace(condition, Expr::Literal(Value::Null));
                    *condition = Expr::Call(Function::OnMetrics, vec![bare]);
                }
            }
            Expr::Call(_, arguments) => arguments.iter_mut().for_each(|it| self.bind(it)),
            Expr::Latest(arguments, _) => {
                arguments.iter_mut().for_each(|it| self.bind(it));
                self.needs.latest.push(Affixes::of(&arguments[0]));
            }
            Expr::Zone(zone) => {
                self.needs.has_local_time = true;
                *zone = self.zone.clone();
            }
            Expr::Column(Column::Silent) => self.needs.has_silent = true,
            Expr::Column(Column::Site) => {
                *expr = Expr::Literal(Value::Text(self.site.clone().into()));
            }
            _ => {}
        }
    }
}
