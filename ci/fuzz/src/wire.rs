//! Runs the assertions of `crates/protocol/tests/wire/any_bytes.rs` on inputs from libFuzzer.

#![no_main]

#[path = "../../../crates/protocol/tests/wire/any_bytes.rs"]
mod any_bytes;

libfuzzer_sys::fuzz_target!(|input: &[u8]| any_bytes::feed(input));
