//! Devices in the field keep working: their flash is opened, and their bytes are understood.
//!
//! Each folder `tests/fixtures/device-*` at the top of the repository holds the flash of a released
//! device and three of its conversations in protocol 1. A release records its own with
//! `EDGE_RECORD=0.10 cargo test --workspace --test released`, and adds its version to [`VERSIONS`].

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

use embedded_storage::nor_flash::{ErrorType, NorFlash, NorFlashErrorKind, ReadNorFlash};
use firmware_client::gateway::{Output, Rules, Session};
use firmware_client::outbox::Flash;
use firmware_client::{Client, Device, Level, Outbox, Ram};

const VERSIONS: [&str; 8] = ["0.2", "0.3", "0.4", "0.5", "0.6", "0.7", "0.8", "0.9"];

const DEVICE: Device = Device {
    name: "press-7",
    key: *b"sixteen byte key",
};
const FIRST_START: [u8; 8] = *b"start #1";
const TOPICS: [&str; 2] = ["dev/press-7/temperature", "dev/press-7/alarm"];
const COMMANDS: &str = "dev/press-7/set";
const COMMAND_ID: u32 = 41;
const SECTOR: usize = 512;

/// Messages of a conversation. They fill the flash more than once, so its ring has wrapped.
const SENT: u64 = 60;
/// Messages that the device queues after the conversation, when no gateway answers.
const WAITING: u64 = 12;

/// The topic, key, payload and level of a message.
type Content = (String, Vec<u8>, Vec<u8>, Level);

fn content(number: u64) -> Content {
    let topic = TOPICS[number as usize % 2].to_owned();
    let key = ["", "heat", ""][number as usize % 3].into();
    let payload = format!("{{\"n\":{number},\"celsius\":71.3}}\0").into();
    let level = [Level::Disk, Level::Memory, Level::Site, Level::Central][number as usize % 4];
    (topic, key, payload, level)
}

fn contents(numbers: std::ops::Range<u64>) -> Vec<(u64, Content)> {
    numbers.map(|number| (number, content(number))).collect()
}

/// NOR flash in memory.
struct Chip(Vec<u8>);

impl ErrorType for Chip {
    type Error = NorFlashErrorKind;
}

impl ReadNorFlash for Chip {
    const READ_SIZE: usize = 4;

    fn read(&mut self, at: u32, bytes: &mut [u8]) -> Result<(), Self::Error> {
        bytes.copy_from_slice(&self.0[at as usize..][..bytes.len()]);
        Ok(())
    }

    fn capacity(&self) -> usize {
        self.0.len()
    }
}

impl NorFlash for Chip {
    const WRITE_SIZE: usize = 8;
    const ERASE_SIZE: usize = SECTOR;

    fn erase(&mut self, from: u32, to: u32) -> Result<(), Self::Error> {
        self.0[from as usize..to as usize].fill(0xff);
        Ok(())
    }

    fn write(&mut self, at: u32, bytes: &[u8]) -> Result<(), Self::Error> {
        let place = &mut self.0[at as usize..][..bytes.len()];
        assert!(place.iter().all(|byte| *byte == 0xff), "written twice");
        place.copy_from_slice(bytes);
        Ok(())
    }
}

/// The gateway's end of a line. It stores every message at once and sends one command.
struct Gateway {
    session: Session,
    /// The first number that its log lacks.
    next: u64,
    /// The boot value of the device and its last command, as it told them.
    opened: Option<(u64, u32)>,
    messages: Vec<(u64, Content)>,
    done: Vec<u32>,
}

impl Gateway {
    fn new(seal: bool, next: u64) -> Gateway {
        let rules = Rules {
            seal,
            has_central: false,
            ..Rules::default()
        };
        Gateway {
            session: Session::new(rules, *b"gateway1", 0),
            next,
            opened: None,
            messages: Vec::new(),
            done: Vec::new(),
        }
    }

    fn answer(&mut self, now_ms: u64, bytes: &[u8]) -> Vec<u8> {
        self.session.handle_bytes(now_ms, bytes);
        while let Some(output) = self.session.poll_output() {
            self.handle(output);
        }
        self.session.take_bytes()
    }

    fn handle(&mut self, output: Output) {
        match output {
            Output::WantKey { .. } => self.session.handle_key(Some(&DEVICE.key)),
            Output::Opened { boot, received, .. } => {
                self.opened = Some((boot, received));
                self.session.handle_opened(self.next, 1_800_000_000_000, 0);
                if received < COMMAND_ID {
                    self.session.command(COMMAND_ID, COMMANDS, b"on").unwrap();
                }
            }
            Output::Message(message) => {
                let (number, key) = (message.number, message.key.unwrap_or_default());
                let topic = message.topic.to_string();
                let content = (topic, key, message.payload, message.level);
                self.messages.push((number, content));
                self.session.handle_stored(number + 1, Level::Disk, true);
            }
            Output::Done { id } => self.done.push(id),
            _ => {}
        }
    }
}

fn start<O: Outbox>(random: [u8; 8], outbox: O) -> Client<'static, O> {
    let mut client = Client::with_outbox(DEVICE, random, outbox);
    for topic in TOPICS {
        client.topic(topic).unwrap();
    }
    client.subscribe(COMMANDS).unwrap();
    client
}

fn publish<O: Outbox>(client: &mut Client<O>, number: u64, now_ms: u64) {
    let (_, key, payload, level) = content(number);
    let topic = firmware_client::client::Topic::by_id(number as u8 % 2);
    let queued = client.publish(topic, &key, &payload, level, now_ms);
    assert_eq!(queued, Ok(number as u32));
}

/// Publishes these messages and hangs up. Each line of the result is one exchange: the time, the
/// bytes of the device, and those of the gateway.
fn converse<O: Outbox>(
    client: &mut Client<O>,
    gateway: &mut Gateway,
    mut numbers: std::ops::Range<u64>,
) -> String {
    let mut lines = String::new();
    for now_ms in (0..60_000).step_by(10) {
        if client.is_open() {
            match numbers.next() {
                Some(number) => publish(client, number, now_ms),
                None => client.finish(),
            }
        }
        let up = client.transmit(now_ms).to_vec();
        client.sent(up.len());
        let down = gateway.answer(now_ms, &up);
        client.receive(&down, now_ms);
        client.command_done();
        if !up.is_empty() {
            lines += &format!("{now_ms} >{} <{}\n", hex(&up), hex(&down));
        }
        if client.is_idle() {
            return lines;
        }
    }
    panic!("the device does not hang up:\n{lines}");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

fn conversation_without_flash(seal: bool) -> String {
    let mut client = start(FIRST_START, Ram::<1024>::new());
    converse(&mut client, &mut Gateway::new(seal, 0), 0..SENT)
}

/// Writes the files of a fixture with today's client and gateway.
fn record(folder: &Path) {
    let flash = Flash::<_>::new(Chip(vec![0xff; 5 * SECTOR]));
    let mut client = start(FIRST_START, flash);
    let with_flash = converse(&mut client, &mut Gateway::new(true, 0), 0..SENT);
    (SENT..SENT + WAITING).for_each(|number| publish(&mut client, number, 60_000));
    let Chip(flash) = client.into_outbox().into_inner();
    fs::create_dir_all(folder).unwrap();
    for (name, bytes) in [
        ("flash.bin", flash),
        ("flash-sealed.txt", with_flash.into()),
        ("ram-sealed.txt", conversation_without_flash(true).into()),
        ("ram-plain.txt", conversation_without_flash(false).into()),
    ] {
        fs::write(folder.join(name), bytes).unwrap();
    }
}

fn fixture(version: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../tests/fixtures/device-{version}"))
}

/// Starts a device on the flash of a fixture, twice, as it does after an update of its firmware.
fn check_flash(folder: &Path) {
    let chip = Chip(fs::read(folder.join("flash.bin")).unwrap());
    let mut client = start(*b"start #2", Flash::<_>::new(chip));
    let mut gateway = Gateway::new(true, SENT);
    converse(&mut client, &mut gateway, 0..0);
    let known = Some((u64::from_le_bytes(FIRST_START), COMMAND_ID));
    assert_eq!(gateway.opened, known, "boot value and last command");
    let end = SENT + WAITING;
    assert_eq!(gateway.messages, contents(SENT..end));

    let chip = client.into_outbox().into_inner();
    let mut client = start(*b"start #3", Flash::<_>::new(chip));
    let mut gateway = Gateway::new(true, end);
    converse(&mut client, &mut gateway, end..end + SENT);
    assert_eq!(gateway.opened, known, "boot value and last command");
    assert_eq!(gateway.messages, contents(end..end + SENT));
}

/// Gives the recorded bytes of a device to today's gateway, which has to answer as recorded.
fn check_conversation(file: &Path, seal: bool) {
    let mut gateway = Gateway::new(seal, 0);
    for line in fs::read_to_string(file).unwrap().lines() {
        let (now_ms, rest) = line.split_once(" >").unwrap();
        let (up, down) = rest.split_once(" <").unwrap();
        let answer = gateway.answer(now_ms.parse().unwrap(), &unhex(up));
        assert_eq!(hex(&answer), down, "{} at {now_ms} ms", file.display());
    }
    assert_eq!(gateway.messages, contents(0..SENT));
    assert_eq!(gateway.done, [COMMAND_ID]);
}

fn check_conversations(folder: &Path) {
    check_conversation(&folder.join("flash-sealed.txt"), true);
    check_conversation(&folder.join("ram-sealed.txt"), true);
    check_conversation(&folder.join("ram-plain.txt"), false);
}

#[test]
fn the_flash_of_a_released_client_gives_its_waiting_messages_once() {
    for version in VERSIONS {
        check_flash(&fixture(version));
    }
}

#[test]
fn the_restored_flash_of_a_released_client_gives_its_new_messages() {
    for version in VERSIONS {
        let chip = Chip(fs::read(fixture(version).join("flash.bin")).unwrap());
        let mut client = start(*b"start #2", Flash::<_>::new(chip));
        let new = SENT + WAITING;
        publish(&mut client, new, 0);
        let mut gateway = Gateway::new(true, 1000);
        converse(&mut client, &mut gateway, 0..0);
        assert_eq!(gateway.messages, [(1000, content(new))], "{version}");
    }
}

#[test]
fn the_gateway_answers_a_released_client_as_its_own_gateway_did() {
    for version in VERSIONS {
        check_conversations(&fixture(version));
    }
}

/// A conversation without the zero in front of a burst. Version 0.2 says one only before HELLO, and
/// skips it anywhere.
fn frames(conversation: &str) -> String {
    conversation.replace(" >00", " >")
}

/// A device with flash is left out, because its nonce may depend on what the flash holds.
#[test]
fn the_client_says_what_a_released_gateway_understood() {
    for version in VERSIONS {
        for (name, seal) in [("ram-sealed.txt", true), ("ram-plain.txt", false)] {
            let recorded = fs::read_to_string(fixture(version).join(name)).unwrap();
            let said = conversation_without_flash(seal);
            assert_eq!(frames(&said), frames(&recorded), "{name}");
        }
    }
}

#[test]
fn this_version_can_record_its_own_fixture() {
    let folder = match std::env::var("EDGE_RECORD") {
        Ok(version) => fixture(&version),
        Err(_) => Path::new(env!("CARGO_TARGET_TMPDIR")).join("device-fixture"),
    };
    record(&folder);
    check_flash(&folder);
    check_conversations(&folder);
}
