//! Checks that the allocator leaves huge pages available to the store.

use super::Standalone;

/// Returns the line of a process's status that shows whether it can use huge pages.
fn huge_page_status(process: &str) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    status.lines().find(|line| line.starts_with("THP_enabled:")).map(str::to_owned)
}

#[test]
fn server_can_use_huge_pages_like_other_processes() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    assert_eq!(huge_page_status(&server.child.id().to_string()), huge_page_status("self"));
}
