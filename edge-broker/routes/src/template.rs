//! Text with placeholders: `{site}`, `{client}`, `{mqtt_topic}`, `{1}`, `{2}`…

use bytes::{BufMut, Bytes, BytesMut};
use door::fits;
use settings::{Piece, pieces};

/// The length of the longest topic name.
const NAME_BYTES_MAX: usize = 249;

/// A compiled template.
pub(super) struct Template {
    source: String,
    parts: Vec<Part>,
}

#[derive(PartialEq, Eq)]
pub(super) enum Part {
    Text(Bytes),
    Site,
    Client,
    MqttTopic,
    /// One level, for a `+`. Counted from 0; `{1}` is the first.
    Level(usize),
    /// Any number of levels, for a `#`.
    Levels(usize),
}

/// The values of the placeholders.
#[derive(Clone, Copy)]
pub(super) struct Values<'a> {
    pub(super) site: &'a Bytes,
    pub(super) client: &'a Bytes,
    pub(super) mqtt_topic: &'a Bytes,
    pub(super) wildcards: &'a [Bytes],
}

/// The placeholder values recovered from a text that a template has produced.
pub(super) type Reading<'t> = Vec<(&'t Part, Bytes)>;

impl Template {
    /// Compiles a template whose numbered placeholders refer to the wildcards of `filter`. The
    /// error describes what is allowed.
    pub(super) fn compile(source: &str, filter: &str) -> Result<Template, String> {
        let wildcards: Vec<&str> = filter
            .split('/')
            .filter(|level| matches!(*level, "+" | "#"))
            .collect();
        let part = |piece| match piece {
            Piece::Text(text) => Ok(Part::Text(Bytes::copy_from_slice(text.as_bytes()))),
            Piece::Name(name) => placeholder(name, &wildcards),
        };
        let pieces = pieces(source).ok_or("has a { without a }")?;
        Ok(Template {
            source: source.to_owned(),
            parts: pieces
                .into_iter()
                .map(part)
                .collect::<Result<_, String>>()?,
        })
    }

    /// The template `{mqtt_topic}`.
    pub(super) fn mqtt_topic() -> Template {
        Template {
            source: "{mqtt_topic}".to_owned(),
            parts: vec![Part::MqttTopic],
        }
    }

    /// A fixed, valid topic name in the shape of this template. It has the names of the
    /// placeholders, so that different templates, whose settings may differ, do not share it.
    pub(super) fn unnamed(&self, site: &str) -> Template {
        let text = |part: &Part| match part {
            Part::Text(text) => String::from_utf8_lossy(text).into_owned(),
            Part::Site => site.to_owned(),
            Part::Client => "unnamed-client".to_owned(),
            Part::MqttTopic => "unnamed-topic".to_owned(),
            Part::Level(n) | Part::Levels(n) => format!("unnamed-{}", n + 1),
        };
        let legal = |letter: char| match letter {
            '/' => '.',
            'a'..='z' | 'A'..='Z' | '0'..='9' | '.' | '_' => letter,
            _ => '-',
        };
        let whole: String = self.parts.iter().map(text).collect();
        let letters = whole.trim_start_matches('_').chars();
        let source: String = letters.map(legal).take(NAME_BYTES_MAX).collect();
        Template {
            parts: vec![Part::Text(Bytes::from(source.clone()))],
            source,
        }
    }

    /// Whether two messages can give different texts.
    pub(super) fn depends_on_message(&self) -> bool {
        self.parts.iter().any(Part::is_from_client)
    }

    /// Returns the template as it was written.
    pub(super) fn source(&self) -> &str {
        &self.source
    }

    /// Whether the template has no placeholders.
    pub(super) fn is_fixed(&self) -> bool {
        self.parts.iter().all(|part| matches!(part, Part::Text(_)))
    }

    /// Expands the template to a record key. A template that is a single placeholder needs no copy.
    pub(super) fn expand_key(&self, values: Values) -> Bytes {
        if let [part] = self.parts.as_slice() {
            return part.value(values).clone();
        }
        let mut key = BytesMut::new();
        self.parts
            .iter()
            .for_each(|part| key.put_slice(part.value(values)));
        key.freeze()
    }

    /// The text with `+` for each placeholder of one level, and `#` for each of several.
    pub(super) fn with_wildcards(&self, site: &[u8]) -> Vec<u8> {
        let texts = self.parts.iter().map(|part| match part {
            Part::Text(text) => &text[..],
            Part::Site => site,
            Part::Client | Part::Level(_) => b"+",
            Part::MqttTopic | Part::Levels(_) => b"#",
        });
        texts.flatten().copied().collect()
    }

    /// Expands the template to a topic name, in which the slashes of an MQTT topic become dots.
    ///
    /// If the template has a multi-level placeholder, a value that already contains a dot is
    /// returned as the error. Otherwise `a/b.c` and `a/b/c` would share a name, or the first to
    /// arrive would claim it.
    pub(super) fn expand_name(&self, values: Values) -> Result<String, String> {
        let is_multi_level = self.parts.iter().any(Part::is_multi_level);
        let mut name = String::new();
        for part in &self.parts {
            // The values are valid UTF-8, because they come from MQTT strings.
            let value = String::from_utf8_lossy(part.value(values));
            if is_multi_level && part.is_from_client() && value.contains('.') {
                return Err(value.into_owned());
            }
            match part {
                // A client id is not a path, so a slash in it stays and makes the name invalid.
                Part::Client => name.push_str(&value),
                _ => name.push_str(&value.replace('/', ".")),
            }
        }
        Ok(name)
    }

    /// Returns false if the beginning of this name shows that the template never makes it.
    pub(super) fn may_make(&self, name: &str) -> bool {
        match self.parts.first() {
            _ if self.is_fixed() => self.source == name,
            Some(Part::Text(text)) => text.contains(&b'/') || name.as_bytes().starts_with(text),
            _ => true,
        }
    }

    /// Recovers the placeholder values from a topic name. See [`Template::read`].
    pub(super) fn read_name(&self, name: &str, site: &[u8]) -> Vec<Reading<'_>> {
        let mut readings = self.read(name.as_bytes(), site, b'.');
        for (part, value) in readings.iter_mut().flatten() {
            if part.is_multi_level() {
                *value = replaced(value, b'.', b'/').collect();
            }
        }
        readings
    }

    /// Recovers the placeholder values from a key. See [`Template::read`].
    pub(super) fn read_key(&self, key: &[u8], site: &[u8]) -> Vec<Reading<'_>> {
        self.read(key, site, b'/')
    }

    /// Matches `text` against the template. Returns no reading if it does not match, one if it is
    /// unambiguous, and otherwise the two extreme ones: `{1}.{2}` reads `a.b.c` as `a` and `b.c`,
    /// and as `a.b` and `c`. `slash` is the byte that a slash of the template has become in `text`.
    fn read(&self, text: &[u8], site: &[u8], slash: u8) -> Vec<Reading<'_>> {
        let (mut fixed, mut between, mut parts) = (Vec::new(), Vec::new(), Vec::new());
        for part in &self.parts {
            match part {
                Part::Text(text) => between.extend(replaced(text, b'/', slash)),
                Part::Site => between.extend(replaced(site, b'/', slash)),
                _ => {
                    fixed.push(std::mem::take(&mut between));
                    parts.push(part);
                }
            }
        }
        fixed.push(between);
        let mut both = vec![split(text, &fixed), split_from_end(text, &fixed)];
        both.dedup();
        let reading = |values: Vec<Vec<u8>>| {
            let values = values.into_iter().map(Bytes::from);
            parts.iter().copied().zip(values).collect()
        };
        both.into_iter().flatten().map(reading).collect()
    }
}

/// The parts of a topic that the wildcards of a filter stand for. `None` means no match.
///
/// Unlike in a subscription, wildcards also match topics that start with `$`.
pub(super) fn capture(filter: &[u8], topic: &Bytes) -> Option<Vec<Bytes>> {
    let mut captured = Vec::new();
    fits(filter, topic, |levels| {
        captured.push(topic.slice_ref(levels))
    })
    .then_some(captured)
}

fn replaced(text: &[u8], from: u8, to: u8) -> impl Iterator<Item = u8> {
    let each = text.iter();
    each.map(move |byte| if *byte == from { to } else { *byte })
}

/// Splits `text` at the `fixed` strings, making each piece as short as possible from left to right.
fn split(text: &[u8], fixed: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
    let (first, others) = fixed.split_first()?;
    let rest = text.strip_prefix(&first[..])?;
    let Some((last, middle)) = others.split_last() else {
        return rest.is_empty().then(Vec::new);
    };
    let (mut rest, mut pieces) = (rest.strip_suffix(&last[..])?, Vec::new());
    for next in middle {
        let at = (0..=rest.len()).find(|at| rest[*at..].starts_with(next))?;
        pieces.push(rest[..at].to_vec());
        rest = &rest[at + next.len()..];
    }
    pieces.push(rest.to_vec());
    Some(pieces)
}

/// Like `split`, but makes each piece as long as it can be.
fn split_from_end(text: &[u8], fixed: &[Vec<u8>]) -> Option<Vec<Vec<u8>>> {
    let reversed = |text: &[u8]| text.iter().rev().copied().collect::<Vec<u8>>();
    let all_reversed = |all: &[Vec<u8>]| {
        all.iter()
            .rev()
            .map(|one| reversed(one))
            .collect::<Vec<_>>()
    };
    split(&reversed(text), &all_reversed(fixed)).map(|pieces| all_reversed(&pieces))
}

impl Part {
    fn value<'a>(&'a self, values: Values<'a>) -> &'a Bytes {
        match self {
            Part::Text(text) => text,
            Part::Site => values.site,
            Part::Client => values.client,
            Part::MqttTopic => values.mqtt_topic,
            Part::Level(n) | Part::Levels(n) => &values.wildcards[*n],
        }
    }

    fn is_multi_level(&self) -> bool {
        matches!(self, Part::MqttTopic | Part::Levels(_))
    }

    /// Whether the value comes from a client rather than from the configuration.
    fn is_from_client(&self) -> bool {
        !matches!(self, Part::Text(_) | Part::Site)
    }
}

fn placeholder(name: &str, wildcards: &[&str]) -> Result<Part, String> {
    match name {
        "site" => Ok(Part::Site),
        "client" => Ok(Part::Client),
        "mqtt_topic" => Ok(Part::MqttTopic),
        _ => match name.parse::<usize>() {
            Ok(n) => match n
                .checked_sub(1)
                .and_then(|at| Some((at, wildcards.get(at)?)))
            {
                Some((at, &"#")) => Ok(Part::Levels(at)),
                Some((at, _)) => Ok(Part::Level(at)),
                None => {
                    let count = wildcards.len();
                    Err(format!("asks for wildcard {n}, the filter has {count}"))
                }
            },
            Err(_) => Err(format!(
                "may contain {{site}} {{client}} {{mqtt_topic}} {{1}} {{2}}…, not {{{name}}}"
            )),
        },
    }
}
