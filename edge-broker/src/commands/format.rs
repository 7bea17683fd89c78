//! Parses and applies the format string of `tail --format`, which uses kcat's placeholders. This
//! module does no I/O.

use admin::record::{Blob, Line};

/// One piece of a format.
#[derive(Debug)]
enum Piece {
    Text(String),
    Field(Field),
}

/// Extracts one field from a record.
type Field = fn(&Line) -> Vec<u8>;

/// A parsed format string, such as `%t %p %o %k %s\n`.
#[derive(Debug)]
pub struct Format(Vec<Piece>);

impl Format {
    /// Parses a format string. The error lists the valid placeholders or escapes.
    pub fn parse(text: &str) -> Result<Format, String> {
        let mut pieces = Vec::new();
        let mut plain = String::new();
        let mut letters = text.chars();
        while let Some(letter) = letters.next() {
            match letter {
                '\\' => plain.push(escaped(letters.next())?),
                '%' => match letters.next() {
                    Some('%') => plain.push('%'),
                    letter => {
                        pieces.push(Piece::Text(std::mem::take(&mut plain)));
                        pieces.push(Piece::Field(field(letter)?));
                    }
                },
                _ => plain.push(letter),
            }
        }
        pieces.push(Piece::Text(plain));
        Ok(Format(pieces))
    }

    /// Formats a record as raw bytes. A payload that is not UTF-8 is written unchanged.
    pub fn write(&self, line: &Line, out: &mut Vec<u8>) {
        for piece in &self.0 {
            match piece {
                Piece::Text(text) => out.extend_from_slice(text.as_bytes()),
                Piece::Field(field) => out.extend(field(line)),
            }
        }
    }

    /// Formats a record for a terminal. Fields are escaped, so only the format string can start a
    /// new line or move the cursor.
    pub fn escaped(&self, line: &Line) -> String {
        let shown = |piece: &Piece| match piece {
            Piece::Text(text) => text.clone(),
            Piece::Field(field) => base::escape(&String::from_utf8_lossy(&field(line))).into(),
        };
        self.0.iter().map(shown).collect()
    }
}

fn escaped(letter: Option<char>) -> Result<char, String> {
    match letter {
        Some('n') => Ok('\n'),
        Some('t') => Ok('\t'),
        Some('r') => Ok('\r'),
        Some('\\') => Ok('\\'),
        Some('0') => Ok('\0'),
        other => Err(format!(
            "after \\ in a format: n t r 0 or \\: {}",
            shown(other)
        )),
    }
}

fn field(letter: Option<char>) -> Result<Field, String> {
    Ok(match letter {
        Some('t') => |line| line.topic.clone().into(),
        Some('p') => |line| line.partition.to_string().into(),
        Some('o') => |line| line.offset.to_string().into(),
        Some('k') => |line| bytes(line.key.as_ref()),
        Some('K') => |line| length(line.key.as_ref()).into(),
        Some('s') => |line| bytes(line.value.as_ref()),
        Some('S') => |line| length(line.value.as_ref()).into(),
        Some('T') => |line| line.timestamp_ms.to_string().into(),
        Some('h') => |line| headers(line).into(),
        Some('m') => |line| line.mqtt_topic().unwrap_or("").into(),
        other => {
            let shown = shown(other);
            return Err(format!(
                "after % in a format: t p o k K s S T h m or %: {shown}"
            ));
        }
    })
}

fn shown(letter: Option<char>) -> String {
    letter.map_or_else(|| "the end".into(), |letter| letter.to_string())
}

fn bytes(blob: Option<&Blob>) -> Vec<u8> {
    blob.and_then(Blob::bytes).unwrap_or_default()
}

/// Returns the length in bytes, or -1 for null, as kcat does.
fn length(blob: Option<&Blob>) -> String {
    blob.map_or_else(|| "-1".into(), |blob| bytes(Some(blob)).len().to_string())
}

/// Formats the headers as `name=value,name=value`.
fn headers(line: &Line) -> String {
    let pair = |(name, value): &(String, Option<Blob>)| {
        format!("{name}={}", value.as_ref().map_or("NULL", Blob::show))
    };
    line.headers.iter().map(pair).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line() -> Line {
        let text = |text: &str| Some(Blob::Text(text.into()));
        Line {
            topic: "mqtt".into(),
            mqtt_topic: None,
            partition: 2,
            offset: 18_211,
            timestamp_ms: 1_795_252_323_120,
            key: text("k"),
            value: text("{\"temp\":21.5}"),
            headers: vec![("mqtt.topic".into(), text("a/b")), ("x".into(), None)],
        }
    }

    fn write(format: &str) -> Vec<u8> {
        let mut out = Vec::new();
        Format::parse(format).unwrap().write(&line(), &mut out);
        out
    }

    #[test]
    fn kcat_placeholders_are_understood() {
        assert_eq!(
            write("%t %p %o %k %s\\n"),
            b"mqtt 2 18211 k {\"temp\":21.5}\n"
        );
        assert_eq!(write("%T\\t%K/%S\\t%m"), b"1795252323120\t1/13\ta/b");
        assert_eq!(write("%h"), b"mqtt.topic=a/b,x=NULL");
        assert_eq!(write("100%% \\\\"), b"100% \\");
        assert_eq!(write(""), b"");
    }

    #[test]
    fn a_binary_payload_is_written_unchanged() {
        let mut line = line();
        line.value = Some(Blob::new(b"\x00\xff"));
        let mut out = Vec::new();
        Format::parse("%s").unwrap().write(&line, &mut out);
        assert_eq!(out, b"\x00\xff");
    }

    #[test]
    fn on_a_terminal_only_the_format_begins_a_line() {
        let mut line = line();
        line.value = Some(Blob::Text("a\n\u{1b}[8m".into()));
        let format = Format::parse("%o\\t%s\\n").unwrap();
        assert_eq!(format.escaped(&line), "18211\ta\\n\\u{1b}[8m\n");
    }

    #[test]
    fn unknown_letters_are_refused_with_the_known_ones() {
        assert!(
            Format::parse("%x")
                .unwrap_err()
                .ends_with("K s S T h m or %: x")
        );
        assert!(Format::parse("50%").unwrap_err().ends_with("the end"));
        assert!(Format::parse("\\q").is_err());
    }
}
