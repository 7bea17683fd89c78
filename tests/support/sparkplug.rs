//! Writes Sparkplug B payloads byte by byte, independently of the program's decoder.

/// The numbers of these types in the specification.
const INT16: u64 = 2;
const INT32: u64 = 3;

/// A metric with an integer.
#[derive(Clone, Copy, Default)]
pub struct Metric<'m> {
    /// The name and the type, which only a birth has.
    pub born_as: Option<(&'m str, u64)>,
    pub alias: u64,
    pub value: i32,
    pub timestamp_ms: Option<i64>,
    pub is_historical: bool,
    pub quality: Option<u32>,
}

/// A metric of a birth, with the type Int16 and the value 0.
pub fn born(name: &str, alias: u64) -> Metric<'_> {
    Metric {
        born_as: Some((name, INT16)),
        ..data(alias, 0)
    }
}

pub fn data(alias: u64, value: i32) -> Metric<'static> {
    Metric {
        alias,
        value,
        ..Metric::default()
    }
}

pub fn payload(metrics: &[Metric<'_>]) -> Vec<u8> {
    let mut payload = Vec::new();
    number(&mut payload, 1, crate::clock::wall_ms() as u64);
    for metric in metrics {
        let mut fields = Vec::new();
        if let Some((name, datatype)) = metric.born_as {
            bytes(&mut fields, 1, name.as_bytes());
            number(&mut fields, 4, datatype);
        }
        number(&mut fields, 2, metric.alias);
        if let Some(timestamp_ms) = metric.timestamp_ms {
            number(&mut fields, 3, timestamp_ms as u64);
        }
        number(&mut fields, 5, metric.is_historical.into());
        if let Some(code) = metric.quality {
            bytes(&mut fields, 9, &quality(code));
        }
        number(&mut fields, 10, metric.value.cast_unsigned().into());
        bytes(&mut payload, 2, &fields);
    }
    payload
}

fn quality(code: u32) -> Vec<u8> {
    let (mut properties, mut value) = (Vec::new(), Vec::new());
    number(&mut value, 1, INT32);
    number(&mut value, 3, code.into());
    bytes(&mut properties, 1, b"Quality");
    bytes(&mut properties, 2, &value);
    properties
}

fn number(out: &mut Vec<u8>, field: u64, value: u64) {
    varint(out, field << 3);
    varint(out, value);
}

fn bytes(out: &mut Vec<u8>, field: u64, value: &[u8]) {
    varint(out, field << 3 | 2);
    varint(out, value.len() as u64);
    out.extend(value);
}

fn varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
