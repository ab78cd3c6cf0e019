//! Checks that the tests and `cargo sim-dev` reuse the libraries that `cargo run` has compiled.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns the packages that Cargo compiles for `arguments`, each with its enabled features.
fn compiled_packages(arguments: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--frozen", "--prefix=none", "--format={p} with the features [{f}]"])
        .args(arguments)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).unwrap();
    tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Asserts that the tests compile each of `packages` with the same features.
fn assert_shared_with_tests(packages: &BTreeSet<String>) {
    assert!(packages.iter().any(|package| package.starts_with("broker ")), "{packages:#?}");
    let for_tests = compiled_packages(&["--workspace"]);
    let compiled_twice: Vec<_> = packages.difference(&for_tests).collect();
    assert!(
        compiled_twice.is_empty(),
        "the tests enable more features of these packages; add them to \
         crates/shared-features/Cargo.toml: {compiled_twice:#?}"
    );
}

#[test]
fn tests_reuse_the_build_of_the_server() {
    assert_shared_with_tests(&compiled_packages(&["--package=hotfire", "--edges=no-dev"]));
}

#[test]
fn first_seed_reuses_the_build_of_the_tests() {
    let mut packages = compiled_packages(&[
        "--package=sim-runner",
        "--features=shared-features",
        "--edges=no-dev",
        // The runner's allocator keeps huge pages, and no package of the product needs madsim.
        "--prune=mimalloc",
        "--prune=madsim",
    ]);
    packages.retain(|package| !package.starts_with("sim-runner "));
    assert_shared_with_tests(&packages);
}
