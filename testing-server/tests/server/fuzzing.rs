//! Replays the corpus, and mutations of it, through every fuzz target of the server.

use std::collections::BTreeSet;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use znode::__private::Random;
use znode_testing::__private::fuzzing::TARGETS;
use znode_tests::support::scaled;

/// The folder with the programs for the fuzzer, and with the corpus.
const FUZZ: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz");
/// Bytes at the limits of number ranges, where decoders are most likely to fail.
const EDGES: [u8; 8] = [0, 1, 2, 0x7f, 0x80, 0xfe, 0xff, b'/'];
/// The maximum length of a mutated input.
const LEN_MAX: usize = 8 * 1024;

/// Returns the number of mutations of each file.
fn runs() -> u64 {
    scaled(50)
}

/// Applies one to four random changes. `other` is another file of the corpus, from which parts are
/// copied.
fn mutate(seed: &[u8], other: &[u8], random: &mut Random) -> Vec<u8> {
    let mut bytes = seed.to_vec();
    for _ in 0..=random.below(4) {
        let at = random.below(bytes.len() + 1);
        let end = (at + random.below(12)).min(bytes.len());
        match random.below(7) {
            0 if at < bytes.len() => bytes[at] ^= 1 << random.below(8),
            1 if at < bytes.len() => bytes[at] = EDGES[random.below(EDGES.len())],
            2 => bytes.truncate(at),
            3 => drop(bytes.drain(at..end)),
            4 => bytes.insert(at, EDGES[random.below(EDGES.len())]),
            5 => {
                let part = bytes[at..end].to_vec();
                drop(bytes.splice(at..at, part));
            }
            _ => {
                let from = random.below(other.len());
                let part = other[from..].iter().take(random.below(64)).copied();
                drop(bytes.splice(at..end, part.collect::<Vec<_>>()));
            }
        }
        bytes.truncate(LEN_MAX);
    }
    bytes
}

fn corpus(name: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let folder = Path::new(FUZZ).join("corpus").join(name);
    let files = fs::read_dir(&folder);
    let files = files.unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    paths.sort();
    paths.into_iter().map(|path| (path.clone(), fs::read(path).expect("a file"))).collect()
}

/// Replays every `shares`-th target, beginning with number `share`. Several tests each replay a
/// share, so that they run in parallel.
fn replay(share: usize, shares: usize) {
    for (name, target) in TARGETS.iter().skip(share).step_by(shares) {
        let corpus = corpus(name);
        assert!(!corpus.is_empty(), "{name} has no corpus");
        for (i, (path, seed)) in corpus.iter().enumerate() {
            target(seed);
            // Some mutations of a short file are equal. The result depends only on the bytes.
            let mut replayed = BTreeSet::from([seed.clone()]);
            let mut random = Random::new(i as u64);
            for run in 0..runs() {
                let other = &corpus[random.below(corpus.len())].1;
                let bytes = mutate(seed, other, &mut random);
                if !replayed.insert(bytes.clone()) {
                    continue;
                }
                if let Err(why) = catch_unwind(AssertUnwindSafe(|| target(&bytes))) {
                    eprintln!("{name}: run {run} of {}: {bytes:02x?}", path.display());
                    if let Ok(folder) = std::env::var("ZNODE_FUZZ_ARTIFACTS") {
                        let file = Path::new(&folder).join(format!("{name}-{i}-{run}"));
                        fs::write(file, &bytes).expect("ZNODE_FUZZ_ARTIFACTS is a folder");
                    }
                    std::panic::resume_unwind(why);
                }
            }
        }
    }
}

#[test]
fn first_quarter_of_the_fuzz_targets_never_panics() {
    replay(0, 4);
}

#[test]
fn second_quarter_of_the_fuzz_targets_never_panics() {
    replay(1, 4);
}

#[test]
fn third_quarter_of_the_fuzz_targets_never_panics() {
    replay(2, 4);
}

#[test]
fn fourth_quarter_of_the_fuzz_targets_never_panics() {
    replay(3, 4);
}

#[test]
fn every_fuzz_target_has_a_program() {
    let folder = Path::new(FUZZ);
    let programs = fs::read_to_string(folder.join("Cargo.toml")).expect("the manifest exists");
    let names: Vec<&str> = TARGETS.iter().map(|(name, _)| *name).collect();
    for name in &names {
        let line = format!("name = \"{name}\"");
        assert_eq!(programs.matches(&line).count(), 1, "{name}");
        let program = fs::read_to_string(folder.join(format!("targets/{name}.rs")));
        assert!(program.expect("the program exists").contains(&format!("run(\"{name}\"")));
    }
    assert_eq!(programs.matches("[[bin]]").count(), names.len());
}
