//! The configuration read again while the gateway runs, after SIGHUP.
//!
//! The levels of `[log]` follow at once; every other key counts from the next start on, and it is
//! said which have changed. A file that does not check changes nothing. Called by `serve`.

use host::failure::Failure;
use host::logger;

use crate::cli::ServeArgs;
use crate::config::Config;

/// Keys that need no restart.
const FOLLOW: [&str; 2] = ["log.level", "log.modules"];

/// Takes what can be taken; `running` is what the gateway was started with.
pub fn reload(args: &ServeArgs, running: &Config) -> Result<(), Failure> {
    let fresh = Config::load(args)?;
    let text = said(&fresh, running);
    // Told by the old levels or by the new ones, whichever let it through.
    let told = log::log_enabled!(log::Level::Info);
    if told {
        log::info!("{text}");
    }
    logger::set_levels(&fresh.log);
    if !told {
        log::info!("{text}");
    }
    Ok(())
}

fn said(fresh: &Config, running: &Config) -> String {
    let modules = fresh.log.modules.iter();
    let modules = modules.map(|(module, level)| format!(", {module} {level}"));
    let levels = fresh.log.level.clone() + &modules.collect::<String>();
    let mut changed = fresh.changed_since(running);
    changed.retain(|key| !FOLLOW.contains(&key.as_str()));
    let rest = match changed.is_empty() {
        true => String::new(),
        false => format!("; restart the gateway for {}", changed.join(", ")),
    };
    format!(
        "configuration read again ({}): log levels are {levels}{rest}",
        fresh.source
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Source;

    fn config(text: &str) -> Config {
        Config::from_text(text, &Source::BuiltIn, &ServeArgs::default()).unwrap()
    }

    #[test]
    fn a_reload_names_the_levels_and_what_needs_a_restart() {
        let running = config("[log]\nlevel = \"warn\"\n");
        let levels = "[log]\nlevel = \"info\"\nmodules = { bridge = \"debug\" }\n";
        let text = said(&config(levels), &running);
        let expected = "configuration read again (built-in defaults): log levels are info, \
                        bridge debug";
        assert_eq!(text, expected);

        let more = "[storage]\nbytes_max = \"1GiB\"\n[[route]]\nfilter = \"a\"\n\
                    [[mqtt.listener]]\naddress = \":1\"\n[log]\nrepeat_s = 5\n";
        let text = said(&config(more), &running);
        let expected = "; restart the gateway for storage.bytes_max, route, mqtt.listener, \
                        log.repeat_s";
        assert!(text.ends_with(expected), "{text}");
    }
}
