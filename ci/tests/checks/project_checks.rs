//! Runs each project check on this repository, and on a fixture that violates the check.

#![expect(clippy::disallowed_methods, reason = "the tests write their fixtures to disk")]

use std::path::{Path, PathBuf};

use ci::manifests::Workspace;
use ci::sources::{self, Source};
use ci::{
    cycles, files, folders, io_crates, layers, links, local_files, object_deletions, pure_crates,
    selects,
};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("ci/ has a parent").to_owned()
}

fn assert_none(violations: Vec<String>) {
    assert!(violations.is_empty(), "\n{}\n", violations.join("\n"));
}

fn file(module: &str, text: &str) -> Source {
    let path: Vec<String> =
        module.split("::").filter(|part| !part.is_empty()).map(str::to_owned).collect();
    Source::parse("planted", &format!("{module}.rs"), Some(path), text.to_owned())
}

/// Creates a workspace with the package `low` in a layer below the package `high`.
fn planted_workspace(low_dependencies: &str) -> Workspace {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        std::fs::create_dir_all(path.parent().expect("a file has a parent"))
            .expect("it is writable");
        std::fs::write(path, text).expect("it is writable");
    };
    write(
        "Cargo.toml",
        "[workspace]\nmembers = [\"crates/*\"]\n[workspace.metadata.layers]\n0 = [\"low\"]\n\
         1 = [\"high\"]\n[workspace.metadata.io_crates]\nmemmap2 = [\"high\"]\n\
         tokio-full = [\"high\"]\n",
    );
    let package = |name: &str, dependencies: &str| {
        format!("[package]\nname = \"{name}\"\n[dependencies]\n{dependencies}\n")
    };
    write("crates/low/Cargo.toml", &package("low", low_dependencies));
    write("crates/high/Cargo.toml", &package("high", "low.workspace = true\nmemmap2 = \"1\""));
    Workspace::read(dir.path())
}

#[test]
fn packages_depend_only_on_lower_layers() {
    assert_none(layers::violations(&Workspace::read(&root())));
}

#[test]
fn dependency_on_a_higher_layer_is_detected() {
    let found = layers::violations(&planted_workspace("high.workspace = true"));
    assert_eq!(found, ["low -> high: is not in a lower layer"]);
    assert!(layers::violations(&planted_workspace("")).is_empty());
}

#[test]
fn only_allowed_packages_depend_on_io_crates() {
    assert_none(io_crates::violations(&Workspace::read(&root())));
}

#[test]
fn disallowed_io_crate_is_detected() {
    let found = io_crates::violations(&planted_workspace(
        "memmap2 = \"1\"\ntokio = { version = \"1\", features = [\"sync\", \"net\"] }",
    ));
    assert_eq!(
        found,
        ["low -> memmap2: is not on the allow-list", "low -> tokio-full: is not on the allow-list"]
    );
    let harmless = "tokio = { version = \"1\", features = [\"sync\", \"macros\"] }";
    assert!(io_crates::violations(&planted_workspace(harmless)).is_empty());
}

/// The checks share one test, because parsing the sources takes most of their time.
#[test]
fn sources_pass_the_checks_of_imports_folders_selects_and_files() {
    let workspace = Workspace::read(&root());
    let sources = sources::all(&workspace);
    let violations = [
        cycles::violations(&sources),
        folders::violations(&workspace, &sources),
        selects::violations(&sources),
        files::violations(&sources),
        object_deletions::violations(&sources),
        ci::log_removal::violations(&sources),
        ci::acknowledgements::violations(&sources),
        local_files::violations(&sources),
    ];
    assert_none(violations.concat());
}

#[test]
fn cycle_through_a_re_export_is_detected() {
    let cyclic = [
        file("", "//! .\nmod a;\nmod b;\npub use a::A;"),
        file("a", "//! .\nuse crate::b::B;\npub struct A(B);"),
        file("b", "//! .\npub struct B(Option<Box<crate::A>>);"),
    ];
    assert_eq!(cycles::violations(&cyclic), ["planted: 2 files import each other: a, b"]);
    let straight = [
        file("", "//! .\nmod a;\nmod b;\npub use a::A;"),
        file("a", "//! .\npub struct A;"),
        file("b", "//! .\nuse super::A;\n#[cfg(test)]\nmod tests { use crate::b::*; }"),
    ];
    assert!(cycles::violations(&straight).is_empty());
}

/// Checks the folders of a package named `store` whose manifest lists `layers`.
fn folder_violations(layers: &str, files: &[(&str, &str)]) -> Vec<String> {
    let mut workspace = planted_workspace(&format!("[package.metadata.layers]\n{layers}"));
    workspace.packages[1].name = "store".into();
    let source = |&(module, text)| Source { package: "store".into(), ..file(module, text) };
    folders::violations(&workspace, &files.iter().map(source).collect::<Vec<_>>())
}

#[test]
fn folder_cycle_without_a_file_cycle_is_detected() {
    let mut files = [
        ("", "pub use top::a::low::Low;"),
        ("top", "use a::A; pub struct Shared;"),
        ("top::a", "use super::b::B;"),
        ("top::a::low", "pub struct Low;"),
        ("top::b", "use crate::Low;"),
        ("top::b::tests", "use crate::Low;"),
    ];
    assert_eq!(
        folder_violations("", &files),
        ["store/src/top: import cycle: a -> b (top::a.rs), b -> a (top::b.rs)"]
    );
    files[4].1 = "use super::Shared; #[cfg(test)] mod tests;";
    assert_none(folder_violations("", &files));
}

#[test]
fn higher_unlisted_and_missing_layers_are_detected() {
    let files = [("a", ""), ("b", ""), ("b::x", "use crate::a::A;"), ("b::y", "use super::x::X;")];
    assert_none(folder_violations("src = ['a', 'b']\n'src/b' = ['x', 'y']", &files));
    for (layers, expected) in [
        ("src = ['b', 'a']", "store/src: b imports the higher layer a (b::x.rs)"),
        ("'src/b' = ['y', 'x']", "store/src/b: y imports the higher layer x (b::y.rs)"),
        ("src = ['b']", "store/src: a has no layer"),
        ("'src/c' = ['x']", "store/src/c: x does not exist"),
    ] {
        assert_eq!(folder_violations(layers, &files), [expected]);
    }
}

#[test]
fn state_and_election_depend_on_no_runtime() {
    let lock = std::fs::read_to_string(root().join("Cargo.lock")).expect("the lock file exists");
    assert_none(pure_crates::violations(&Workspace::read(&root()), &lock));
}

#[test]
fn transitive_dependency_on_a_runtime_is_detected() {
    let check = |low_dependencies| {
        let mut workspace = planted_workspace(low_dependencies);
        workspace.packages[0].name = "state".into();
        let lock = "[[package]]\nname = 'h2'\ndependencies = ['tokio 1.0.0']\n\
                    [[package]]\nname = 'low'\ndependencies = ['h2']";
        pure_crates::violations(&workspace, lock)
    };
    assert_eq!(check("runtime = '1'"), ["state -> low -> runtime: depends on a runtime"]);
    assert_eq!(check("h2 = '1'"), ["state -> low -> h2 -> tokio: depends on a runtime"]);
    assert_none(check("[dev-dependencies]\nh2 = '1'"));
}

#[test]
fn unbiased_select_is_detected() {
    let text =
        "// select! {}\nfn f() { select! { biased; a = b =>\ntokio::select! { c = d => {} } } }";
    assert_eq!(
        selects::violations(&[file("a", text)]),
        ["a.rs:3: select! does not start with `biased;`"]
    );
}

#[test]
fn missing_module_docs_and_disabled_tests_are_detected() {
    let planted = [
        file("bare", "fn f() {}\n"),
        file("quiet", &format!("//! .\n{}]\nfn f() {{}}\n", concat!("#[", "ignore"))),
        file("good", "//! .\nfn f() {}\n"),
    ];
    let found = files::violations(&planted);
    assert_eq!(found.len(), 2, "{found:#?}");
    assert!(found[0].contains("does not begin"), "{found:#?}");
    assert!(found[1].contains("does not run"), "{found:#?}");
}

#[test]
fn second_module_that_removes_log_records_is_detected() {
    let planted = file("clean", "async fn tidy() { disk.remove_file(segment).await; }");
    let found = ci::log_removal::violations(&[Source { package: "store".into(), ..planted }]);
    assert_eq!(found.len(), 1, "{found:?}");
}

#[test]
fn acknowledgement_outside_the_commit_folder_is_detected() {
    let count = |path: &str, statement: &str| {
        let path = format!("crates/broker/src/{path}");
        let planted = file("planted", &format!("async fn serve() {{ {statement} }}"));
        ci::acknowledgements::violations(&[Source { path, ..planted }]).len()
    };
    for statement in [
        "service.store.admit();",
        "store.state_appender();",
        "store.acknowledgeable().wait(end).await?;",
        "select! { biased; _ = store.acknowledgeable().wait(end) => {} }",
        "ha.is_replicated(end);",
        "let _ = log.submit(changes).await?;",
        "let _unused = leader.log.wait(ticket).await?;",
        "_ = log.submit(changes).await?;",
        "drop(log.submit(changes).await?);",
        "append::write(writer, messages, then).await.map(drop)",
        "Written::up_to(end).wait(replica).await.map(|_| ())",
        "clock.timeout(limit, log.wait(ticket)).await.is_ok()",
        "if let Err(refusal) = log.submit(changes).await {}",
        "match log.submit(changes).await { Ok(_) => {} Err(refusal) => {} }",
    ] {
        assert_eq!(count("services/planted.rs", statement), 1, "{statement}");
        assert_eq!(count("commit/planted.rs", statement), 0, "{statement}");
    }
    for statement in [
        "connection.admit()?;",
        "log.submit(changes).await?.confirm(log).is_ok()",
        "let _ = log.catch_up().await;",
        "if let Ok(committed) = log.wait(ticket).await {}",
    ] {
        assert_eq!(count("services/planted.rs", statement), 0, "{statement}");
    }
    // An exception covers only its own method.
    assert_eq!(count("node/jobs.rs", "store.acknowledgeable(); store.admit();"), 1);
}

#[test]
fn markdown_links_resolve() {
    assert_none(links::violations(&root()));
}

#[test]
fn broken_links_and_anchors_are_detected() {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let write = |name, text| std::fs::write(dir.path().join(name), text).expect("it is writable");
    write("b.md", "# `kill -9`, [twice](a.md)\n## Same\n## Same\n## 快速开始\n```\n# Code\n```\n");
    write(
        "a.md",
        "[ok](b.md#kill--9-twice) [ok](b.md#same-1 \"title\") [ok](/b.md#快速开始) [ok](https://a/b)\n\
         `[code](gone.md)` [`file`](gone.md) [anchor](b.md#code) [self](#same)\n\
         ```\n[code](gone.md)\n```\n<img src=\"gone.png\">\n[label]: gone.txt\n",
    );
    assert_eq!(
        links::violations(dir.path()),
        [
            "a.md:2: gone.md: no such file",
            "a.md:2: b.md#code: no such anchor",
            "a.md:2: #same: no such anchor",
            "a.md:6: gone.png: no such file",
            "a.md:7: gone.txt: no such file",
        ]
    );
}

#[test]
fn deletion_of_an_object_outside_its_module_is_detected() {
    let count = |name: &str| {
        let path = format!("crates/broker/src/services/tier/{name}.rs");
        let text = "fn clean() { bucket.delete_object(key); }".to_owned();
        object_deletions::violations(&[Source::parse("broker", &path, None, text)]).len()
    };
    assert_eq!(["collector", "deletion"].map(count), [1, 0]);
}

#[test]
fn path_of_a_local_file_outside_its_module_is_detected() {
    let count = |name: &str, string: &str| {
        let path = format!("crates/ha/src/{name}.rs");
        let text = format!("const TEXT: &str = {string:?};");
        local_files::violations(&[Source::parse("ha", &path, Some(vec![name.into()]), text)]).len()
    };
    assert_eq!(count("pair", "epochs.json"), 1);
    assert_eq!(count("pair", "{root}/config/lastRun.json"), 1);
    assert_eq!(count("pair", "failed to read epochs.json"), 0);
    assert_eq!(count("local_files", "epochs.json"), 0);
}
