//! Declarations of the C header of `firmware-client`, without comments and layout.

use super::Facts;

pub fn observe() -> Facts {
    let header = include_str!("../../../firmware-client/c/firmware_client.h");
    let pieces = header
        .split("/*")
        .map(|piece| piece.rsplit("*/").next().unwrap());
    let code: String = pieces.collect();
    let lines = code.lines().map(str::trim);
    let lines = lines.filter(|line| !["extern \"C\" {", "}"].contains(line));
    let (directives, lines): (Vec<&str>, Vec<&str>) = lines.partition(|line| line.starts_with('#'));
    let constants = directives
        .iter()
        .filter(|line| line.starts_with("#define FW_"));
    let mut facts: Facts = constants.map(|line| fact(line)).collect();
    for declaration in declarations(&lines.join(" ")) {
        match declaration.split_once('{') {
            Some((name, members)) if name.trim().starts_with("enum") => {
                let members = members.trim_end_matches('}').split(',');
                facts.extend(members.map(|member| fact(&format!("{name} {member}"))));
            }
            _ => drop(facts.insert(fact(declaration))),
        }
    }
    facts
}

/// Splits at each semicolon outside of braces.
fn declarations(code: &str) -> Vec<&str> {
    let mut depth = 0;
    let all = code.trim().split_terminator(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        letter == ';' && depth == 0
    });
    all.collect()
}

fn fact(code: &str) -> String {
    format!(
        "c {}",
        code.split_whitespace().collect::<Vec<_>>().join(" ")
    )
}
