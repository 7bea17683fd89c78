//! The top-level `--help` page, which lists the commands in groups. clap itself supports only a
//! single list.

use clap::Command;
use host::table::wrap;

/// Each heading with its commands. A test checks that none is missing.
pub(super) const GROUPS: [(&str, &str); 6] = [
    (
        "Everyday",
        "init serve status dashboard publish tail clients user doctor",
    ),
    (
        "Setup",
        "service check-config reload certificate group device completions demo",
    ),
    ("MQTT", "sessions subscriptions retained last kick"),
    ("Storage", "topic ledger export import backup restore"),
    ("Forwarding", "uplink central verify rule"),
    ("Multi-gateway", "site referee fleet"),
];

const OPTIONS: &str = "
Options:
      --data <DIR>     Data folder of the gateway
      --config <FILE>  Configuration file
      --json           Print the result as JSON
  -h, --help           Print help, also after a command
  -V, --version        Print version{after-help}";

/// Sets the grouped help page, which fits 80 columns, on the top-level command.
pub fn grouped(top: Command) -> Command {
    let mut page = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        page += &format!("\n{heading} commands:\n");
        for mut name in names.split(' ') {
            let about = top.find_subcommand(name).and_then(Command::get_about);
            for line in wrap(&about.map(ToString::to_string).unwrap_or_default(), 63) {
                page += &format!("  {:<15}{line}\n", std::mem::take(&mut name));
            }
        }
    }
    top.help_template(page + OPTIONS)
}
