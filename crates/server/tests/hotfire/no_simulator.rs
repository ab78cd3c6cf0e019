//! Verifies that the binary contains no simulator code, even though both share one build tree.

fn mentions(bytes: &[u8], name: &[u8]) -> bool {
    bytes.windows(name.len()).any(|window| window == name)
}

#[test]
fn the_binary_links_no_symbol_of_madsim() {
    let binary = std::fs::read(env!("CARGO_BIN_EXE_hotfire")).unwrap();
    // Confirm first that the names of linked crates are visible in the binary.
    assert!(mentions(&binary, b"runtime_tokio"));
    assert!(!mentions(&binary, b"madsim"));
}
