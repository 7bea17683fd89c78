//! The CPU time of `import messages` and `export`, beside kcat with the same gateway.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use test_support::gateway::Gateway;

use super::fresh;
use crate::payload::Kind;
use crate::peers::{self, gateway};
use crate::table::Table;
use crate::{Options, threads};

/// The sizes of the payloads, and their numbers.
const CASES: [(usize, u64); 2] = [(100, 300_000), (2_000, 30_000)];

/// `import`.
pub fn run(options: &Options) -> io::Result<Table> {
    let mut table = Table::new("import");
    let (kcat, files) = (
        peers::debian("kcat", "kcat")?,
        peers::folder(options, "files")?,
    );
    for (bytes, count) in CASES {
        let (source, folder) = fresh(options, "import", &gateway::Setup::default())?;
        super::fill(&source, Kind::Json, bytes, count)?;
        for format in ["jsonl", "csv"] {
            let (case, file) = (
                format!("{format} with {bytes} B"),
                files.path().join(format),
            );
            let mut export = command(
                options,
                folder.path(),
                &["export", "mqtt", "--format", format],
            );
            let before = threads::cpu(&source.server);
            let exported = cpu_of(export.stdout(File::create(&file)?))?
                + threads::cpu(&source.server)
                - before;
            let us = |cpu: Duration| cpu.as_secs_f64() * 1e6 / count as f64;
            table.figure(format!("export, {case}"), us(exported), "us of CPU");
            let ours = into_gateway(options, |_, folder| {
                command(
                    options,
                    folder,
                    &["import", "messages", &file.to_string_lossy()],
                )
            })?;
            table.figure(format!("import, {case}"), us(ours), "us of CPU");
            let theirs = into_gateway(options, |gateway, _| {
                let mut command = Command::new(&kcat);
                let address = gateway.kafka_address().to_string();
                command
                    .args(["-b", &address, "-P", "-t", "mqtt", "-l"])
                    .arg(&file);
                command
            })?;
            table.figure(
                format!("import, {case} / kcat"),
                ours.div_duration_f64(theirs),
                "x",
            );
        }
    }
    table.note(
        "command and gateway together; kcat stores each line of the same file unparsed".to_owned(),
    );
    Ok(table)
}

fn command(options: &Options, folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(&options.program);
    command
        .args(arguments)
        .args(["--data", &gateway::data(folder)]);
    command
}

/// The CPU time of a command and of the new gateway that it fills.
fn into_gateway(
    options: &Options,
    make: impl Fn(&Gateway, &Path) -> Command,
) -> io::Result<Duration> {
    let folder = peers::folder(options, "import")?;
    let gateway = gateway::starter(options, &folder).start();
    gateway.command("publish first/message 1");
    let before = threads::cpu(&gateway);
    let own = cpu_of(make(&gateway, folder.path()).stdout(Stdio::null()))?;
    Ok(own + threads::cpu(&gateway) - before)
}

fn cpu_of(command: &mut Command) -> io::Result<Duration> {
    let before = threads::cpu_of_children()?;
    let output = command.stderr(Stdio::piped()).spawn()?.wait_with_output()?;
    if !output.status.success() {
        return Err(io::Error::other(
            String::from_utf8_lossy(&output.stderr).into_owned(),
        ));
    }
    Ok(threads::cpu_of_children()? - before)
}
