//! Finds the mistakes that a valid rule can have, and gives the corrected line for each. Does no
//! I/O.

mod bad_input;

use base::toml_string;
use routes::{RouteSummary, Routes};

use super::{Problem, RuleConfig};
use crate::Zone;
use crate::engine::{Band, Reduction, Rule};
use crate::expr::{self, Expr, Fragment, Function, Path, TopicPattern};

impl RuleConfig {
    /// The likely mistakes in the rule. None of them keeps it from running.
    pub fn warnings(&self, routes: &Routes) -> Vec<Problem> {
        let Ok(rule) = self.compile_at(routes.site_name(), &Zone::default()) else {
            return Vec::new();
        };
        let filter = rule.shape.filter.as_ref();
        let patterns = filter.map_or(Vec::new(), Expr::topic_patterns);
        let mut warnings = Vec::new();
        warnings.extend(self.untested_condition(&rule));
        warnings.extend(self.threshold_in_where(&rule));
        warnings.extend(self.mqtt_wildcards(&patterns));
        warnings.extend(self.unreachable_input(&patterns, &routes.summaries(&self.from)));
        warnings
    }

    /// In SQL, a condition that cannot be decided leads to `ELSE`, which may switch a machine on.
    fn untested_condition(&self, rule: &Rule) -> Option<Problem> {
        if !self.publishes() || self.window_s > 0 {
            return None;
        }
        let outputs = [
            ("payload", &self.payload),
            ("select", &self.select),
            ("publish", &self.publish),
        ];
        outputs.into_iter().find_map(|(key, text)| {
            let conditions = expr::conditions_before_else(text);
            let filter = rule.shape.filter.as_ref();
            let mut tested = filter.map_or(Vec::new(), fields);
            for part in conditions.iter().flat_map(|it| it.expr.parts()) {
                if matches!(part, Expr::Call(Function::IsNull | Function::Coalesce, _)) {
                    tested.extend(fields(part));
                }
            }
            let (condition, field) = conditions.iter().find_map(|condition| {
                let is_unguarded = |field: &&Path| {
                    !tested.contains(field)
                        || bad_input::reaches_else(filter, &conditions, &condition.expr, field)
                };
                let mut used = fields(&condition.expr).into_iter();
                Some((condition, used.find(is_unguarded)?))
            })?;
            let mut parts = texts(expr::conjuncts(&self.filter));
            parts.push(is_known(&condition.text));
            let null = if self.decodes_sparkplug() {
                ""
            } else {
                ", null"
            };
            let reason = format!(
                "takes its ELSE also when {} is missing{null} or of another type: write {}",
                field.name(),
                where_line(&parts)
            );
            Some(Problem { key, reason })
        })
    }

    /// A deadband never sees a change if `where` lets only one of its values pass.
    fn threshold_in_where(&self, rule: &Rule) -> Option<Problem> {
        let Reduction::Deadband { bands, .. } = &rule.reduction else {
            return None;
        };
        let ([band], [entry], 0) = (&bands[..], &self.deadband[..], self.silence_s) else {
            return None;
        };
        let watched = entry.rsplit_once('=')?.0.trim();
        let conjuncts = expr::conjuncts(&self.filter);
        let hides_changes = |it: &Fragment| {
            // With a heartbeat, one selected value is a common way to limit the rate of an event.
            normalised(&it.text) == normalised(watched)
                || self.heartbeat_s == 0 && fixes_field(&it.expr, band)
        };
        let position = conjuncts.iter().position(hides_changes)?;
        let mut parts = texts(conjuncts);
        let threshold = parts[position].clone();
        parts[position] = is_known(&threshold);
        let mut reason = format!(
            "lets only messages with {threshold} pass, so the deadband never sees the value \
             return, and the rule does not fire again: write {}",
            where_line(&parts)
        );
        // The output would otherwise be the same for the return to normal.
        if self.publishes() && self.select.trim().is_empty() {
            let payload = match self.payload.trim() {
                "" => threshold,
                text if text.starts_with('\'') => format!("CASE WHEN {threshold} THEN {text} END"),
                _ => String::new(),
            };
            if !payload.is_empty() {
                reason += &format!(" and payload = {}", toml_string(&payload));
            }
        }
        let key = "where";
        Some(Problem { key, reason })
    }

    fn mqtt_wildcards(&self, patterns: &[TopicPattern<'_>]) -> Option<Problem> {
        let mut wrong = patterns.iter().filter(|it| it.text.contains(['+', '#']));
        let first = wrong.clone().next()?.text;
        let mut corrected = self.filter.trim().to_owned();
        let is_corrected = wrong.all(|pattern| {
            let old = format!("'{}'", pattern.text);
            let new = old.replace(['+', '#'], "%");
            if pattern.is_like {
                corrected = corrected.replace(&old, &new);
            } else {
                corrected = corrected.replace(&format!("= {old}"), &format!("LIKE {new}"));
            }
            !corrected.contains(&old)
        });
        let remedy = match is_corrected {
            true => where_line(&[corrected]),
            false => format!("topic LIKE '{}' for it", first.replace(['+', '#'], "%")),
        };
        let key = "where";
        let reason =
            format!("never matches '{first}', as SQL has no MQTT wildcards: write {remedy}");
        Some(Problem { key, reason })
    }

    fn unreachable_input(
        &self,
        patterns: &[TopicPattern<'_>],
        routes: &[RouteSummary<'_>],
    ) -> Option<Problem> {
        // Without a route, the topic is one that rules or Kafka clients write.
        let first = routes.iter().find(|it| it.leads_here)?;
        let is_stored = routes.iter().any(|it| it.leads_here && it.store_qos0);
        let route = match patterns.iter().find_map(|it| diverting_route(it, routes)) {
            Some(route) => route,
            None if is_stored => return None,
            None => first,
        };
        let filter = toml_string(&String::from_utf8_lossy(route.filter));
        let (from, topic) = (&self.from, route.topic);
        let reason = if route.leads_here {
            format!(
                "gets no QoS 0 message of the route {filter}, which does not store them: write \
                 store_qos0 = true in that route"
            )
        } else if topic.contains('{') {
            format!(
                "is {from}, but the route {filter} sends the topics in where to {topic}: write \
                 topic = \"{from}\" in that route, or name one of its topics in from"
            )
        } else {
            format!(
                "is {from}, but the route {filter} sends the topics in where to {topic}: write \
                 from = \"{topic}\""
            )
        };
        let key = "from";
        Some(Problem { key, reason })
    }
}

/// Finds the route that keeps the topics of a pattern from a rule, by trying typical topics.
fn diverting_route<'a, 'r>(
    pattern: &TopicPattern<'_>,
    routes: &'a [RouteSummary<'r>],
) -> Option<&'a RouteSummary<'r>> {
    let mut prefix = pattern.text;
    let mut examples = vec![pattern.text.to_owned()];
    if pattern.is_like
        && let Some((fixed, _)) = pattern.text.split_once('%')
    {
        prefix = fixed;
        examples = vec![pattern.text.replace('%', "x")];
        if pattern.text.ends_with('%') {
            examples.push(format!("{}/x", examples[0]));
        }
    }
    let is_exact = prefix == pattern.text;
    let mut diverting = None;
    for example in examples {
        let matches = |it: &RouteSummary<'_>| door::fits(it.filter, example.as_bytes(), |_| ());
        let position = routes.iter().position(matches)?;
        // An earlier route may take other topics of the pattern to the rule.
        let delivers = |it: &RouteSummary<'_>| it.leads_here && it.store_qos0;
        let may_deliver = |it| !is_exact && delivers(it) && may_overlap(it.filter, prefix);
        if delivers(&routes[position]) || routes[..position].iter().any(may_deliver) {
            return None;
        }
        diverting.get_or_insert(&routes[position]);
    }
    diverting
}

/// Whether an MQTT filter can match a topic that begins with `prefix`.
fn may_overlap(filter: &[u8], prefix: &str) -> bool {
    let fixed = filter.iter().take_while(|it| !matches!(it, b'+' | b'#'));
    fixed
        .zip(prefix.as_bytes())
        .all(|(one, other)| one == other)
}

fn fields(expr: &Expr) -> Vec<&Path> {
    let paths = expr.parts().into_iter().filter_map(|it| match it {
        Expr::Field(path, _) => Some(path),
        _ => None,
    });
    paths.collect()
}

/// Whether a condition allows only one value of the field that a deadband watches.
fn fixes_field(condition: &Expr, band: &Band) -> bool {
    match (condition.as_equation(), &band.value) {
        (Some((Expr::Field(path, _), Expr::Literal(_))), Expr::Field(watched, _)) => {
            path == watched
        }
        _ => false,
    }
}

/// The text of an expression without the spaces and brackets that people set differently.
fn normalised(text: &str) -> String {
    text.replace([' ', '\n', '(', ')'], "")
}

fn texts(fragments: Vec<Fragment>) -> Vec<String> {
    fragments.into_iter().map(|it| it.text).collect()
}

/// The SQL for the test that a condition is either true or false.
fn is_known(condition: &str) -> String {
    format!("({condition}) IS NOT NULL")
}

fn where_line(conjuncts: &[String]) -> String {
    format!("where = {}", toml_string(&conjuncts.join(" AND ")))
}

#[cfg(test)]
#[cfg(feature = "sql")]
mod tests;
