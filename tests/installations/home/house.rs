//! Life in the house: what its people do, the faults, and what they see afterwards.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use serde_json::Value;
use test_support::clock::{DAY, HOUR};
use test_support::lan::Lan;
use test_support::mqtt::Client;
use test_support::process::{Process, TIMEOUT};
use test_support::relay::Relay;
use test_support::small_disk::SmallDisk;
use test_support::{assert_contains, picture, wait_until};

use super::devices::Devices;
use super::flows::Flows;
use super::setup::{Installation, PLACE};
use crate::machine::DATA;
use crate::owner::{self, Guarantee, sees};

const FAN: &str = "cmnd/fan/POWER";
const HALL: &str = "zigbee2mqtt/hall-lamp/set/state";
const HEATING: &str = "cmnd/heating/POWER";
const LAMP: &str = "cmnd/lamp/POWER";
const VALVE: &str = "zigbee2mqtt/valve/set/state";
const SILENT: &str = "silent/plant/oven/temp";

/// For each kind of reading: its MQTT topic, its measurement, and the field with its number.
const READINGS: [(&str, &str, &str); 4] = [
    ("plant/oven/temp", "mqtt", "n"),
    ("weather", "weather", "tempf"),
    ("zigbee2mqtt/attic", "climate", "temperature"),
    ("tele/boiler/SENSOR", "temperatures", "temperature"),
];

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    /// Both servers are unreachable for longer than every expiry and the retention.
    Outage,
    PowerCutInOutage,
    PowerCut,
    /// Some clients are cut off for longer than their keep-alive.
    CableOut,
    /// Another program fills the card, and the power fails before its file is deleted.
    FullCard,
    /// The card turns read-only, and is still so after a power cut.
    ReadOnlyCard,
    EditedRule,
    Firmware {
        boards: usize,
    },
    NewCard,
}

/// Payloads in their order, by MQTT topic.
type Messages = BTreeMap<String, Vec<String>>;

pub struct House {
    devices: Arc<Mutex<Devices>>,
    flows: Flows,
    phone: Process,
    /// The commands that people and rules had reason to give.
    commands: Messages,
    /// The same for the changes of alarms.
    alarms: Messages,
    /// The causes in the ledger that the faults so far explain.
    explained: &'static [&'static str],
    begun: Instant,
    installation: Installation,
}

impl House {
    /// Follows the guide up to its first trial, with the devices connected.
    pub fn new() -> House {
        let begun = Instant::now();
        let mut installation = Installation::new();
        let logins = installation.set_up_gateway();
        let phone = installation.watch_on_phone();
        let mut house = House {
            flows: Flows::new(&logins),
            devices: Devices::start(logins),
            phone,
            commands: Messages::new(),
            alarms: Messages::new(),
            explained: &[],
            begun,
            installation,
        };
        house.installation.try_out();
        house.expect_alarm("alarm/oven", "true");
        house.expect_alarm(SILENT, "false");
        note(&mut house.commands, HEATING, "ON");
        house.expect_command(FAN, "ON");
        house.cool_oven();
        house.flows.judge(&house.installation.clocks);
        house.judge();
        house
    }

    pub fn live_through(&mut self, fault: Fault) {
        let thread = std::thread::current();
        let name = thread.name().unwrap_or_default();
        println!("{name}: {fault:?} after {:.0?}", self.begun.elapsed());
        match fault {
            Fault::Outage => self.outage(false),
            Fault::PowerCutInOutage => self.outage(true),
            Fault::PowerCut => self.cut_power(),
            Fault::CableOut => self.flows.pull_cable(&self.installation.clocks),
            Fault::FullCard => self.fill_card(),
            Fault::ReadOnlyCard => self.break_card(),
            Fault::EditedRule => self.edit_rule(),
            Fault::Firmware { boards } => self.send_firmware(boards),
            Fault::NewCard => self.move_to_new_card(),
        }
        // An evening outlasts the two minutes for which the wills wait after a start.
        self.spend_evening();
        self.flows.judge(&self.installation.clocks);
        self.judge();
    }

    /// Asks the gateway whether all is well, and returns the number of acknowledged readings.
    pub fn finish(mut self) -> usize {
        let gateway = &mut self.installation.gateway;
        // `doctor` wants a backup of the last two days.
        gateway.run("edge-broker backup --state nightly.ebk");
        owner::is_clean(gateway, "status");
        owner::is_clean(gateway, "fleet");
        owner::doctor_is_content(gateway);
        gateway.gateway().assert_no_panic();
        self.installation
            .guide
            .assert_all_ran(&["edge-broker.toml.old"]);
        self.devices().acknowledged.len()
    }

    /// The devices between two of their rounds.
    #[track_caller]
    fn devices(&self) -> MutexGuard<'_, Devices> {
        let devices = self.devices.lock().unwrap();
        assert_eq!(devices.complaint, None);
        devices
    }

    /// Skips time between two rounds, so that no request of a device times out.
    fn pass(&self, time: Duration) {
        let _paused = self.devices();
        self.installation.clocks.pass(time);
    }

    fn await_rounds(&self, count: u32) {
        let goal = self.devices().rounds + count;
        wait_until("more readings", TIMEOUT, || self.devices().rounds >= goal);
    }

    /// Gives each rule that publishes something to do.
    fn spend_evening(&mut self) {
        self.devices().oven = Some(85);
        let press = r#"{"action":"single","battery":91}"#;
        self.devices().report("button", press);
        self.devices().report("cellar", r#"{"water_leak":true}"#);
        self.report_in_hall(true, 12);
        self.expect_alarm("alarm/oven", "true");
        self.expect_alarm("alarm/leak", "true");
        note(&mut self.commands, LAMP, "TOGGLE");
        note(&mut self.commands, VALVE, "OFF");
        note(&mut self.commands, HALL, "ON");
        self.expect_command(FAN, "ON");

        self.devices().report("cellar", r#"{"water_leak":false}"#);
        self.expect_alarm("alarm/leak", "false");
        // Somebody stays in the hall, and the sensor says nothing more until they leave.
        self.pass(Duration::from_secs(125));
        self.cool_oven();
        self.leave_hall();
    }

    fn report_in_hall(&self, is_occupied: bool, illuminance: u32) {
        let state = format!(r#"{{"occupancy":{is_occupied},"illuminance":{illuminance}}}"#);
        self.devices().report("hall-motion", &state);
    }

    /// Ends the motion in the light of the lamp, and waits until that goes off.
    fn leave_hall(&mut self) {
        self.report_in_hall(false, 400);
        self.await_dark_hall();
    }

    fn await_dark_hall(&mut self) {
        // The two minutes begin when the rule reads the report, which may be after a skip.
        sees("the lamp goes off", || {
            self.await_rounds(2);
            self.pass(Duration::from_secs(125));
            self.await_rounds(2);
            match self.devices().commands[HALL].last() {
                Some(command) if command == "OFF" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        self.expect_command(HALL, "OFF");
    }

    fn cool_oven(&mut self) {
        self.devices().oven = Some(70);
        self.expect_alarm("alarm/oven", "false");
        self.expect_command(FAN, "OFF");
    }

    fn outage(&mut self, with_power_cut: bool) {
        self.installation.links.iter().for_each(Relay::take_down);
        self.spend_evening();
        if with_power_cut {
            self.cut_power();
        }
        let is_on = self.commands[HEATING].last().unwrap() == "ON";
        let heating = if is_on { "OFF" } else { "ON" };
        self.installation.switch_heating_by_phone(heating);

        self.devices().oven = None;
        // The rule's five minutes begin when it reads the last reading, which may be after a skip.
        sees("the thermometer is reported", || {
            self.pass(HOUR);
            let retained = self.installation.gateway.json("retained 'silent/#'");
            match retained.to_string().contains("\"true\"") {
                true => Ok(()),
                false => Err(retained.to_string()),
            }
        });
        self.expect_alarm(SILENT, "true");
        self.pass(8 * DAY);
        self.devices().oven = Some(70);
        self.expect_alarm(SILENT, "false");
        self.await_rounds(2);
        owner::is_warned(&self.installation.gateway, "central.unreachable");

        self.installation.links.iter().for_each(Relay::bring_up);
        self.expect_command(HEATING, heating);
        self.judge();
    }

    fn cut_power(&mut self) {
        self.cut_power_and(|_| ());
    }

    fn cut_power_and(&mut self, while_off: fn(&SmallDisk)) {
        self.devices().expect_stop = true;
        self.flows.note_fault();
        // The cut is to fall into any part of a round.
        std::thread::sleep(Duration::from_millis(fastrand::u64(..300)));
        self.installation.gateway.gateway = None;
        while_off(&self.installation.card);
        self.installation.clocks.reboot_after(HOUR);
        self.installation.gateway.start();
        self.devices().connect();
        self.flows.judge(&self.installation.clocks);
        self.await_rounds(2);
    }

    fn fill_card(&mut self) {
        self.expect_faulty_card();
        // This is less than the gateway leaves to other programs, but a small log may use half.
        let foreign = self.installation.card.fill_up_to(20 << 20);
        self.live_without_card("storage.shortage");
        self.cut_power();
        self.live_without_card("storage.shortage");
        fs::remove_file(foreign).unwrap();
        self.await_working_card();
    }

    fn break_card(&mut self) {
        self.expect_faulty_card();
        // The owner's files have long been on a card that wears out.
        self.installation.gateway.run(&format!("sync -f {DATA}"));
        if self.installation.card.fail() {
            self.live_without_card("storage.readonly");
        }
        self.cut_power_and(|card| {
            card.mount_again();
            card.remount("ro");
        });
        self.live_without_card("storage.readonly");
        self.installation.card.remount("rw");
        self.await_working_card();
    }

    /// Waits for the readings so far, because those from now on may not be stored.
    fn expect_faulty_card(&mut self) {
        self.devices().is_card_faulty = true;
        self.judge();
        self.explained = &["storage_full"];
    }

    /// Commands still reach the devices, and a new display still gets the cameras' pictures.
    fn live_without_card(&mut self, alarm: &str) {
        owner::is_warned(&self.installation.gateway, alarm);
        self.flows.judge_commands(&self.installation.clocks);
        self.await_rounds(2);
        let hello = self.devices().logins.hello("frigate", "new-display");
        let mut display = Client::connect(Lan::door(PLACE), &hello);
        display.subscribe(&[("frigate/+/+/snapshot", 0)]);
        // Each of the two cameras may have a live picture first.
        assert!((0..4).any(|_| display.receive().2), "no retained picture");
    }

    /// The states that were set while the card took nothing are on it afterwards.
    fn await_working_card(&mut self) {
        // `status` reports dropped messages for a quarter of an hour. The oven must not seem silent
        // meanwhile, so the time passes in steps.
        sees("the card works again", || {
            self.await_rounds(4);
            self.pass(Duration::from_secs(120));
            let status = self.installation.gateway.json("status");
            match status["verdict"]["degree"] == "ok" {
                true => Ok(()),
                false => Err(status["alarms"].to_string()),
            }
        });
        self.devices().is_card_faulty = false;
        self.cut_power();
    }

    fn edit_rule(&mut self) {
        self.report_in_hall(true, 400);
        self.expect_command(HALL, "ON");
        self.report_in_hall(false, 400);
        self.installation.gateway.follow("illuminance");
        self.await_dark_hall();
        // From now on, motion by day gives no command.
        self.report_in_hall(true, 400);
    }

    /// Half of the boards sleep. The others read nothing until the house has published for a while.
    fn send_firmware(&mut self, boards: usize) {
        let logins = self.devices().logins.clone();
        let wake = |board: usize| {
            let hello = logins.hello("sensor", &format!("board-{board}"));
            Client::connect(Lan::door(PLACE), &hello.persistent())
        };
        let mut awake = Vec::from_iter((0..boards).map(wake));
        for board in &mut awake {
            assert_eq!(board.subscribe(&[("firmware/sensor", 1)]), [1]);
        }
        awake.drain(boards / 2..).for_each(Client::leave);

        let firmware = picture(1_900_000);
        let gateway = &mut self.installation.gateway;
        fs::write(gateway.path("/home/firmware.bin"), &firmware).unwrap();
        assert_contains(&gateway.follow("firmware.bin"), "board-0");
        awake.extend((boards / 2..boards).map(wake));
        self.await_rounds(4);
        for mut board in awake {
            assert!(board.receive().1 == firmware, "a board got another file");
            board.leave();
        }
    }

    fn move_to_new_card(&mut self) {
        self.devices().expect_stop = true;
        self.flows.note_fault();
        self.installation.gateway.follow("edge-broker backup");
        self.installation.clocks.reboot_after(HOUR);
        self.installation.insert_new_card();
        self.installation.gateway.follow("edge-broker restore");
        self.devices().connect();
        self.flows.judge(&self.installation.clocks);
        self.await_rounds(2);
    }

    fn expect_alarm(&mut self, topic: &str, state: &str) {
        note(&mut self.alarms, topic, state);
    }

    /// Waits until the actuators have got this command, all earlier ones, and no other.
    #[track_caller]
    fn expect_command(&mut self, topic: &str, command: &str) {
        note(&mut self.commands, topic, command);
        sees("the commands", || {
            let mut got = self.devices().commands.clone();
            // The fan's command is retained, and that of the heating comes at least once.
            for repeated in [FAN, HEATING] {
                got.entry(repeated.to_owned()).or_default().dedup();
            }
            match got == self.commands {
                true => Ok(()),
                false => Err(format!("got {got:?}\ninstead of {:?}", self.commands)),
            }
        });
    }

    /// Waits until both servers have all that was published so far, and nothing counts as lost.
    fn judge(&self) {
        let mut readings = self.devices().acknowledged.clone();
        readings.extend(self.devices().unacknowledged.clone());
        owner::has_readings("InfluxDB", Guarantee::ExactlyOnce, &readings, || {
            self.readings_at_influx()
        });
        readings.retain(|it| !it.starts_with("plant/"));
        owner::has_readings("the phone", Guarantee::AtLeastOnce, &readings, || {
            readings_among(&self.on_phone())
        });
        sees("the phone", || self.check_phone());
        owner::ledger_is_empty(&self.installation.gateway, self.explained);
    }

    fn readings_at_influx(&self) -> Vec<String> {
        let mut readings = Vec::new();
        for (topic, measurement, field) in READINGS {
            let query = format!("SELECT {field} FROM {measurement} WHERE topic = '{topic}'");
            let rows = self.installation.influx.query(&query);
            readings.extend(rows.iter().map(|row| format!("{topic} {}", row[field])));
        }
        readings
    }

    fn on_phone(&self) -> Messages {
        let mut messages = Messages::new();
        for line in self.phone.printed() {
            let (topic, payload) = line.split_once(' ').unwrap();
            note(&mut messages, &topic.replace("sites/home/", ""), payload);
        }
        messages
    }

    /// Each change of an alarm has arrived in its order, and the phone shows the present state.
    fn check_phone(&self) -> Result<(), String> {
        let seen = self.on_phone();
        for topic in seen.keys() {
            let private = [
                "frigate/",
                "firmware/",
                "tasmota/",
                "zigbee2mqtt/bridge/",
                FAN,
                LAMP,
            ];
            let is_private = private.iter().any(|start| topic.starts_with(start));
            assert!(!is_private, "{topic} has left the house");
        }
        let mut expected = self.alarms.clone();
        expected.insert("stat/heating/POWER".into(), self.commands[HEATING].clone());
        expected.insert("online".into(), vec!["1".into()]);
        expected.insert("tele/boiler/LWT".into(), vec!["Online".into()]);
        for (topic, changes) in expected {
            let arrived = seen.get(&topic).cloned().unwrap_or_default();
            let mut rest = arrived.iter();
            let has_all = changes.iter().all(|change| rest.any(|it| it == change));
            if !has_all || arrived.last() != changes.last() {
                return Err(format!("{topic} was {arrived:?} instead of {changes:?}"));
            }
        }
        Ok(())
    }
}

fn note(messages: &mut Messages, topic: &str, payload: &str) {
    let payloads = messages.entry(topic.to_owned()).or_default();
    payloads.push(payload.to_owned());
}

fn readings_among(messages: &Messages) -> Vec<String> {
    let mut readings = Vec::new();
    for (topic, _, field) in READINGS {
        for payload in messages.get(topic).into_iter().flatten() {
            let payload: Value = payload.parse().unwrap();
            readings.push(format!("{topic} {}", payload[field]));
        }
    }
    readings
}
