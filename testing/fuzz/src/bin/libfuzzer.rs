//! The runner for `cargo fuzz`. The variable `FUZZ_TARGET` names the target.

#![no_main]

use std::sync::LazyLock;

use fuzz::{TARGETS, Target};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    TARGETS.iter().find(|target| target.name == name).expect("set FUZZ_TARGET to a target of README.md")
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| (TARGET.run)(data));
