//! Parses the expressions of a `[[rule]]`, and compiles it to the `Rule` that an engine runs. Does
//! no I/O.

use super::publishing::EXAMPLE;
use super::{Problem, RuleConfig, is_set, wrong};
use crate::Zone;
use crate::engine::{Band, Reduction, Rule, Shape};
use crate::expr::{self, Binder, Expr, Function, Mistake, Path, Select, Topics};
use crate::sparkplug::NAMESPACE;

impl RuleConfig {
    /// Compiles the rule in order to check it, for which the site and its zone do not matter.
    pub(crate) fn compile(&self) -> Result<Rule, Problem> {
        self.compile_at("site", &Zone::default())
    }

    pub(crate) fn compile_at(&self, site: &str, zone: &Zone) -> Result<Rule, Problem> {
        self.with_alarm_defaults()?.compile_expanded(site, zone)
    }

    fn compile_expanded(&self, site: &str, zone: &Zone) -> Result<Rule, Problem> {
        self.check_publishing()?;
        let mut binder = Binder::new(site, &zone.offsets);
        binder.has_metrics = self.decodes_sparkplug();
        let mut shape = self.shape(&mut binder, zone)?;
        let (select, reduction) = if self.is_alarm() {
            let (select, reduction) = self.alarm_output(&mut binder)?;
            (Some(select), reduction)
        } else {
            let reduction = self.reduction(&mut binder, zone)?;
            (self.selection(&mut binder)?, reduction)
        };
        let needs = binder.needs;
        if shape.each.is_none() && needs.fields.uses_item() {
            let remedy = "name its list, as in each = \"payload.values\"";
            return wrong(
                "each",
                format!("is missing, but the rule uses item: {remedy}"),
            );
        }
        shape.members = needs.fields.members();
        shape.paths = needs.fields.paths().to_vec();
        Ok(Rule {
            name: self.name.clone(),
            publishing: self.publishing(shape.mqtt_topic.as_ref(), &needs)?,
            shape,
            select,
            reduction,
            keys_max: self.keys_max,
            needs,
        })
    }

    /// Joins the settings that determine which outputs a stored state belongs to. Empty if none of
    /// them is set.
    pub(super) fn scope(&self) -> String {
        match [&self.each, &self.key, &self.mqtt_topic].map(|it| it.trim()) {
            ["", "", ""] => String::new(),
            [each, key, mqtt_topic] => format!("{each}\0{key}\0{mqtt_topic}\0"),
        }
    }

    fn shape(&self, binder: &mut Binder, zone: &Zone) -> Result<Shape, Problem> {
        let each = expression("each", &self.each, binder)?;
        let is_foreign = binder.needs.fields.uses_item() || !binder.needs.latest.is_empty();
        if is_foreign || matches!(each, Some(Expr::Literal(_) | Expr::Column(_))) {
            let needed = "needs a list in payload, as in \"payload.values\"";
            return wrong("each", format!("{needed}: {}", self.each));
        }
        let (key, text) = match self.publishes() {
            true => ("publish", &self.publish),
            false => ("mqtt_topic", &self.mqtt_topic),
        };
        let mqtt_topic = expression(key, text, binder)?;
        if mqtt_topic
            .as_ref()
            .is_some_and(|it| !routes::is_output_topic(example(it).as_bytes()))
        {
            let needed = "needs a topic without +, # and a leading $, as in \"topic || '/mean'\"";
            return wrong(key, format!("{needed}: {text}"));
        }
        let filter = expression("where", &self.filter, binder)?;
        let topics = if self.decodes_sparkplug() {
            // Births count whatever `where` says.
            Some(Topics::with_prefix(NAMESPACE))
        } else {
            filter.as_ref().and_then(Expr::required_topics)
        };
        Ok(Shape {
            reads_text: self.plain_text,
            members: None,
            paths: Vec::new(),
            decodes_sparkplug: self.decodes_sparkplug(),
            topics,
            each,
            list_identity: format!("{}\0{}", self.each, self.decode),
            filter,
            key: expression("key", &self.key, binder)?,
            mqtt_topic,
            timestamp: expression("timestamp", &self.timestamp, binder)?,
            zone: zone.offsets.clone(),
        })
    }

    fn selection(&self, binder: &mut Binder) -> Result<Option<Select>, Problem> {
        let has_window = self.window_s > 0;
        let mut select = match (self.select.trim_end(), self.payload.trim_end()) {
            ("", "") => return Ok(None),
            ("", text) => expr::bare(text, has_window).map_err(|it| problem_of("payload", it))?,
            (text, _) => expr::select(text, has_window).map_err(|it| problem_of("select", it))?,
        };
        select
            .fields
            .iter_mut()
            .for_each(|it| binder.bind(&mut it.1));
        select
            .aggregates
            .iter_mut()
            .for_each(|it| binder.bind(&mut it.1));
        Ok(Some(select))
    }

    fn reduction(&self, binder: &mut Binder, zone: &Zone) -> Result<Reduction, Problem> {
        let mut identity = self.scope();
        let mut bands = Vec::new();
        for text in &self.deadband {
            let (name, mut band) = band(text)?;
            binder.bind(&mut band.value);
            identity = identity + &name + "\0";
            bands.push(band);
        }
        match (self.periods(&zone.offsets)?, bands.is_empty()) {
            (None, true) => Ok(Reduction::None),
            (None, false) => Ok(Reduction::Deadband {
                bands,
                identity,
                heartbeat_ms: self.heartbeat_s * 1000,
            }),
            (_, false) => wrong(
                "deadband",
                "does not go with window_s: write a second rule that reads this one's output",
            ),
            _ if !is_set(&self.select) && !is_set(&self.payload) => wrong(
                "window_s",
                "needs select, as in select = \"avg(payload.temp) AS temp, count(*) AS n\"",
            ),
            (Some(periods), true) => Ok(Reduction::Window {
                periods,
                identity: [&self.from[..], &identity, &self.select, &self.payload].join("\0"),
            }),
        }
    }
}

/// Converts a mistake in an expression to a `Problem` of the setting `key`.
fn problem_of(key: &'static str, Mistake(reason): Mistake) -> Problem {
    let reason = match key {
        "publish" => format!("{reason}; the value is SQL, {EXAMPLE}"),
        "payload" => format!("{reason}; the value is SQL, as in payload = \"'ON'\""),
        _ => reason,
    };
    Problem { key, reason }
}

pub(super) fn expression(
    key: &'static str,
    text: &str,
    binder: &mut Binder,
) -> Result<Option<Expr>, Problem> {
    let mut expr = match text.trim_end() {
        "" => return Ok(None),
        text => expr::condition(text).map_err(|it| problem_of(key, it))?,
    };
    binder.bind(&mut expr);
    Ok(Some(expr))
}

/// Returns a sample result of an expression, with `x` for each part that depends on the message.
fn example(expr: &Expr) -> String {
    match expr {
        Expr::Literal(value) => value.borrowed().into_text().unwrap_or_default().into(),
        Expr::Call(Function::Concat, parts) => parts.iter().map(example).collect(),
        _ => "x".into(),
    }
}

/// Parses a deadband entry, `VALUE = NUMBER` or `VALUE = "NUMBER%"`. Also returns the value's name,
/// which goes into the hash of stored states.
fn band(text: &str) -> Result<(String, Band), Problem> {
    let (value, width) = text.rsplit_once('=').unwrap_or((text, ""));
    let width = width.trim().trim_matches(['"', '\'']);
    let percent = width.strip_suffix('%');
    let width = percent.unwrap_or(width).trim().parse::<f64>().ok();
    let Some(width) = width.filter(|it| it.is_finite() && *it >= 0.0) else {
        return wrong(
            "deadband",
            format!(
                "needs a field and a number from 0 on or a percentage, as in \
                 {{ \"payload.temp\" = 0.5, \"payload.flow\" = \"5%\" }}: {text}"
            ),
        );
    };
    let (name, value) = watched(value.trim())?;
    let is_percent = percent.is_some();
    Ok((
        name,
        Band {
            value,
            width,
            is_percent,
        },
    ))
}

/// Parses the value that a deadband watches. Field names need no SQL quotes here, so
/// `payload.temp-1` and `payload.l/min` are fields. `payload.a - 1` is a field if the message has
/// one of that name, and otherwise a subtraction.
fn watched(text: &str) -> Result<(String, Expr), Problem> {
    let sql = expr::condition(text);
    let Some(path) = Path::parse(text) else {
        return match sql {
            Ok(expr) => Ok((text.to_owned(), expr)),
            Err(Mistake(reason)) => wrong("deadband", format!("{text:?} {reason}")),
        };
    };
    let name = path.to_string();
    let field = Expr::Field(path, 0);
    let has_operator = text.contains([' ', '*', '+', '&', '|', '<', '>', '=', '%', ':']);
    Ok(match sql {
        Ok(call @ Expr::Call(..)) if has_operator => {
            (name, Expr::Call(Function::FieldOr, vec![field, call]))
        }
        _ => (name, field),
    })
}
