//! Matches MQTT topics and filters against the filters that a client is allowed to use.
//!
//! These functions are pure. Each door identifies its clients and stores their filters itself.

/// Whether a topic matches a valid filter. `on_capture` is called with the text that each wildcard
/// matched.
///
/// The filter `a/+/#` finds `b` and `c/d` in `a/b/c/d`. In a subscription, a wildcard at the first
/// level must not match topics that begin with `$` (§4.7.2). The caller has to check that.
pub fn fits<'t>(filter: &[u8], topic: &'t [u8], mut on_capture: impl FnMut(&'t [u8])) -> bool {
    let mut rest = Some(topic);
    for level in filter.split(|b| *b == b'/') {
        if level == b"#" {
            on_capture(rest.unwrap_or_default());
            return true;
        }
        let Some(here) = rest else { return false };
        let end = here.iter().position(|b| *b == b'/');
        let (here, after) = match end {
            Some(slash) => (&here[..slash], Some(&here[slash + 1..])),
            None => (here, None),
        };
        rest = after;
        if level == b"+" {
            on_capture(here);
        } else if level != here {
            return false;
        }
    }
    rest.is_none()
}

/// Whether `wide` matches every topic that `narrow` matches.
///
/// `dev/#` covers `dev/+/set`; `dev/+` does not cover `dev/#`.
pub(crate) fn covers(wide: &[u8], narrow: &[u8]) -> bool {
    // `#` is equivalent to `+/#`, because every topic has a first level.
    let narrow = if narrow == b"#" { b"+/#" } else { narrow };
    let mut narrow = narrow.split(|b| *b == b'/');
    for level in wide.split(|b| *b == b'/') {
        match (level, narrow.next()) {
            (b"#", _) => return true,
            (b"+", Some(one)) if one != b"#" => {}
            (level, Some(one)) if level == one && one != b"#" => {}
            _ => return false,
        }
    }
    narrow.next().is_none()
}

/// Validates a filter that a user wrote. The error explains what is wrong with it.
pub fn check_filter(text: &str) -> Result<(), String> {
    for level in text.split('/') {
        if level.contains('#') && (level != "#" || text.find('#') != Some(text.len() - 1)) {
            return Err(format!(
                "# must be the whole last level of the filter: {text}"
            ));
        }
        if level.contains('+') && level != "+" {
            return Err(format!("+ must be a whole level of the filter: {text}"));
        }
    }
    if text.is_empty() {
        return Err("the filter is empty: use # for every topic".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscription_is_allowed_if_all_that_it_matches_is() {
        let allowed = ["dev/press-7/#", "shared/+/time", "$x"];
        let may =
            |filter: &str| (allowed.iter()).any(|wide| covers(wide.as_bytes(), filter.as_bytes()));
        let good = [
            "dev/press-7",
            "dev/press-7/#",
            "dev/press-7/+/set",
            "shared/+/time",
        ];
        assert!(good.into_iter().all(may));
        let bad = [
            "#",
            "+/press-7/set",
            "dev/#",
            "dev/+/set",
            "shared/#",
            "shared/hall",
            "$x/y",
        ];
        assert!(!bad.into_iter().any(may));
    }
}
