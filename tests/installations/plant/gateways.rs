//! The gateways of the plant, each with a network, a host name and a keepalived of its own.

use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use test_support::gateways::{all_may_fail, leads, members};
use test_support::lan::Lan;
use test_support::process::Process;
use test_support::shim::{Shim, SyncFaults};
use test_support::tools;

use crate::guide::{self, Guide};
use crate::machine::{DATA, Machine};
use crate::owner::sees;

/// The address that keepalived moves.
pub const SHARED: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 10);

/// The package's copy of `configs/keepalived.conf`.
const EXAMPLE: &str = "/usr/share/doc/edge-broker/keepalived.conf";

/// A gateway's machine.
pub struct Host {
    pub place: u8,
    /// Its name in the site. A replacement takes that of the dead gateway.
    pub name: String,
    pub machine: Machine,
    keepalived: Option<Process>,
    card: SyncFaults,
    lan: Arc<Lan>,
}

impl Host {
    pub fn new(guide: &Arc<Guide>, lan: &Arc<Lan>, place: u8) -> Host {
        let mut wrapper = lan.at(place);
        // A real gateway does not share its cores with Java. Only root can raise the priority.
        let name_it =
            format!("hostname gw{place} && {{ renice -n -5 $$ >/dev/null 2>&1; exec \"$@\"; }}");
        wrapper.extend(["unshare", "--uts", "sh", "-c", &name_it, "sh"].map(str::to_owned));
        let mut machine = Machine::new(guide, &wrapper);

        let card = SyncFaults::new(&machine.path("/faults"));
        let shim = Shim::watching(&machine.path(DATA)).steered_by(&card);
        machine.adjust = Box::new(move |setup| setup.shim(&shim));

        // `tests/run` has installed the packages, and the copy has the address of this network.
        machine.add_program("apt", "#!/bin/sh\n");
        machine.add_program("nano", "#!/bin/sh\n");
        let example = guide.filled(&guide::read("configs/keepalived.conf"));
        fs::write(machine.path("/home/keepalived.conf"), example).unwrap();
        guide.replace(EXAMPLE, "keepalived.conf");
        Host {
            place,
            name: format!("gw{place}"),
            machine,
            keepalived: None,
            card,
            lan: lan.clone(),
        }
    }

    /// Follows the guide's commands for the shared address.
    pub fn set_up_keepalived(&mut self) {
        self.machine.follow("apt install keepalived");
        assert_eq!(self.machine.other_units, ["restart keepalived"]);
        self.start_keepalived();
    }

    fn start_keepalived(&mut self) {
        let command = "exec keepalived --dont-fork --log-console --no-syslog --vrrp \
                       --use-file /etc/keepalived/keepalived.conf \
                       --pid /etc/keepalived/main.pid --vrrp_pid /etc/keepalived/vrrp.pid";
        self.keepalived = Some(Process::merged(&mut self.machine.shell(command)));
    }

    /// Restarts keepalived, so that the other gateway takes the address.
    pub fn give_address_to(&mut self, other: &Host) {
        self.keepalived.take().unwrap().stop(Signal::TERM);
        other.wait_for_address();
        self.start_keepalived();
    }

    pub fn has_address(&self) -> bool {
        let mut ip = self.lan.command(self.place, "ip");
        tools::stdout_of(ip.arg("address")).contains(&format!("inet {SHARED}/"))
    }

    pub fn wait_for_address(&self) {
        sees(&format!("the address at {}", self.name), || {
            let log = self.keepalived.as_ref().unwrap().printed().join("\n");
            self.has_address().then_some(()).ok_or(log)
        });
    }

    pub fn leads(&self) -> bool {
        leads(self.machine.gateway())
    }

    /// Waits until `site status` says that either gateway may fail.
    pub fn wait_for_partner(&self) {
        all_may_fail(self.machine.gateway(), 2);
    }

    /// Waits until `site status` shows no gateway that spools.
    pub fn wait_for_spools(&self) {
        sees("empty spools", || {
            let members = members(self.machine.gateway());
            let are_empty = members.iter().all(|it| it["spools"] == false);
            are_empty.then_some(()).ok_or(format!("{members:?}"))
        });
    }

    pub fn set_plugged(&self, is_plugged: bool) {
        self.lan.set_plugged(self.place, is_plugged);
    }

    /// Starts after [`Host::cut_power`]. Its link is up, but the switch forwards nothing yet.
    pub fn boot_behind_blocked_port(&mut self) {
        self.lan.set_forwarding(self.place, false);
        self.set_plugged(true);
        self.start_keepalived();
        self.machine.start();
    }

    pub fn unblock_port(&self) {
        self.lan.set_forwarding(self.place, true);
    }

    /// From now on no sync returns for so long.
    pub fn hang_for(&self, time: Duration) {
        self.card.stall_for(time);
    }

    /// Cuts the power. The cable goes first, so that nobody hears of it.
    pub fn cut_power(&mut self) {
        self.set_plugged(false);
        self.machine.gateway().assert_no_panic();
        self.machine.gateway = None;
        self.keepalived.take().unwrap().stop(Signal::TERM);
    }
}

/// Gives a machine an `ssh` that runs its command on the card of one of these gateways.
pub fn add_ssh(machine: &Machine, hosts: &[Host]) {
    let mut script = "#!/bin/bash\ncase $1 in\n".to_owned();
    for host in hosts {
        let address = Lan::address(host.place);
        let card = host.machine.path("");
        script += &format!("{address}) card={card:?} ;;\n");
    }
    script += &format!("esac\nown={:?}\nshift\n", machine.path(""));
    script += "[[ $* = *.toml ]] || exec \"${@//$own/$card}\"\n";
    // Real gateways have the same paths, so those in a copied file lead to the new card.
    script += "\"${@//$own/$card}\" | sed \"s|$card|$own|\"\n";
    machine.add_program("ssh", &script);
}
