//! The linker script of the packages, made for a small program and used for another build of it.

use std::fs;
use std::path::Path;
use std::process::Command;

use test_support::scratch;

const SOURCE: &str = "
    pub struct Reading;
    pub struct Alarm;
    #[inline(never)]
    fn store<T>(name: &str) { assert!(name.is_empty(), \"{}\", std::any::type_name::<T>()); }
    #[inline(never)]
    fn start() { println!(\"started\"); }
    #[inline(never)]
    fn export() { println!(\"exported\"); }
    fn main() {
        start();
        assert!(std::panic::catch_unwind(|| store::<Reading>(\"full\")).is_err());
        store::<Alarm>(\"\");
        export();
    }";

#[track_caller]
fn output(folder: &Path, program: &str, arguments: &[&str]) -> String {
    let mut command = Command::new(program);
    let out = command.args(arguments).current_dir(folder).output();
    let out = out.unwrap();
    assert!(out.status.success(), "{program}: {out:?}");
    String::from_utf8(out.stdout).unwrap()
}

/// Builds the program, and returns the lines of its symbol table in the order of their addresses.
fn build(folder: &Path, flags: &[&str]) -> Vec<String> {
    let always = ["gateway.rs", "-Csymbol-mangling-version=v0"];
    output(folder, "rustc", &[&always, flags].concat());
    let table = output(folder, "objdump", &["--syms", "gateway"]);
    let functions = table.lines().filter(|line| line.contains(" F .text"));
    let mut functions: Vec<_> = functions.map(str::to_owned).collect();
    functions.sort();
    functions
}

/// The symbol of the program's own function that has these words.
fn symbol(table: &[String], words: &[&str]) -> String {
    let mut names = table.iter().filter_map(|line| line.rsplit(' ').next());
    let is_it = |name: &&str| words.iter().all(|word| name.contains(word));
    names.find(is_it).unwrap().to_owned()
}

#[test]
fn the_functions_that_ran_lie_together_in_a_build_with_other_hashes() {
    let scratch = scratch();
    let folder = scratch.path();
    fs::write(folder.join("gateway.rs"), SOURCE).unwrap();
    let traced = build(folder, &["-Cmetadata=traced"]);
    let store = ["gateway5store", "Reading"];
    let (first, second) = (symbol(&traced, &store), symbol(&traced, &["gateway5start"]));
    let gone = "_RNvCs8a0TqurHnk9_7gateway7removed";
    let trace = |name: &str| format!("IN: \n0x1000: nop\n\nIN: {name}\nIN: {gone}\n");
    fs::write(folder.join("01-rest.trace"), trace(&first)).unwrap();
    fs::write(folder.join("02-rules.trace"), trace(&second)).unwrap();
    let order = concat!(env!("CARGO_MANIFEST_DIR"), "/package/order.py");
    let arguments = [order, "1.2.3", "02-rules.trace", "01-rest.trace"];
    let script = output(folder, "python3", &arguments);
    fs::write(folder.join("order.ld"), script).unwrap();

    let linked = build(folder, &["-Cmetadata=other", "-Clink-arg=-Wl,-T,order.ld"]);
    assert_ne!(symbol(&linked, &store), first);
    let is_ours_and_hot = |line: &&String| line.contains(".text.hot") && line.contains("7gateway");
    let hot = linked.iter().filter(is_ours_and_hot);
    let hot: Vec<_> = hot.filter_map(|line| line.rsplit(' ').next()).collect();
    let wanted = [symbol(&linked, &store), symbol(&linked, &["gateway5start"])];
    assert_eq!(hot, wanted);
    // A panic still unwinds through a function that has moved.
    assert_eq!(output(folder, "./gateway", &[]), "started\nexported\n");
}
