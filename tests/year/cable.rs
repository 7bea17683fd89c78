//! The cable between a gateway and the others of its site, including the referee of a pair.
//!
//! `../shim/cable.c` drops the datagrams. Clients and uplinks use TCP, so the test decides which
//! clients are on the gateway's side of the cut.

use std::fs;
use std::path::PathBuf;
use std::sync::OnceLock;

use test_support::gateway::Setup;
use test_support::shim::compiled;

pub struct Cable {
    /// The file that exists while the cable is out.
    pub marker: PathBuf,
}

impl Cable {
    /// Makes a gateway use this cable. Its clocks have to be added afterwards.
    pub fn attach(&self, setup: Setup) -> Setup {
        static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
        let library = LIBRARY.get_or_init(|| compiled("cable"));
        let setup = setup.env("LD_PRELOAD", library.to_str().unwrap());
        setup.env("EDGE_CABLE_OUT", self.marker.to_str().unwrap())
    }

    pub fn is_out(&self) -> bool {
        self.marker.exists()
    }

    pub fn pull(&self) {
        fs::write(&self.marker, "").unwrap();
    }

    pub fn plug_in(&self) {
        fs::remove_file(&self.marker).unwrap();
    }
}
