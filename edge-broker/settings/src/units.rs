//! Parses and formats human-readable sizes and durations, such as `16MiB` and `10m`.

/// `16MiB` is 16 · 2²⁰ bytes and `16MB` is 16 · 10⁶, as on disk labels. Binary units come first, so
/// that an abbreviation such as `M` matches them.
const BYTE_UNITS: [(&str, u64); 9] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1_000),
    ("B", 1),
];

const TIME_UNITS: [(&str, u64); 7] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("min", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 604_800_000),
];

/// Parses a size such as `16MiB`, `1.5GiB` or `8_000`. A number without a unit means bytes.
///
/// `1G` and `1Gi` mean `1GiB`, as in Docker and systemd. Lower case is accepted, but `1Mb` is
/// rejected because it may mean bits.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    if unit.is_empty() {
        return scaled(number, 1);
    }
    if unit.starts_with(char::is_uppercase) && unit.ends_with('b') {
        return None;
    }
    let fits = |name: &str| {
        name.get(..unit.len())
            .is_some_and(|it| it.eq_ignore_ascii_case(unit))
    };
    scaled(number, BYTE_UNITS.iter().find(|(name, _)| fits(name))?.1)
}

/// Converts a size or duration to the unit in a setting's name. For `hold_s_max`, `2m` becomes 120.
pub fn in_unit_of(key: &str, text: &str) -> Option<u64> {
    if !text.trim_end().ends_with(char::is_alphabetic) {
        return None;
    }
    let mut words = key.split(['_', '.']).take_while(|word| *word != "per");
    words.find_map(|word| match word {
        "bytes" => parse_bytes(text),
        "ms" => parse_duration_ms(text),
        "s" => Some(parse_duration_ms(text).filter(|ms| ms.is_multiple_of(1000))? / 1000),
        _ => None,
    })
}

/// Parses a duration such as `10m` into milliseconds. The unit is required, because a bare number
/// is ambiguous.
pub fn parse_duration_ms(text: &str) -> Option<u64> {
    let text = text.trim();
    TIME_UNITS
        .iter()
        .find_map(|(unit, factor)| scaled(text.strip_suffix(unit)?, *factor))
}

/// Parses a decimal number and multiplies it by `factor`, rounding down.
fn scaled(number: &str, factor: u64) -> Option<u64> {
    let number = number.trim_end().replace('_', "");
    if !number.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(factor);
    }
    let (whole, fraction) = number.split_once('.')?;
    if fraction.is_empty() || fraction.len() > 9 || factor == 1 {
        return None;
    }
    let scale = 10_u64.pow(fraction.len() as u32);
    let whole = whole.parse::<u64>().ok()?.checked_mul(factor)?;
    let part = u128::from(fraction.parse::<u64>().ok()?) * u128::from(factor) / u128::from(scale);
    whole.checked_add(part as u64)
}

/// Formats a size so that it parses back to the same value: with a binary unit such as `16MiB` if
/// that is exact, otherwise as a plain number.
pub fn exact_bytes(bytes: u64) -> String {
    BYTE_UNITS[..4]
        .iter()
        .find(|(_, factor)| bytes >= *factor && bytes.is_multiple_of(*factor))
        .map_or_else(
            || bytes.to_string(),
            |(unit, factor)| format!("{}{unit}", bytes / factor),
        )
}

#[cfg(test)]
mod tests;
