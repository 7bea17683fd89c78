//! Reads a message from a line of JSON, and names the field that is wrong. Pure.

use admin::record::Blob;
use edge_site::{Header, Record};
use serde_json::error::Category;
use serde_json::{Map, Value};

use super::rows::{Mistake, Row, whole};

const MILLISECONDS: &str = "it takes whole milliseconds since 1970";
const PAIRS: &str = r#"it takes a list of pairs, such as [["unit","bar"]]"#;

/// The message of a line, and the names of its fields that mean nothing here.
pub fn read(line: &str) -> Result<(Row, Vec<String>), Mistake> {
    let mut fields: Map<String, Value> = serde_json::from_str(line).map_err(|it| not_json(&it))?;
    let mut take = |name| fields.remove(name);
    let missing = |name| Mistake::new(name, "it is missing; every message needs this field");
    let time = take("timestamp_ms").ok_or_else(|| missing("timestamp_ms"))?;
    let no_time = || wrong("timestamp_ms", MILLISECONDS, &time);
    let record = Record {
        timestamp_ms: number(&time).ok_or_else(no_time)?,
        key: bytes("key", take("key").unwrap_or_default())?.map(Into::into),
        value: bytes("value", take("value").ok_or_else(|| missing("value"))?)?.map(Into::into),
        headers: headers(take("headers").unwrap_or_default())?,
    };
    let topic = match take("topic").unwrap_or_default() {
        Value::Null => None,
        Value::String(topic) => Some(topic),
        other => return Err(wrong("topic", "it takes a string", &other)),
    };
    let checked = |value: Value| {
        number(&value).ok_or_else(|| wrong("partition", "it takes a number from 0 on", &value))
    };
    let partition = take("partition").filter(|it| !it.is_null());
    let partition = partition.map(checked).transpose()?;
    take("offset");
    let row = Row {
        topic,
        partition,
        record,
    };
    Ok((row, fields.into_iter().map(|(name, _)| name).collect()))
}

/// A whole number, also in quotes.
fn number<T: std::str::FromStr>(value: &Value) -> Option<T> {
    match value {
        Value::String(text) => whole(text),
        other => whole(&other.to_string()),
    }
}

fn not_json(error: &serde_json::Error) -> Mistake {
    let column = format!("column {}", error.column());
    match error.classify() {
        Category::Eof => Mistake::new(
            "end",
            "the JSON object is not complete; the file is cut, or needs jq -c . to put each object \
             on one line",
        ),
        Category::Data => Mistake::new(
            "start",
            "each line has to be one JSON object; jq -c '.[]' makes such lines of a list",
        ),
        _ => Mistake::new(&column, "this is not JSON; correct or remove the line"),
    }
}

/// The headers in a cell of CSV.
pub fn headers_of_cell(cell: &str) -> Result<Vec<Header>, Mistake> {
    headers(serde_json::from_str(cell).map_err(|_| Mistake::of("headers", PAIRS, cell))?)
}

fn headers(list: Value) -> Result<Vec<Header>, Mistake> {
    let header = |pair: Value| match pair.as_array().map(Vec::as_slice) {
        Some([name, value]) if !name.is_null() => Ok(Header {
            key: bytes("headers", name.clone())?.unwrap_or_default().into(),
            value: bytes("headers", value.clone())?.map(Into::into),
        }),
        _ => Err(wrong("headers", PAIRS, &pair)),
    };
    match list {
        Value::Null => Ok(Vec::new()),
        Value::Array(pairs) => pairs.into_iter().map(header).collect(),
        other => Err(wrong("headers", PAIRS, &other)),
    }
}

/// A number or an object is refused, because its bytes would depend on who wrote the JSON.
fn bytes(name: &str, value: Value) -> Result<Option<Vec<u8>>, Mistake> {
    let is_alone = value.as_object().is_some_and(|fields| fields.len() == 1);
    let digits = value["hex"].as_str().filter(|_| is_alone);
    if let Some(bytes) = digits.and_then(|hex| Blob::Hex { hex: hex.into() }.bytes()) {
        return Ok(Some(bytes));
    }
    match value {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.into_bytes())),
        other => {
            let text = r#"it takes a string, null, or pairs of digits as in {"hex":"00ff"}"#;
            Err(wrong(name, text, &other))
        }
    }
}

fn wrong(field: &str, text: &str, value: &Value) -> Mistake {
    Mistake::of(field, text, &value.to_string())
}
