//! The archive of the client for C, used by its README on a machine without Rust.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use test_support::{assert_contains, assert_contains_all};

use super::c_sensor::{M3, change_battery, check_size, live};

/// The sensor with the large variants of the ciphers does not fit.
const M0_PROGRAM_BYTES_MAX: u32 = 23_400;
const README: &str = include_str!("../../firmware-client/c/README.md");

/// The first block of the README in this language.
fn printed(language: &str) -> &'static str {
    let (_, rest) = README.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// A folder with the unpacked archive, and with the only programs that its builds find.
struct Project(PathBuf);

/// A project with only the libraries for the Cortex-M0+, and its sensor.
static M0: LazyLock<(Project, PathBuf)> = LazyLock::new(|| {
    let project = Project::new("c-project-m0", &["--only", "thumbv6m-none-eabi"]);
    let sensor = project.sensor("-mcpu=cortex-m0plus");
    (project, sensor)
});

impl Project {
    fn new(name: &str, flags: &[&str]) -> Project {
        let project = Project(Path::new(env!("CARGO_TARGET_TMPDIR")).join(name));
        let _ = fs::remove_dir_all(&project.0);
        let mut make = Command::new("../edge-broker/package/c-library");
        let made = make.args(flags).arg("--out").arg(project.path(""));
        let made = made.output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let unpack = "tar xf firmware-client_*.tar.xz && mkdir bin &&
            for it in cmake make uname arm-none-eabi-gcc arm-none-eabi-ar arm-none-eabi-ranlib; do
                ln -s $(command -v $it) bin
            done";
        let mut shell = Command::new("sh");
        shell.args(["-ec", unpack]).current_dir(project.path(""));
        assert!(shell.status().unwrap().success());
        project
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn run(&self, script: &str) -> Output {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-ec", script]).current_dir(self.path(""));
        shell.env_clear().env("PATH", self.path("bin"));
        shell.output().unwrap()
    }

    #[track_caller]
    fn ask(&self, script: &str) {
        let out = self.run(script);
        assert!(out.status.success(), "{script}\n{out:?}");
    }

    /// Builds the sensor by the README's commands, for the processor of these flags.
    fn sensor(&self, flags: &str) -> PathBuf {
        let _ = fs::remove_dir_all(self.path("build"));
        let configure = format!("-B build '-DCMAKE_C_FLAGS=-mthumb {flags}'");
        self.ask(&printed("sh").replace("-B build", &configure));
        self.path("build/sensor")
    }

    /// Builds a project whose own calls of `target_link_libraries` have this keyword. It stands
    /// for a vendor's SDK, and so has the oldest versions of CMake and C that the client supports.
    fn link_beside(&self, keyword: &str, settings: &str) -> Output {
        let lines = printed("cmake");
        let project = format!(
            "cmake_minimum_required(VERSION 3.21)
             set(CMAKE_SYSTEM_NAME Generic)
             set(CMAKE_C_COMPILER arm-none-eabi-gcc)
             set(CMAKE_C_FLAGS_INIT \"-mcpu=cortex-m0plus -mthumb -ffreestanding -nostdlib\")
             set(CMAKE_TRY_COMPILE_TARGET_TYPE STATIC_LIBRARY)
             set(CMAKE_C_STANDARD 11)
             project(app C)
             add_executable(app app.c)
             target_link_libraries(app {keyword} gcc)
             {settings}
             {lines}
             target_link_libraries(app {keyword} gcc)"
        );
        // The firmware has a memcpy of its own, and takes its division from libgcc.
        let program = "#include \"inverted_flash.h\"
            fw_client client;
            void *memcpy(void *to, const void *from, size_t size) { return to; }
            int _start(int by) { return fw_drive(&client, NULL, 0) / by; }";
        fs::write(self.path("CMakeLists.txt"), project).unwrap();
        fs::write(self.path("app.c"), program).unwrap();
        let _ = fs::remove_dir_all(self.path("app"));
        self.run("cmake -S . -B app && cmake --build app")
    }
}

#[test]
fn the_sensor_builds_from_the_archive_without_rust_and_runs() {
    let (project, sensor) = &*M0;
    assert!(!project.run("command -v cargo rustc").status.success());
    check_size(sensor, M0_PROGRAM_BYTES_MAX);
    live(M3, sensor, 40, 3);
}

#[test]
fn a_new_battery_dates_no_reading_back() {
    change_battery(&M0.1);
}

#[test]
fn the_printed_lines_link_with_and_without_private() {
    let (project, _) = &*M0;
    for (keyword, settings) in [("", ""), ("PRIVATE", "set(FW_ERASE_BYTES 16384)")] {
        let out = project.link_beside(keyword, settings);
        assert!(out.status.success(), "{keyword}: {out:?}");
    }
    let refused = project.link_beside("", "set(FW_ERASE_BYTES 2048)");
    let said = String::from_utf8(refused.stderr).unwrap();
    assert_contains_all(&said, &["2048", "thumbv6m-none-eabi/erase-4096"]);
}

#[test]
fn the_archive_has_the_licences_of_its_parts() {
    let licences = fs::read_to_string(M0.0.path("firmware-client/LICENCES.txt")).unwrap();
    assert_contains_all(
        &licences,
        &["  aes ", "  heapless ", "  sha2 ", "rust-core"],
    );
}

#[test]
fn long_each_library_of_the_archive_works() {
    let project = Project::new("c-project", &[]);
    for (machine, flags) in [
        (M3, "-mcpu=cortex-m3"),
        ("mps2-an386", "-mcpu=cortex-m4 -mfloat-abi=hard"),
        ("mps2-an386", "-mcpu=cortex-m4 -mfloat-abi=softfp"),
    ] {
        live(machine, &project.sensor(flags), 40, 3);
    }
    for flags in ["m23", "m33", "m33 -mfloat-abi=hard", "m7 -mfloat-abi=hard"] {
        project.sensor(&format!("-mcpu=cortex-{flags}"));
    }
    link_for_risc_v(&project.path("firmware-client"));
}

fn link_for_risc_v(archive: &Path) {
    let library = "lib/riscv32imc-unknown-none-elf/erase-4096/libfirmware_client_c.a";
    let mut link = Command::new("riscv64-unknown-elf-ld");
    link.args("-m elf32lriscv --entry fw_drive --fatal-warnings -M".split(' '));
    let out = link.arg(library).current_dir(archive).output().unwrap();
    assert!(out.status.success(), "{out:?}");
    assert_contains(&String::from_utf8_lossy(&out.stdout), "fw_init_flash");
}
