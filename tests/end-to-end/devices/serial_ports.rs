//! Serial ports as people have them: shared with debug text, left in any state by other programs,
//! or not there at all. Each port is a pseudo-terminal.

use std::fs::{File, Permissions};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use test_support::gateway::{Gateway, Setup};
use test_support::mqtt::SOON;
use test_support::process::{Process, run};
use test_support::sensor::{Sensor, serial_line};
use test_support::{assert_contains, assert_contains_all, eventually, scratch, wait_until};

use super::{NOWHERE, add, texts};

fn on_port(port: &str) -> Setup {
    Setup::fresh().config(&format!("[[device.serial]]\npath = {port:?}"))
}

fn start_with_open_port(setup: &Setup) -> Gateway {
    let gateway = setup.start();
    gateway.wait_for_line("is open", SOON);
    gateway
}

/// Runs `stty` on a port, and returns the words that it prints.
fn stty(port: &str, words: &str) -> Vec<String> {
    let lines = run(Command::new("stty")
        .args(["-F", port])
        .args(words.split(' ')));
    let text = lines.join(" ");
    text.split([' ', ';']).map(str::to_owned).collect()
}

fn has_flags(port: &str, flags: &str) -> bool {
    let found = stty(port, "-a");
    flags.split(' ').all(|flag| found.iter().any(|f| f == flag))
}

/// Waits until `status` is degraded for this cause.
fn expect_alarm(gateway: &Gateway, cause: &str) {
    wait_until(cause, SOON, || {
        let status = gateway.status();
        let mut alarms = status["alarms"].as_array().unwrap().iter();
        alarms.any(|alarm| {
            alarm["code"] == "device.port" && alarm["message"].as_str().unwrap().contains(cause)
        })
    });
    assert_eq!(gateway.run(&["status"]).status.code(), Some(1));
}

fn expect_no_alarm(gateway: &Gateway) {
    wait_until("the alarm ends", SOON, || {
        gateway.alarm("device.port").is_none()
    });
}

#[test]
fn debug_text_on_the_line_costs_no_message_and_is_counted_at_once() {
    let (line, port) = serial_line();
    let mut console = line.try_clone().unwrap();
    let gateway = start_with_open_port(&on_port(&port));
    console.write_all(b"booting\r\n\0").unwrap();
    let damaged = || gateway.status()["device_door"]["damaged"].as_u64().unwrap();
    wait_until("text without a session is counted", SOON, || damaged() == 1);
    assert_contains(&gateway.ask(&["status"]), "1 frame damaged");

    add(&gateway, "press-7");
    let mut sensor = Sensor::on("press-7", line);
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    for text in texts(50) {
        sensor.publish(NOWHERE, topic, &text);
    }
    sensor.drive_until(NOWHERE, |sensor| {
        console.write_all(b"temp=21.5\r\n").unwrap();
        sensor.client.is_empty()
    });
    assert_eq!(gateway.values("mqtt"), texts(50));
    assert!(damaged() > 1);
}

#[test]
fn a_port_is_8n1_without_flow_control_whatever_other_programs_set() {
    const LEFT: &str = "cstopb crtscts ixoff ixany inpck iuclc hupcl 9600";
    const RAW: &str = "-cstopb -crtscts -ixoff -ixany -inpck -iuclc -icanon cs8 115200";
    let (_line, port) = serial_line();
    stty(&port, LEFT);
    let gateway = start_with_open_port(&on_port(&port));
    assert!(has_flags(&port, RAW) && has_flags(&port, "hupcl"));
    stty(&port, LEFT);
    gateway.wait_for_line("changed the settings", SOON);
    assert!(has_flags(&port, RAW));
}

/// A pseudo-terminal has no DTR. The kernel drops that of a real port at its close only by HUPCL.
#[test]
fn dtr_stays_on_over_a_restart_if_the_configuration_says_so() {
    let (_line, port) = serial_line();
    stty(&port, "hupcl");
    start_with_open_port(&on_port(&port).config("keep_dtr = true")).kill9();
    assert!(has_flags(&port, "-hupcl"));
    let _gateway = start_with_open_port(&on_port(&port));
    assert!(has_flags(&port, "-hupcl"), "stty -hupcl is respected");
}

#[test]
fn a_port_is_locked_and_the_lock_of_another_program_is_respected() {
    let (_line, port) = serial_line();
    stty(&port, "9600");
    let picocom = File::open(&port).unwrap();
    picocom.try_lock().unwrap();
    let gateway = on_port(&port).start();
    expect_alarm(&gateway, "is locked by another program");
    assert!(has_flags(&port, "9600"));
    picocom.unlock().unwrap();
    expect_no_alarm(&gateway);
    assert!(picocom.try_lock().is_err());

    // Only root can try another user, and only for root is a pseudo-terminal made exclusive.
    if picocom.metadata().unwrap().uid() == 0 {
        let for_all = Permissions::from_mode(0o666);
        picocom.set_permissions(for_all).unwrap();
        let mut as_nobody = Command::new("stty");
        as_nobody.args(["-F", &port]).uid(65_534);
        let mut may_open = || as_nobody.output().is_ok_and(|out| out.status.success());
        assert!(!may_open() || !has_cap_sys_admin());
    }
}

fn has_cap_sys_admin() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let bits = status.lines().find_map(|line| line.strip_prefix("CapEff:"));
    u64::from_str_radix(bits.unwrap().trim(), 16).unwrap() & 1 << 21 != 0
}

#[test]
fn a_cat_on_the_port_raises_an_alarm_and_the_messages_arrive_after_it() {
    let (line, port) = serial_line();
    stty(&port, "raw -echo");
    let cat = Process::start(Command::new("cat").arg(&port));
    let gateway = on_port(&port).start();
    expect_alarm(&gateway, "is also read by another program");
    drop(cat);
    add(&gateway, "press-7");
    let mut sensor = Sensor::on("press-7", line);
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(NOWHERE, topic, "1");
    sensor.drive_until(NOWHERE, |sensor| sensor.client.is_empty());
    expect_no_alarm(&gateway);
}

#[test]
fn a_port_that_is_missing_raises_an_alarm_until_it_is_plugged_in() {
    let dir = scratch();
    let name = dir.path().join("ttyUSB0");
    let gateway = on_port(name.to_str().unwrap()).start();
    expect_alarm(&gateway, "ttyUSB0 does not exist");
    let (line, port) = serial_line();
    std::os::unix::fs::symlink(port, &name).unwrap();
    expect_no_alarm(&gateway);
    std::fs::remove_file(&name).unwrap();
    drop(line);
    eventually("it is unplugged", SOON, || gateway.alarm("device.port"));
}

#[test]
fn a_path_that_is_no_port_and_a_socket_that_cannot_be_made_raise_the_alarm() {
    let dir = scratch();
    let (file, socket) = (dir.path().join("notes"), dir.path().join("gone/socket"));
    File::create(&file).unwrap();
    let config = format!("[device]\nsocket = {socket:?}\n[[device.serial]]\npath = {file:?}");
    let gateway = Setup::fresh().config(&config).start();
    expect_alarm(&gateway, "notes is some other kind of file");
    expect_alarm(&gateway, "devices cannot connect to the socket");
}

#[test]
fn a_slow_device_on_a_shared_line_is_named_and_gets_through_with_more_time() {
    let start = |setting: &str| {
        let (line, port) = serial_line();
        let setup = on_port(&port).config("addresses = [7]").config(setting);
        let gateway = start_with_open_port(&setup);
        add(&gateway, "press-7");
        let mut sensor = Sensor::on("press-7", line);
        sensor.client.set_address(7);
        (gateway, sensor)
    };
    let work = || std::thread::sleep(Duration::from_millis(100));
    let (gateway, mut sensor) = start("");
    let alarm = eventually("the device is named", Duration::from_secs(90), || {
        for _ in 0..4 {
            sensor.drive(NOWHERE);
            work();
        }
        gateway.alarm("device.line")
    });
    assert_contains_all(
        &alarm.to_string(),
        &["address 7", "50 ms", "device.serial.answer_ms"],
    );

    let (gateway, mut sensor) = start("answer_ms = 10_000");
    let topic = sensor.client.topic("dev/press-7/count").unwrap();
    sensor.publish(NOWHERE, topic, "1");
    sensor.drive_until(NOWHERE, |sensor| {
        work();
        sensor.client.is_empty()
    });
    assert_eq!(gateway.alarm("device.line"), None);
}
