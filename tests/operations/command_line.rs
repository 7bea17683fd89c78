//! Variables, flags that every command takes, and the commands that the others stand on.

use std::fs;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use test_support::gateway::{Gateway, Setup, program};
use test_support::mqtt::{Client, Hello, SOON};
use test_support::raw_kafka::topics::{batch, fetching};
use test_support::sensor::{KEY_HEX, Sensor, serial_line};
use test_support::{
    assert_contains, assert_contains_all, eventually, reserved_address, scratch, wait_until,
};

/// Runs a line of arguments with these variables, whose names lack their common beginning.
fn run(line: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = program();
    for (name, value) in variables {
        command.env(format!("EDGE_BROKER_{name}"), value);
    }
    command.args(line.split(' ')).output().unwrap()
}

/// The standard output and the standard error of a command that ended with this code.
#[track_caller]
fn ended(out: Output, code: i32) -> (String, String) {
    assert_eq!(out.status.code(), Some(code), "{out:?}");
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(out.stdout), text(out.stderr))
}

#[track_caller]
fn json_of(out: Output) -> Value {
    serde_json::from_str(&ended(out, 0).0).unwrap()
}

/// Writes a configuration file, and gives its path.
fn file_in(folder: &Path, text: &str) -> String {
    let file = folder.join("gateway.toml");
    fs::write(&file, text).unwrap();
    file.to_str().unwrap().to_owned()
}

#[test]
fn a_gateway_runs_by_its_variables_also_after_a_reload() {
    let gateway = Setup::fresh()
        .config("[site]\nname = \"of-file\"\n[log]\nlevel = \"warn\"")
        .env("EDGE_BROKER_SITE__NAME", "of-variable")
        .env("EDGE_BROKER_LOG__LEVEL", "info")
        .env("EDGE_BROKER_ROUTE__TOPIC", "plant")
        .env("EDGE_BROKER_MQTT__LISTENER__ADDRESS", "192.0.2.1:1")
        .env("EDGE_BROKER_PORT", "tcp://10.0.0.7:1883")
        .env("EDGE_BROKER_TOPICS_PARTITIONS", "2")
        .start();
    assert_eq!(gateway.status()["site"], "of-variable");
    assert_eq!(gateway.json("publish a/b 1")["topic"], "plant");
    gateway.wait_for_line("did you mean EDGE_BROKER_TOPICS__PARTITIONS?", SOON);
    // With the level of the file, this would not be logged.
    gateway.signal(Signal::HUP);
    gateway.wait_for_line("configuration re", SOON);
    assert_eq!(gateway.json("publish a/b 2")["topic"], "plant");
    assert_eq!(gateway.status()["alarms"], json!([]));

    let wrong = Setup::fresh()
        .env("EDGE_BROKER_SITE__NAEM", "a")
        .try_start();
    let wrong = wrong.err().expect("a refused start");
    assert_eq!(wrong.status.code(), Some(78));
    assert_contains(&wrong.said.concat(), "did you mean EDGE_BROKER_SITE__NAME?");
}

#[test]
fn the_effective_configuration_names_the_source_of_each_value() {
    let folder = scratch();
    let file = file_in(
        folder.path(),
        "[site]\nname = \"a\"\n[log]\nlevel = \"warn\"\n",
    );
    let line = format!("--config {file} check-config --effective --data /flag");
    let variables = [("LOG__LEVEL", "debug"), ("STORAGE__DIR", "/variable")];
    let (text, _) = ended(run(&line, &variables), 0);
    let words = Vec::from_iter(text.split(' ').filter(|word| !word.is_empty())).join(" ");
    let lines = [
        &format!("\nname = \"a\" # from {file}:2\n"),
        "\nlevel = \"debug\" # from EDGE_BROKER_LOG__LEVEL\n",
        "\ndir = \"/flag\" # from --data\n",
    ];
    assert_contains_all(&words, &lines);
    assert_eq!(text.matches(&file).count(), 1);
    let answer = json_of(run(&format!("--json {line}"), &variables));
    assert_eq!(answer["log"]["level"], "debug");
    let variable = "EDGE_BROKER_LOG__LEVEL";
    for (key, source) in [
        (
            "site.name",
            json!({"source": "file", "file": file, "line": 2}),
        ),
        (
            "log.level",
            json!({"source": "variable", "variable": variable}),
        ),
        ("storage.dir", json!({"source": "flag", "flag": "--data"})),
        ("route[0].ack", json!({"source": "default"})),
    ] {
        assert_eq!(answer["sources"][key], source);
    }
}

#[test]
fn common_flags_stand_anywhere_and_a_wrong_file_hides_no_gateway() {
    let folder = scratch();
    let data = folder.path().join("data");
    let _gateway = Setup::on(&data).start();
    let data = data.to_str().unwrap();
    let good = format!("[storage]\ndir = \"{data}\"\n");
    let file = file_in(folder.path(), &good);
    for line in [
        format!("--json --data {data} device list"),
        format!("device --config {file} list --json"),
        format!("--config {file} --json user list"),
    ] {
        assert_eq!(ended(run(&line, &[]), 0), ("[]\n".into(), String::new()));
    }
    let variables = [("STORAGE__DIR", data)];
    assert_eq!(json_of(run("device list --json", &variables)), json!([]));
    let (_, conflict) = ended(run("--json tail mqtt --format %s", &variables), 64);
    assert_contains(&conflict, "cannot be used with '--json'");

    file_in(folder.path(), &format!("[mqtt]\nacl_file = \"open\n{good}"));
    let (out, warning) = ended(run("device list --json", &[("CONFIG", &file)]), 0);
    assert_eq!(out, "[]\n");
    assert_contains_all(&warning, &[&format!("warning: {file}:2: "), data]);
    ended(
        run(&format!("status --config {file}.missing"), &variables),
        78,
    );
}

#[test]
fn the_health_check_fails_only_for_a_gateway_that_is_gone() {
    let folder = scratch();
    let full = Setup::on(folder.path()).config("[storage]\nfree_bytes_min = \"1TiB\"");
    let gateway = full.central(&reserved_address().to_string()).start();
    wait_until("a full disk", SOON, || {
        gateway.run(&["publish", "a/b", "1"]);
        gateway.run(&["status"]).status.code() == Some(2)
    });
    let variables = [("STORAGE__DIR", folder.path().to_str().unwrap())];
    assert_eq!(ended(run("status --alive", &variables), 0).0, "alive\n");
    let wrong = [variables[0], ("NO__KEY", "1")];
    assert_eq!(json_of(run("status --alive --json", &wrong))["alive"], true);
    // As on a disk that was too full for the socket.
    fs::remove_file(folder.path().join("admin.sock")).unwrap();
    ended(run("status --alive", &variables), 0);
    gateway.kill9();
    let (_, why) = ended(run("status --alive", &variables), 1);
    assert_contains(&why, "no gateway answers");
    ended(run("status --alive --config /nowhere", &[]), 1);
}

#[test]
fn long_the_health_check_gives_up_on_a_gateway_that_hangs() {
    let gateway = Setup::fresh().start();
    gateway.signal(Signal::STOP);
    let (_, why) = ended(gateway.run(&["status", "--alive"]), 1);
    assert_contains(&why, "silent for 10 s");
}

#[test]
fn the_ledger_is_narrowed_by_topic_and_time() {
    let central = reserved_address().to_string();
    let routes = "[[route]]\nfilter = \"+/#\"\ntopic = \"{1}\"";
    let gateway = Setup::fresh().config(routes).central(&central).start();
    for line in ["publish oven/a 1", "publish press/a 1", "publish press/a 2"] {
        gateway.command(line);
    }
    gateway.command("topic delete oven");
    gateway.command("topic delete press");
    gateway.expect_counted("topic_deleted", 3);
    let press = gateway.json("ledger --topic press --since 7d");
    assert_eq!(press["shed"], 2);
    assert_eq!(press["entries"].as_array().unwrap().len(), 1);
    let later = gateway.command("ledger --topic oven --since 2999-01-01");
    assert_contains(&later, "no message of oven was lost or dropped since 2999");
    let (_, warning) = ended(gateway.run(&["ledger", "--topic", "pres"]), 0);
    assert_contains(&warning, "no such topic: pres; did you mean press?");
    ended(gateway.run(&["ledger", "--since", "lately"]), 64);
}

#[test]
fn topic_delete_says_how_many_messages_each_uplink_lacks() {
    let (folder, away) = (scratch(), reserved_address());
    let hub = format!("[[uplink]]\nname = 'hub'\nmqtt = 'mqtt://{away}'\nstart = 'oldest'");
    let setup = Setup::on(folder.path()).config(&hub);
    let gateway = setup.central(&away.to_string()).start();
    gateway.command("publish a/b 1");
    gateway.command("publish a/b 2");
    let (mut keyboard, port) = serial_line();
    let no_control = rustix::fs::OFlags::NOCTTY.bits().cast_signed();
    let mut options = fs::OpenOptions::new();
    let terminal = options.read(true).custom_flags(no_control).open(port);
    let mut delete = program();
    delete
        .args(["topic", "delete", "mqtt", "--data"])
        .arg(folder.path());
    delete.stdin(terminal.unwrap());
    writeln!(keyboard, "n").unwrap();
    let (done, question) = ended(delete.output().unwrap(), 0);
    assert_contains_all(
        &question,
        &["central lacks 2 of them", "hub lacks 2 of them"],
    );
    assert_eq!(
        (&*done, gateway.log("mqtt").len()),
        ("nothing was done\n", 2)
    );
}

/// The entry of `clients --gone` that has these fields, and these words in its reason.
#[track_caller]
fn expect_gone(gateway: &Gateway, fields: &Value, words: &str) -> Value {
    eventually(&format!("{fields} {words}"), SOON, || {
        let fits = |one: &&Value| {
            let mut fields = fields.as_object().unwrap().iter();
            let reason = one["reason"].as_str().unwrap();
            fields.all(|(name, value)| one[name] == *value) && reason.contains(words)
        };
        let gone = gateway.json("clients --gone");
        gone["items"].as_array().unwrap().iter().find(fits).cloned()
    })
}

#[test]
fn clients_of_all_doors_are_listed_while_they_are_there_and_when_they_are_gone() {
    let gateway = Setup::fresh()
        .local_anonymous()
        .args(&["--device", "127.0.0.1:0"])
        .start();
    let password = gateway.add_user("anna", "");
    gateway.command(&format!("device add press-7 --key {KEY_HEX}"));
    let mut mqtt = gateway.connect(&Hello::v5("hmi").login("anna", &password));
    mqtt.publish_acked("a/b", b"1");
    let mut kafka = gateway.kafka();
    kafka.create("orders", 1, &[]);
    kafka.produce("orders", &batch(&["1", "2", "3"])).unwrap();
    kafka.fetched(&fetching("orders", 0));
    let mut sensor = Sensor::new("press-7");
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(gateway.device(), topic, "1");
    sensor.publish(gateway.device(), topic, "2");
    sensor.drive_until(gateway.device(), |_| gateway.log("mqtt").len() == 3);

    let all = gateway.json("clients --all --sort out");
    let row = |one: &Value| json!([one["door"], one["messages_in"], one["messages_out"]]);
    let rows = Value::from_iter(all["items"].as_array().unwrap().iter().map(row));
    assert_eq!(
        rows,
        json!([["kafka", 3, 3], ["mqtt", 1, 0], ["device", 2, 0]])
    );
    assert_eq!(gateway.json("clients --all -n 1")["total"], 3);
    assert_eq!(gateway.json("clients --all press-*")["total"], 1);
    assert_eq!(gateway.json("clients")["total"], 1);
    assert_contains_all(&gateway.command("clients --all"), &["hmi (anna)", "Kafka"]);

    let address = format!("127.0.0.1:{}", mqtt.port());
    let _twin = gateway.connect(&Hello::v5("hmi").login("anna", &password));
    let hmi = json!({"client": "hmi", "user": "anna", "address": address, "refused": false});
    expect_gone(&gateway, &hmi, "same client id");
    drop(kafka);
    expect_gone(
        &gateway,
        &json!({"door": "kafka", "refused": false}),
        "closed",
    );
    gateway.command("device revoke press-7");
    let left = json!({"door": "device", "client": "press-7", "refused": false});
    expect_gone(&gateway, &left, "revoked");
    assert_eq!(gateway.json("clients --all")["total"], 1);
    sensor.drive_until(gateway.device(), |_| {
        gateway
            .command("clients --gone press-7")
            .contains("no device has this name")
    });
}

#[test]
fn refusals_are_listed_as_text_and_their_flood_hides_no_departure() {
    let gateway = Setup::fresh().local_anonymous().start();
    gateway.add_user("anna", "");
    let login = [
        "-Xsecurity.protocol=SASL_PLAINTEXT",
        "-Xsasl.mechanism=PLAIN",
    ];
    let mut kcat = Command::new("kcat");
    kcat.args(["-L", "-m1", "-b", &gateway.kafka_address().to_string()]);
    kcat.args(login)
        .args(["-Xsasl.username=anna", "-Xsasl.password=hunter2"]);
    let kcat = test_support::process::Process::merged(&mut kcat);
    let anna = json!({"door": "kafka", "client": "rdkafka", "user": "anna", "refused": true});
    expect_gone(&gateway, &anna, "login failed");
    drop(kcat);
    let user = format!("\u{202e}{}", "x".repeat(9000));
    Client::connack_code(gateway.mqtt(), &Hello::v5("rogue").login(&user, "hunter2"));
    let rogue = expect_gone(&gateway, &json!({"client": "rogue", "refused": true}), "");
    assert!(rogue["user"].as_str().unwrap().len() < 140, "{rogue}");
    let shown = gateway.command("clients --gone");
    assert!(
        !shown.contains('\u{202e}') && !shown.contains("hunter2"),
        "{shown}"
    );

    gateway.connect(&Hello::v3("polite")).disconnect();
    expect_gone(&gateway, &json!({"client": "polite"}), "disconnected");
    // Each announces another size, so that no two refusals are equal.
    for size in 0..600_u32 {
        let mut kafka = gateway.kafka();
        kafka.send_bytes(&(0x7000_0000 + size).to_be_bytes(), SOON);
        assert!(kafka.frame(SOON).is_err());
    }
    let gone = gateway.json("clients --gone");
    assert_eq!(
        (&gone["total"], &gone["items"][499]["client"]),
        (&json!(500), &json!("polite"))
    );
}

/// A gateway with a serial line that is there and one that is missing, and the end of the first.
fn two_lines() -> (Gateway, fs::File, String) {
    let (line, port) = serial_line();
    let section = |path: &str| format!("[[device.serial]]\npath = {path:?}");
    let setup = Setup::fresh().config(&section(&port));
    let gateway = setup.config(&section("/nowhere/tty")).start();
    gateway.wait_for_line("is open", SOON);
    (gateway, line, port)
}

fn line_up(path: &str, value: u8) -> String {
    format!("edge_device_line_up{{path=\"{path}\"}} {value}")
}

#[test]
fn each_serial_line_has_a_metric_and_a_line_in_the_status() {
    let (gateway, line, port) = two_lines();
    eventually("the missing port", SOON, || gateway.alarm("device.port"));
    let (_, metrics) = gateway.get("/metrics");
    assert_contains_all(&metrics, &[&line_up(&port, 1), &line_up("/nowhere/tty", 0)]);
    let (status, _) = ended(gateway.run(&["status"]), 1);
    assert_contains(
        &status,
        &format!("serial    {port} up   /nowhere/tty DOWN\n"),
    );
    assert_eq!(gateway.alarm("device.line"), None);
    drop(line);
    wait_until("the unplugged port", SOON, || {
        gateway.get("/metrics").1.contains(&line_up(&port, 0))
    });
}

#[test]
fn long_a_line_that_is_missing_or_brings_only_damage_raises_its_alarm() {
    let (gateway, mut line, port) = two_lines();
    let alarms = || {
        let status = gateway.status();
        let all = status["alarms"].as_array().unwrap().iter();
        all.filter(|one| one["code"] == "device.line").count()
    };
    wait_until("both alarms", Duration::from_secs(90), || {
        line.write_all(b"\xf8\x80\xf8").unwrap();
        std::thread::sleep(Duration::from_millis(500));
        alarms() == 2
    });
    assert_contains(&gateway.get("/metrics").1, &line_up(&port, 0));
    gateway.command(&format!("device add press-7 --key {KEY_HEX}"));
    Sensor::on("press-7", line).drive_until(reserved_address(), |_| {
        gateway.get("/metrics").1.contains(&line_up(&port, 1)) && alarms() == 1
    });
}

/// The output of a shell that runs a script in a folder.
fn in_shell(shell: &str, folder: &Path, script: &str) -> String {
    let mut command = Command::new(shell);
    let out = command.current_dir(folder).args(["-c", script]).output();
    let (text, complaints) = ended(out.unwrap(), 0);
    assert_eq!(complaints, "", "{shell}");
    text
}

/// Types a line and a tab into an interactive zsh, and prints its screen.
const ZSH: &str = r#"zmodload zsh/zpty
zpty shell zsh -f
zpty -w shell 'fpath=($PWD $fpath); autoload compinit; compinit -u -D; echo RE""ADY'
zpty -r shell screen '*READY*'
zpty -w shell $'LINE\t\C-aecho GOT'
zpty -r shell screen $'*\nGOTedge*\n'
print -r -- $screen"#;

#[test]
fn bash_zsh_and_fish_complete_commands_and_their_flags() {
    let folder = scratch();
    for (shell, file) in [("bash", "bash"), ("zsh", "_edge-broker"), ("fish", "fish")] {
        let (script, _) = ended(run(&format!("completions {shell}"), &[]), 0);
        fs::write(folder.path().join(file), script).unwrap();
    }
    for (line, expected) in [
        ("edge-broker check-config --eff", "--effective"),
        ("edge-broker --data /a topic del", "delete"),
        ("edge-broker topic delete --y", "--yes"),
    ] {
        let bash = format!(
            "source ./bash; COMP_WORDS=({line}); COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1))
             function=$(complete -p edge-broker | sed 's/.*-F //; s/ .*//')
             $function edge-broker ${{COMP_WORDS[-1]}} ${{COMP_WORDS[-2]}}; echo ${{COMPREPLY[@]}}"
        );
        let fish = format!("source ./fish; complete --do-complete '{line}'");
        for (shell, script) in [
            ("bash", bash),
            ("zsh", ZSH.replace("LINE", line)),
            ("fish", fish),
        ] {
            assert_contains(&in_shell(shell, folder.path(), &script), expected);
        }
    }
}

#[test]
fn man_shows_a_page_for_each_command_with_its_examples() {
    let folder = scratch();
    let pages = folder.path().join("man1");
    ended(
        run(&format!("completions --man {}", pages.display()), &[]),
        0,
    );
    let man = |name: &str| {
        let script = format!("LC_ALL=C.UTF-8 MANWIDTH=120 man --warnings -M $PWD {name}");
        in_shell("sh", folder.path(), &script)
    };
    assert_contains_all(
        &man("edge-broker"),
        &["edge-broker-check-config(1)", "--config"],
    );
    let example = "  edge-broker clients --sort in -n 10                   # the ten";
    assert_contains_all(
        &man("edge-broker-clients"),
        &["--gone", example, "'press-*'"],
    );
    assert_contains(
        &man("edge-broker-topic-delete"),
        "edge-broker topic delete [OPTIONS] <NAME>",
    );
}

#[test]
fn an_mqtt_topic_with_one_level_gets_the_command_that_reads_it() {
    let gateway = Gateway::fresh();
    gateway.command("publish --mqtt weather 21.5");
    for (command, flags) in [("tail", " -e"), ("export", "")] {
        let said = gateway.refusal(&[command, "weather"]);
        assert_contains(&said, &format!("edge-broker {command} --mqtt 'weather/#'"));
        let read = gateway.command(&format!("{command} --mqtt weather/#{flags}"));
        assert_contains(&read, "21.5");
    }
}
