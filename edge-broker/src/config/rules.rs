//! Handles `[[rule]]` sections: converts deadband tables to lists, and adds line numbers to errors
//! in rules.

use routes::Routes;
use rules::{RuleConfig, Zone};
use toml::{Table, Value};

use super::{Config, KeyLocator, Problem, tolerated};

/// Converts `{ "payload.temp" = 0.5 }` to the list form, `["payload.temp = 0.5"]`. TOML parses an
/// unquoted dotted name as nested tables, which give the same result.
pub(super) fn table_to_list(table: &Table) -> Vec<String> {
    let flatten = |(name, value): (&String, &Value)| match value {
        Value::Table(inner) => table_to_list(inner)
            .iter()
            .map(|rest| format!("{name}.{rest}"))
            .collect(),
        width => vec![format!("{name} = {width}")],
    };
    table.iter().flat_map(flatten).collect()
}

impl Config {
    /// The likely mistakes in the rules, none of which prevents a start.
    pub fn rule_warnings(&self) -> Vec<Problem> {
        let Ok(routes) = Routes::compile(&self.site.name, &self.routes) else {
            return Vec::new();
        };
        let mut all = Vec::new();
        for (position, rule) in self.rules.iter().enumerate() {
            let warnings = rule
                .warnings(&routes)
                .into_iter()
                .chain(rule.missing_expiry());
            all.extend(warnings.map(|it| self.in_rule(position, it)));
        }
        all
    }

    /// The warnings for which `check-config` and `reload` refuse a rule. One that is `running`
    /// already has an alarm, and must not stand in the way of another change.
    pub fn missing_expiries(&self, running: &[RuleConfig]) -> Vec<Problem> {
        let new = self
            .rules
            .iter()
            .enumerate()
            .filter(|(_, it)| !running.contains(it));
        new.filter_map(|(position, rule)| Some(self.in_rule(position, rule.missing_expiry()?)))
            .collect()
    }

    fn in_rule(&self, position: usize, rules::Problem { key, reason }: rules::Problem) -> Problem {
        let section = format!("rule[{position}]");
        let path = format!("{section}.{key}");
        let line = self.lines.get(&path).or(self.lines.get(&section));
        let line = line.copied().unwrap_or(0);
        let message = format!("in the rule {}, {key} {reason}", self.rules[position].name);
        Problem::at(&self.source.to_string(), line, &path, message)
    }

    pub(super) fn time_zone_problem(&self, locator: &KeyLocator<'_>) -> Option<Problem> {
        let name = &self.site.time_zone;
        if name.is_empty() && !self.rules.iter().any(RuleConfig::needs_time_zone) {
            return None;
        }
        let reason = Zone::of_setting(name).err()?;
        Some(locator.problem("site.time_zone", format!("site.time_zone {reason}")))
    }

    pub(super) fn rule_problems(&self, locator: &KeyLocator<'_>) -> Vec<Problem> {
        let located = |(position, problem): (usize, rules::Problem)| {
            let (section, key) = (format!("rule[{position}]"), problem.key);
            let path = format!("{section}.{key}");
            let line = [&path, &section]
                .into_iter()
                .find_map(|it| locator.lines.get(it));
            let message = format!("{path} {}", problem.reason);
            let (file, line) = (locator.source.to_string(), line.copied().unwrap_or(0));
            Problem {
                is_tolerated: tolerated::is_sql(key),
                ..Problem::at(&file, line, &path, message)
            }
        };
        rules::problems(&self.rules)
            .into_iter()
            .map(located)
            .collect()
    }
}
