//! Sizes and times at their edges.

use super::*;

#[test]
fn sizes_have_binary_and_decimal_units() {
    assert_eq!(parse_bytes("16MiB"), Some(16 << 20));
    assert_eq!(parse_bytes("16 MiB"), Some(16 << 20));
    assert_eq!(parse_bytes("16MB"), Some(16_000_000));
    assert_eq!(parse_bytes("1.5GiB"), Some(3 << 29));
    assert_eq!(parse_bytes("8_000"), Some(8_000));
    assert_eq!(parse_bytes("0"), Some(0));
}

#[test]
fn what_is_no_size_is_refused() {
    for text in [
        "",
        "MiB",
        "-1MiB",
        "+1",
        "16Mb",
        "16 X",
        "1.5",
        "1.MiB",
        "1e3",
        "99999999TiB",
    ] {
        assert_eq!(parse_bytes(text), None, "{text}");
    }
}

#[test]
fn durations_need_a_unit() {
    assert_eq!(parse_duration_ms("10m"), Some(600_000));
    assert_eq!(parse_duration_ms("250ms"), Some(250));
    assert_eq!(parse_duration_ms("1.5h"), Some(5_400_000));
    for text in ["10", "m", "-1s", "10M", ""] {
        assert_eq!(parse_duration_ms(text), None, "{text}");
    }
}

#[test]
fn exact_sizes_read_back_as_themselves() {
    for bytes in [
        0,
        1,
        1023,
        1024,
        16 << 20,
        (16 << 20) + 1,
        8 << 30,
        u64::MAX,
    ] {
        assert_eq!(parse_bytes(&exact_bytes(bytes)), Some(bytes));
    }
    assert_eq!(exact_bytes(128 << 10), "128KiB");
}
