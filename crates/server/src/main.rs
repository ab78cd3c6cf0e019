//! The `hotfire` binary. The command line is implemented in the library.

#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The commit of this build. Outside a Git repository, it is empty unless `HOTFIRE_COMMIT` is set.
const COMMIT: &str = match option_env!("HOTFIRE_COMMIT") {
    Some(commit) => commit,
    None => {
        git_version::git_version!(args = ["--always", "--abbrev=8", "--exclude=*"], fallback = "")
    }
};

fn main() -> std::process::ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if cfg!(target_feature = "crt-static") {
        use_built_in_name_services();
    }
    #[cfg(target_os = "linux")]
    allow_huge_pages();
    protocol::build::set_commit(COMMIT);
    hotfire::run_cli()
}

/// Allows the huge pages that the store requests for its buffers and mappings.
///
/// With the feature `no_thp`, mimalloc requests none for the heap, but it also disables them for the
/// whole process and its children.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "Linux offers this setting only as a system call")]
fn allow_huge_pages() {
    const ZERO: libc::c_ulong = 0;
    // SAFETY: this option takes only integers. If the call fails, the process uses small pages.
    unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, ZERO, ZERO, ZERO, ZERO) };
}

/// Restricts glibc's host and user lookups to the services that are linked into a static binary.
///
/// Otherwise glibc loads the other modules in `/etc/nsswitch.conf`, such as `myhostname` or `sss`.
/// Those modules load the host's glibc, whose version can differ and crash the process.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "glibc offers this setting only as a C function")]
fn use_built_in_name_services() {
    use std::ffi::{c_char, c_int};

    // Declared in <nss.h>.
    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }

    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both arguments are static C strings, and no other thread exists yet.
        if unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) } != 0 {
            eprintln!("failed to configure the {database:?} lookup; /etc/nsswitch.conf applies");
        }
    }
}
