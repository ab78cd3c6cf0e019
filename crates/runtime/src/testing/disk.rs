//! Conformance tests for [`Disk`]: directories, small files and locks.

use std::fmt::Debug;
use std::io::{self, ErrorKind};

use crate::{Disk, Entry, EntryKind};

pub(super) async fn suite(disk: &Disk) {
    small_files(disk).await;
    names(disk).await;
    directories(disk).await;
    missing_paths_return_not_found(disk).await;
    entries_of_the_wrong_kind_are_rejected(disk).await;
    only_paths_below_the_root(disk).await;
    one_lock_at_a_time(disk).await;
    a_copy_has_another_identity(disk).await;
    space(disk);
    assert_eq!(disk.boot_id(), disk.boot_id(), "the boot id changed without a reboot");
    assert!(disk.boot_id().is_some_and(|id| !id.is_empty()), "the boot id is missing");
    pinning_does_not_change_memory(disk);
}

/// Returns the kind of the expected error, and panics if `result` is a success.
pub(super) fn error_kind<T: Debug>(result: io::Result<T>, what: &str) -> ErrorKind {
    match result {
        Ok(value) => panic!("{what}: unexpectedly succeeded with {value:?}"),
        Err(error) => error.kind(),
    }
}

fn file(name: &str, len: u64) -> Entry {
    Entry { name: name.to_owned(), kind: EntryKind::File, len }
}

fn directory(name: &str) -> Entry {
    Entry { name: name.to_owned(), kind: EntryKind::Directory, len: 0 }
}

async fn small_files(disk: &Disk) {
    disk.create_dir("small").await.expect("create a directory");
    disk.write("small/a", b"a longer first text").await.expect("write");
    assert_eq!(disk.read("small/a").await.expect("read"), "a longer first text");
    disk.write("small/a", b"short").await.expect("write again");
    assert_eq!(
        disk.read("small/a").await.expect("read"),
        "short",
        "the old contents were not truncated"
    );
    disk.sync_file("small/a").await.expect("sync the file");
    disk.sync_dir("small").await.expect("sync the directory");

    disk.replace("small/b", b"first").await.expect("replace a missing file");
    disk.replace("small/b", b"").await.expect("replace with empty contents");
    assert_eq!(disk.read("small/b").await.expect("read"), "");
    let listed = disk.list("small").await.expect("list");
    assert_eq!(listed, [file("a", 5), file("b", 0)], "replace left temporary files");
    disk.write("in-the-root", b"x").await.expect("write in the root");
    disk.sync_dir("").await.expect("sync the root");
    disk.remove_file("in-the-root").await.expect("remove from the root");
}

async fn names(disk: &Disk) {
    disk.create_dir("names").await.expect("create a directory");
    for name in ["names/b", "names/a", "names/0010", "names/0009"] {
        disk.write(name, name.as_bytes()).await.expect("write");
    }
    let listed: Vec<String> =
        disk.list("names").await.expect("list").into_iter().map(|entry| entry.name).collect();
    assert_eq!(listed, ["0009", "0010", "a", "b"], "not sorted");

    disk.rename("names/a", "names/c").await.expect("rename");
    assert_eq!(disk.read("names/c").await.expect("read the new name"), "names/a");
    assert_eq!(error_kind(disk.read("names/a").await, "the old name"), ErrorKind::NotFound);
    disk.rename("names/c", "names/b").await.expect("rename onto another");
    assert_eq!(disk.read("names/b").await.expect("read"), "names/a", "the old content stayed");

    disk.remove_file("names/b").await.expect("remove");
    assert_eq!(error_kind(disk.read("names/b").await, "read a removed file"), ErrorKind::NotFound);
    let again = disk.remove_file("names/b").await;
    assert_eq!(error_kind(again, "remove it again"), ErrorKind::NotFound);
}

async fn directories(disk: &Disk) {
    disk.create_dir("deep/er/est").await.expect("create with missing parents");
    disk.create_dir("deep/er/est").await.expect("create an existing directory");
    disk.write("deep/er/file", b"1234").await.expect("write");
    let listed = disk.list("deep/er").await.expect("list");
    assert_eq!(listed, [directory("est"), file("file", 4)]);
    assert_eq!(disk.list("nowhere").await.expect("list a missing directory"), []);

    let full = disk.remove_dir("deep/er").await;
    assert_eq!(error_kind(full, "remove a full directory"), ErrorKind::DirectoryNotEmpty);
    disk.remove_file("deep/er/file").await.expect("remove");
    disk.remove_dir("deep/er/est").await.expect("remove an empty directory");
    disk.remove_dir("deep/er").await.expect("remove the parent");
    assert_eq!(disk.list("deep").await.expect("list"), []);
}

async fn missing_paths_return_not_found(disk: &Disk) {
    assert_eq!(error_kind(disk.read("no").await, "read"), ErrorKind::NotFound);
    assert_eq!(error_kind(disk.sync_file("no").await, "sync"), ErrorKind::NotFound);
    assert_eq!(error_kind(disk.rename("no", "nor").await, "rename"), ErrorKind::NotFound);
    assert_eq!(error_kind(disk.remove_dir("no").await, "remove_dir"), ErrorKind::NotFound);
    let nowhere = disk.write("no/file", b"x").await;
    assert_eq!(error_kind(nowhere, "write into a missing directory"), ErrorKind::NotFound);
}

async fn entries_of_the_wrong_kind_are_rejected(disk: &Disk) {
    for (what, result) in [
        ("list a file", disk.list("small/a").await.map(drop)),
        ("walk a file", disk.walk("small/a").await.map(drop)),
        ("walk a file tolerantly", disk.walk_tolerant("small/a", |_| false).await.map(drop)),
        ("list below a file", disk.list("small/a/below").await.map(drop)),
        ("read below a file", disk.read("small/a/below").await.map(drop)),
        ("create a directory over a file", disk.create_dir("small/a").await),
        ("create a directory below a file", disk.create_dir("small/a/below").await),
        ("remove a file as a directory", disk.remove_dir("small/a").await),
    ] {
        assert_eq!(error_kind(result, what), ErrorKind::NotADirectory, "{what}");
    }
    for (what, result) in [
        ("read a directory", disk.read("small").await.map(drop)),
        ("write a directory", disk.write("small", b"x").await),
        ("open a directory as a segment", disk.open_segment("small").await.map(drop)),
        ("open a directory as a sparse file", disk.open_sparse("small").await.map(drop)),
        ("remove a directory as a file", disk.remove_file("small").await),
        ("rename a file onto a directory", disk.rename("small/a", "names").await),
    ] {
        assert_eq!(error_kind(result, what), ErrorKind::IsADirectory, "{what}");
    }
}

async fn only_paths_below_the_root(disk: &Disk) {
    assert_eq!(disk.read("./small//a").await.expect("read an unnormalized path"), "short");
    for path in ["../out", "/out", "small/../../out"] {
        let result = disk.write(path, b"x").await;
        assert_eq!(error_kind(result, path), ErrorKind::InvalidInput, "{path}");
    }
}

async fn a_copy_has_another_identity(disk: &Disk) {
    let identity = || async {
        disk.identity("small/id").await.expect("query an identity").expect("an identity")
    };
    let encode = |identity: Option<String>| Ok(identity.unwrap_or_default().into_bytes());
    disk.replace_with_identity("small/id", encode).await.expect("replace");
    let recorded = disk.read("small/id").await.expect("read");
    assert_eq!(recorded, identity().await, "a write or a rename changed the identity");
    disk.replace("small/id", &recorded).await.expect("replace the file with a copy");
    assert_ne!(recorded, identity().await, "a copy has the same identity");
    assert_eq!(
        error_kind(disk.identity("small/none").await, "a missing file"),
        ErrorKind::NotFound
    );
}

async fn one_lock_at_a_time(disk: &Disk) {
    let none = disk.lock_holder("lock").await.expect("query a missing lock");
    assert_eq!(none, None);
    let held = disk.lock("lock").await.expect("take the lock");
    let holder = disk.lock_holder("lock").await.expect("query a held lock");
    assert!(holder.is_some_and(|holder| !holder.is_empty()));
    let second = disk.lock("lock").await.map(|_| "a second lock");
    assert_eq!(error_kind(second, "lock it again"), ErrorKind::WouldBlock);
    drop(held);
    drop(disk.lock("lock").await.expect("take the released lock"));

    disk.create_dir("locked").await.expect("create a directory");
    let held = disk.lock("locked").await.expect("take the lock of a directory");
    let second = disk.lock("locked").await.map(|_| "a second lock");
    assert_eq!(error_kind(second, "lock the directory again"), ErrorKind::WouldBlock);
    drop(held);
    drop(disk.lock("locked").await.expect("take the released directory lock"));
}

fn space(disk: &Disk) {
    let space = disk.space().expect("query the space");
    assert!(space.total > 0 && space.available <= space.total, "{space:?}");
    let below = disk.space_at("small/not/there").expect("query the space of a missing path");
    assert_eq!(below.total, space.total, "one file system");
}

fn pinning_does_not_change_memory(disk: &Disk) {
    let bytes = vec![7; 8 << 10];
    // Pinning may not be permitted for this user.
    let _ = disk.pin_memory(&bytes);
    assert!(bytes.iter().all(|byte| *byte == 7));
}
