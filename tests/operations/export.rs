//! `export` and `import messages`, checked by kcat and by Python's module csv.

mod foreign;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use kafka_wire::{Compression, Header, Record};
use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, ask_on, command_on, program};
use test_support::mqtt::{Hello, SOON};
use test_support::process::Process;
use test_support::raw_kafka::topics::batch_of;
use test_support::shim::{Shim, SyncFaults};
use test_support::tools::{output_of, stdout_of};
use test_support::transaction::Job;
use test_support::{
    assert_contains, assert_contains_all, proved, reserved_address, scratch, setting, wait_until,
};

/// 2026-11-21T00:00:00Z
const DAY_MS: i64 = 1_795_219_200_000;

type Nullable = Option<&'static [u8]>;

fn record(
    ms: i64,
    key: Nullable,
    value: Nullable,
    headers: &[(&'static [u8], Nullable)],
) -> Record {
    let header = |&(name, value): &(&'static [u8], Nullable)| Header {
        key: name.into(),
        value: value.map(Into::into),
    };
    Record {
        timestamp_ms: ms,
        key: key.map(Into::into),
        value: value.map(Into::into),
        headers: headers.iter().map(header).collect(),
    }
}

/// A gateway with the topic `odd`, whose records have all that a careless format loses.
fn with_odd_records() -> Gateway {
    let gateway = Gateway::fresh();
    let repeated: [(&[u8], Nullable); 4] = [
        (b"a", Some(b"1")),
        (b"a", None),
        (b"a", Some(b"")),
        (b"\xff", Some(b"\x00\x01")),
    ];
    let records = [
        record(DAY_MS, Some(b"k"), Some(b"-21.5"), &repeated),
        record(DAY_MS - 1, None, None, &[]),
        record(1, Some(b""), Some(b""), &[]),
        record(DAY_MS + 1, Some(b"\x00\xfe"), Some(b"\x12\x34\xe5"), &[]),
        record(DAY_MS + 2, Some(b"@k"), Some(b"=HYPERLINK(\"x\")"), &[]),
        record(
            DAY_MS + 3,
            Some(b"k"),
            Some("größe,\"a\"\r\nb;".as_bytes()),
            &[],
        ),
        record(DAY_MS + 4, Some(b"k"), Some(b"\x1b[2J"), &[]),
    ];
    let mut kafka = gateway.kafka();
    kafka.create("odd", 1, &[]);
    let batch = batch_of(Compression::Zstd, &records);
    kafka.produce("odd", &batch).unwrap();
    gateway
}

/// All that kcat can tell about the records of a topic. A length of -1 is null.
fn by_kcat(gateway: &Gateway, topic: &str) -> Vec<u8> {
    let (address, format) = (gateway.kafka_address().to_string(), "%T %K %k %S %s %h\n");
    let arguments = ["-C", "-e", "-q", "-b", &address, "-t", topic, "-f", format];
    let out = test_support::tools::run("kcat", &arguments);
    assert!(out.status.success(), "{out:?}");
    out.stdout
}

fn saved(dir: &Path, name: &str, text: impl AsRef<[u8]>) -> String {
    fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

fn field_of_each(lines: &str, name: &str) -> Vec<Value> {
    let field = |line| serde_json::from_str::<Value>(line).unwrap()[name].take();
    lines.lines().map(field).collect()
}

fn complaints(out: &Output) -> String {
    String::from_utf8_lossy(&out.stderr).into_owned()
}

/// Lines with the values from 0 on, under 50 keys.
fn numbered(count: u64, padding: usize) -> String {
    let line = |n: u64| {
        let (key, value) = (format!("k{}", n % 50), format!("{n:0padding$}"));
        format!(r#"{{"topic":"n","timestamp_ms":{n},"key":"{key}","value":"{value}"}}"#) + "\n"
    };
    (0..count).map(line).collect()
}

#[test]
fn both_formats_bring_every_byte_to_another_gateway() {
    let (from, to, dir) = (with_odd_records(), Gateway::fresh(), scratch());
    let original = by_kcat(&from, "odd");
    assert_contains(&String::from_utf8_lossy(&original), "a=1,a=NULL,a=,");
    for format in ["jsonl", "csv"] {
        let text = from.ask(&["export", "odd", "--format", format]);
        assert!(!text.contains('\x1b'), "{text:?}");
        let file = saved(dir.path(), format, &text);
        let said = to.ask(&["import", "messages", &file, "--topic", format, "--publish"]);
        assert_contains_all(&said, &["stored 7 messages", "created"]);
        assert_eq!(by_kcat(&to, format), original, "{format}");
        let again = to.ask(&["export", format]);
        let headers = field_of_each(&again, "headers");
        assert_eq!(headers[0][3], json!([{"hex": "ff"}, "\u{0}\u{1}"]));
    }
}

#[test]
fn python_reads_the_table_and_no_cell_is_a_formula() {
    const READ: &str = "import csv, json, sys
rows = csv.DictReader(open(sys.argv[1], newline='', encoding='utf-8'), strict=True)
print(json.dumps([[row['key'], row['value'], row['value_encoding']] for row in rows]))";
    let (gateway, dir) = (with_odd_records(), scratch());
    let table = gateway.command("export odd --format csv");
    let file = saved(dir.path(), "odd.csv", table);
    let rows: Value = serde_json::from_str(&output_of("python3", &["-c", READ, &file])).unwrap();
    let expected = json!([
        ["k", "-21.5", "text"],
        ["", "", "null"],
        ["", "", "text"],
        ["0x00fe", "0x1234e5", "hex"],
        ["'@k", "'=HYPERLINK(\"x\")", "text"],
        ["k", "größe,\"a\"\r\nb;", "text"],
        ["k", "0x1b5b324a", "hex"],
    ]);
    assert_eq!(rows, expected);
}

#[test]
fn a_period_chooses_by_the_time_of_each_message_and_secrets_stay_hidden() {
    let gateway = with_odd_records();
    let offsets = |flags: &str| {
        let lines = gateway.command(&format!("export odd {flags}"));
        Value::from(field_of_each(&lines, "offset"))
    };
    assert_eq!(offsets("--since 2026-11-21"), json!([0, 3, 4, 5, 6]));
    assert_eq!(offsets("--until 2026-11-21T01:00+01:00"), json!([1, 2]));
    let period = "--since 2026-11-21T00:00:00.001 --until 2026-11-21T00:00:00.003Z";
    assert_eq!(offsets(period), json!([3, 4]));
    let none = gateway.command("export odd --since 2999-01-01 --format csv");
    assert!(none.starts_with("time,") && none.lines().count() == 1);
    let tail = gateway.command("tail odd -e --json --since 2026-11-21T00:00:00.004Z");
    assert_eq!(field_of_each(&tail, "offset"), [6]);

    gateway.add_user("anna", "");
    for (arguments, words) in [
        (&["export", "_users"][..], "shown to nobody"),
        (&["export", "_devices"], "shown to nobody"),
        (&["export", "od"], "did you mean odd?"),
        (&["export", "plant/#", "--mqtt", "a"], "one MQTT filter"),
        (&["export", "odd", "--since", "01/02/2026"], "--since takes"),
        (
            &["export", "odd", "--since", "1h", "--until", "2h"],
            "later",
        ),
    ] {
        assert_contains(&gateway.refusal(arguments), words);
    }
}

/// The name, the time of the last change and the checksum of every file.
fn fingerprint(dir: &Path) -> String {
    let script = "cd \"$0\" && find . -printf '%p %T@\\n' -type f -exec cksum {} + | sort";
    stdout_of(Command::new("sh").args(["-c", script]).arg(dir))
}

#[test]
fn a_gateway_that_was_killed_is_read_to_its_last_message_and_left_as_it_is() {
    let dir = scratch();
    let gateway = Setup::on(dir.path()).local_anonymous().start();
    gateway.add_user("anna", "");
    gateway.command("publish plant/1/temp first");
    for (value, commits) in [
        ("aborted", Some(false)),
        ("committed", Some(true)),
        ("open", None),
    ] {
        let mut job = Job::new(&gateway, value);
        job.send("plant/2/temp", &[value]);
        commits.inspect(|commits| job.end(*commits));
    }
    gateway.command("publish plant/1/state other");
    gateway.command("publish plant/1/temp last");
    let export = ["export", "--mqtt", "plant/+/temp"];
    let running = gateway.ask(&export);
    assert_eq!(
        field_of_each(&running, "value"),
        ["first", "committed", "last"]
    );
    gateway.kill9();

    let before = fingerprint(dir.path());
    let stopped = command_on(dir.path(), &export);
    assert!(stopped.status.success(), "{stopped:?}");
    assert_eq!(stopped.stdout, running.as_bytes());
    assert_contains_all(
        &complaints(&stopped),
        &["open transaction", "exported 3 messages"],
    );
    let secret = command_on(dir.path(), &["export", "_users"]);
    assert_contains(&complaints(&secret), "shown to nobody");
    assert_eq!(fingerprint(dir.path()), before);

    let mounted = "mount --bind -o ro \"$0\" \"$0\" && ! touch \"$0/x\" && exec \"$@\"";
    let folder = dir.path().display().to_string();
    let wrapper = ["unshare", "-rm", "sh", "-c", mounted, &folder].map(String::from);
    let mut read_only = test_support::gateway::program_under(&wrapper);
    assert_eq!(
        stdout_of(read_only.args(export).args(["--data", &folder])),
        running
    );
}

#[test]
fn unsent_messages_are_those_that_the_uplink_lacks() {
    let (dir, central) = (scratch(), Gateway::fresh());
    let start = |central: String| Setup::on(dir.path()).central(&central).start();
    let gateway = start(central.kafka_address().to_string());
    gateway.command("publish a/b sent");
    wait_until("the log knows that central has it", SOON, || {
        gateway.command("export mqtt --unsent").is_empty()
    });
    gateway.stop();
    let gateway = start(reserved_address().to_string());
    gateway.command("publish a/b waits");
    gateway.command("topic create local edge.forward=false");
    gateway.command("publish local stays");
    let local = gateway.run(&["export", "local", "--unsent"]);
    assert_contains_all(
        &complaints(&local),
        &["not forwarded", "exported 0 messages"],
    );
    gateway.stop();
    let backlog = ask_on(dir.path(), &["export", "mqtt", "--unsent"]);
    assert_eq!(field_of_each(&backlog, "value"), ["waits"]);
}

#[test]
fn damage_and_a_full_disk_end_an_export_with_an_error() {
    let (dir, files) = (scratch(), scratch());
    let gateway = Gateway::start(dir.path());
    let file = saved(files.path(), "n", numbered(3, 1));
    gateway.ask(&["import", "messages", &file]);
    // It is too long for a pack, so its text is on the disk, and it is lost alone.
    let mut rng = fastrand::Rng::with_seed(1);
    let noise: String = (0..10_000).map(|_| rng.alphanumeric()).collect();
    gateway.ask(&["publish", "n", &format!("a-message-to-be-damaged-{noise}")]);
    gateway.command("publish n behind");
    gateway.stop();
    let mut full = program();
    full.args(["export", "n", "--data"]).arg(dir.path());
    let full = full.stdout(fs::File::create("/dev/full").unwrap());
    let full = full.output().unwrap();
    assert_eq!(full.status.code(), Some(74));
    assert_contains(&complaints(&full), "not complete");

    let slices = fs::read_dir(dir.path().join("slices")).unwrap();
    for db in slices.map(|slice| slice.unwrap().path().join("db")) {
        let mut bytes = fs::read(&db).unwrap();
        while let Some(at) = bytes.windows(13).position(|it| it == b"to-be-damaged") {
            bytes[at] = 0;
        }
        fs::write(db, bytes).unwrap();
    }
    let out = command_on(dir.path(), &["export", "n"]);
    assert_eq!(out.status.code(), Some(74), "{out:?}");
    assert_contains(&complaints(&out), "missing: ");
    let values = field_of_each(&String::from_utf8_lossy(&out.stdout), "value");
    assert_eq!(values, ["0", "1", "2", "behind"]);
}

#[test]
fn a_file_with_a_mistake_stores_nothing() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    gateway.command("topic create n cleanup.policy=compact max.message.bytes=1024");
    let line = |fields: &str| format!(r#"{{"timestamp_ms":1,{fields}}}"#);
    let large = format!(r#""topic":"n","key":"k","value":"{}""#, "x".repeat(2000));
    for (fields, words) in [
        (
            r#""topic":"n","key":"k","value":{"hex":7}"#,
            "line 101, value: ",
        ),
        (r#""topic":"n","value":"""#, "line 101, key: n is compacted"),
        (r#""topic":"a b","value":"""#, "line 101, topic: "),
        (r#""topic":"_users","value":"""#, "only the gateway writes"),
        (&large, "line 101, value: n takes messages up to 1024 bytes"),
    ] {
        let file = saved(dir.path(), "bad", numbered(100, 1) + &line(fields));
        let error = gateway.refusal(&["import", "messages", &file]);
        assert_contains_all(&error, &[words, "no message was stored"]);
    }
    let file = dir.path().join("bad").display().to_string();
    let error = gateway.refusal(&["import", "messages", &file]);
    let hint = error
        .lines()
        .find_map(|line| line.strip_prefix("  edge-broker "));
    gateway.command(hint.unwrap());
    let tried = gateway.ask(&["import", "messages", &file, "--dry-run"]);
    assert_contains(&tried, "would store 101 messages");
    assert!(gateway.log("n").is_empty());
    gateway.ask(&["import", "messages", &file]);
    assert_eq!(gateway.log("n").len(), 101);
}

#[test]
fn with_publish_subscribers_get_imported_messages_once_and_nothing_is_retained() {
    let (from, to, dir) = (Gateway::fresh(), Gateway::fresh(), scratch());
    from.command("publish --retain hall/light on");
    let mut subscriber = to.subscriber(&Hello::v5("panel"), "hall/#", 1);
    let file = saved(dir.path(), "a", from.command("export mqtt"));
    to.ask(&["import", "messages", &file, "--publish"]);
    subscriber.expect_message("hall/light", b"on", false);
    assert!(!to.command("retained").contains("hall/light"));

    // The same messages as CSV in UTF-16, through standard input.
    let table = format!("\u{feff}{}", from.command("export mqtt --format csv"));
    let bytes: Vec<u8> = table.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let input = fs::File::open(saved(dir.path(), "b", bytes)).unwrap();
    let mut second = program();
    second
        .args(["import", "messages", "-", "--data"])
        .arg(data_of(&to));
    let second = second.stdin(Stdio::from(input)).output().unwrap();
    let said = String::from_utf8_lossy(&second.stdout);
    assert_contains_all(
        &said,
        &["stored 0 messages", "skipped 1 message", "--again"],
    );
    assert_eq!(to.values("mqtt"), ["on"]);
    to.ask(&["import", "messages", &file, "--again"]);
    assert_eq!(to.values("mqtt"), ["on", "on"]);

    let into_t = ["import", "messages", &file, "--topic", "t"];
    to.ask(&into_t);
    to.command("topic delete t --yes");
    assert_contains(&to.ask(&into_t), "stored 1 message");
}

fn data_of(gateway: &Gateway) -> PathBuf {
    let socket = gateway.status()["doors"]["socket"].take();
    let socket = Path::new(socket.as_str().unwrap());
    socket.parent().unwrap().to_owned()
}

#[test]
fn an_import_that_was_cut_off_goes_on_and_keeps_the_order_of_each_key() {
    const COUNT: u64 = 4000;
    let (dir, files) = (scratch(), scratch());
    let file = saved(files.path(), "n", numbered(COUNT, 1000));
    let faults = SyncFaults::new(&files.path().join("faults"));
    let shim = Shim::watching(dir.path()).steered_by(&faults);
    let gateway = Setup::on(dir.path()).shim(&shim).start();
    gateway.command("topic create n --partitions 3 max.message.bytes=20000");
    let mut import = program();
    import.args(["import", "messages", &file, "--data"]);
    let import = Process::merged(import.arg(dir.path()));
    // The disk works only for a moment between two questions, so the import gets hardly further.
    wait_until("a part is stored", SOON, || {
        faults.stall_for(Duration::ZERO);
        sleep(Duration::from_millis(12));
        faults.stall_for(Duration::from_secs(1));
        gateway.json("topic describe n")["records"] != 0
    });
    gateway.kill9();
    drop(import);

    let gateway = Gateway::start(dir.path());
    // Without the mark of history, more messages fit into a part, so it goes on within one.
    let result = gateway.json(&format!("import messages {file} --publish"));
    assert_ne!(result["skipped"], 0, "{result}");
    let mut log = gateway.log("n");
    assert!(log.iter().any(|one| one.partition == 2));
    log.sort_by_key(|one| one.key[1..].parse::<u64>().unwrap());
    let found: Vec<u64> = log.iter().map(|one| one.value.parse().unwrap()).collect();
    let sent = (0..50).flat_map(|key| (key..COUNT).step_by(50));
    assert_eq!(found, sent.collect::<Vec<_>>());
}

#[test]
fn a_file_that_outgrows_the_memory_needs_a_temporary_file_and_leaves_none() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let mut random = fastrand::Rng::with_seed(1);
    let mut noise = || String::from_iter((0..100_000).map(|_| random.alphanumeric()));
    let values = Vec::from_iter((0..120).map(|_| noise()));
    let line = |value| format!(r#"{{"topic":"n","timestamp_ms":5,"value":"{value}"}}"#) + "\n";
    let file = saved(dir.path(), "n", String::from_iter(values.iter().map(line)));
    let folder = dir.path().join("temporary");
    let import = || {
        let mut command = program();
        command.args(["import", "messages", &file, "--data"]);
        command.arg(data_of(&gateway)).env("TMPDIR", &folder);
        command.output().unwrap()
    };
    let refusal = complaints(&import());
    assert_contains(&refusal, "set TMPDIR to a folder with space");
    assert_contains(&refusal, "no message was stored");
    fs::create_dir(&folder).unwrap();
    assert!(import().status.success());
    assert!(gateway.values("n") == values);
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 0);
}

#[test]
fn a_message_of_megabytes_and_its_partition_are_kept() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    gateway.command("topic create big --partitions 4 max.message.bytes=8388608");
    let digits = "ff".repeat(2_200_000);
    let line = |partition| {
        let place = format!(r#""topic":"big","partition":{partition},"offset":0,"timestamp_ms":5"#);
        format!(r#"{{{place},"key":"k","value":{{"hex":"{digits}"}},"headers":[]}}"#) + "\n"
    };
    let import = |partition| {
        let file = saved(dir.path(), "big", line(partition));
        gateway.run(&[
            "import",
            "messages",
            &file,
            "--keep-partitions",
            "--publish",
        ])
    };
    assert_contains(&complaints(&import(4)), "line 1, partition: ");
    assert!(import(3).status.success());
    assert!(gateway.command("export big") == line(3));
}

/// `EDGE_MESSAGES` sets the number.
#[test]
fn long_a_large_file_goes_in_and_out_in_little_memory() {
    let (gateway, dir) = (Gateway::fresh(), scratch());
    let count = setting("EDGE_MESSAGES", 1_000_000);
    let file = saved(dir.path(), "n", numbered(count, 100));
    let data = data_of(&gateway).display().to_string();
    let limited = [
        "sh",
        "-c",
        "ulimit -d 49152 && exec \"$@\" >/dev/null",
        "sh",
    ]
    .map(String::from);
    let per_s = |arguments: &[&str]| {
        let (mut command, begun) = (
            test_support::gateway::program_under(&limited),
            Instant::now(),
        );
        stdout_of(command.args(arguments).args(["--data", &data]));
        (count as f64 / begun.elapsed().as_secs_f64()) as u64
    };
    let imported = per_s(&["import", "messages", &file]);
    assert_eq!(gateway.json("topic describe n")["records"], count);
    let [jsonl, csv] = ["jsonl", "csv"].map(|it| per_s(&["export", "n", "--format", it]));
    let peak = gateway.peak_bytes() >> 20;
    proved!(
        "{count} messages of 100 bytes, per second: import {imported}, export {jsonl}, as CSV \
         {csv}; the commands within 48 MiB, the gateway at most {peak} MiB"
    );
}
