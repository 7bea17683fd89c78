//! Handles `[[rule]]` sections: converts deadband tables to lists, and adds line numbers to errors
//! in rules.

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
