//! The guide of an installation: its fenced blocks and its files, as a reader would use them.
//!
//! A reader replaces only addresses, ports, paths and passwords, and so does a test.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// `examples/NAME/README.md`.
pub struct Guide {
    name: String,
    blocks: Vec<Block>,
    /// What is printed, and what this run has in its place.
    replacements: Mutex<Vec<(String, String)>>,
}

struct Block {
    language: String,
    text: String,
    is_used: AtomicBool,
}

impl Guide {
    pub fn read(name: &str) -> Guide {
        Guide {
            name: name.to_owned(),
            blocks: blocks_of(&read(&format!("examples/{name}/README.md"))),
            replacements: Mutex::default(),
        }
    }

    /// From now on these printed words stand for others. A second call for the same words wins.
    pub fn replace(&self, printed: &str, actual: &str) {
        let mut replacements = self.replacements.lock().unwrap();
        replacements.retain(|(known, _)| known != printed);
        replacements.push((printed.to_owned(), actual.to_owned()));
        // `KAFKA_PASSWORD` has to be replaced before `PASSWORD`.
        replacements.sort_by_key(|(known, _)| std::cmp::Reverse(known.len()));
    }

    /// A text with the replacements made.
    pub fn filled(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for (printed, actual) in self.replacements.lock().unwrap().iter() {
            text = text.replace(printed, actual);
        }
        text
    }

    /// The only block in a language that has these words, filled. It now counts as used.
    #[track_caller]
    pub fn block(&self, language: &str, words: &str) -> String {
        let block = only(&self.blocks, language, words);
        block.is_used.store(true, Ordering::Relaxed);
        self.filled(&block.text)
    }

    /// Copies the guide's folder to `examples/NAME` in `to`, with each file passed through `fill`.
    pub fn copy_files(&self, to: &Path, fill: &dyn Fn(&str) -> String) {
        let folder = Path::new("examples").join(&self.name);
        copy_filled(&repository().join(&folder), &to.join(&folder), fill);
    }

    /// Fails if a block of commands was never used, unless it has some of these words.
    #[track_caller]
    pub fn assert_all_ran(&self, except: &[&str]) {
        for block in &self.blocks {
            let is_excused = except.iter().any(|words| block.text.contains(words));
            let is_used = block.is_used.load(Ordering::Relaxed);
            assert!(
                block.language != "sh" || is_used || is_excused,
                "the test never ran this block of {}:\n{}",
                self.name,
                block.text
            );
        }
    }
}

/// A file of the repository.
pub fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).expect(path)
}

/// The only block of a page that is in this language and has these words.
#[track_caller]
pub fn recipe(page: &str, language: &str, words: &str) -> String {
    only(&blocks_of(&read(page)), language, words).text.clone()
}

/// Fails unless a file of the repository has the lines of a recipe, together and unchanged.
/// Comments on lines of their own and empty lines may differ.
#[track_caller]
pub fn assert_has_recipe(path: &str, recipe: &str) {
    let essence = |text: &str| {
        let lines = text.lines().map(str::trim);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
        Vec::from_iter(lines).join("\n") + "\n"
    };
    assert!(
        essence(&read(path)).contains(&essence(recipe)),
        "{path} differs from this recipe of the manual:\n{recipe}"
    );
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn blocks_of(page: &str) -> Vec<Block> {
    let fenced = page.split("```").skip(1).step_by(2);
    let block = |(language, text): (&str, &str)| Block {
        language: language.to_owned(),
        text: text.to_owned(),
        is_used: AtomicBool::new(false),
    };
    let parts = fenced.filter_map(|it| it.split_once('\n'));
    parts.map(block).collect()
}

#[track_caller]
fn only<'a>(blocks: &'a [Block], language: &str, words: &str) -> &'a Block {
    let fits = |block: &&Block| block.language == language && block.text.contains(words);
    let found = Vec::from_iter(blocks.iter().filter(fits));
    assert_eq!(found.len(), 1, "blocks of {language} with {words:?}");
    found[0]
}

fn copy_filled(from: &Path, to: &Path, fill: &dyn Fn(&str) -> String) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let source = entry.unwrap().path();
        let copy = to.join(source.file_name().unwrap());
        if source.is_dir() {
            copy_filled(&source, &copy, fill);
            continue;
        }
        // The copy keeps the mode, so that a script stays executable.
        fs::copy(&source, &copy).unwrap();
        if let Ok(text) = fs::read_to_string(&source) {
            fs::write(&copy, fill(&text)).unwrap();
        }
    }
}
