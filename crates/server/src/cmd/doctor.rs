//! `hotfire doctor`: checks the operating system, the addresses and the cluster security of a
//! broker, and suggests fixes. It changes nothing.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use broker::{AuthFailure, BrokerConfig};
use clap::Args;
use runtime::{DiskSpace, Runtime};
use runtime_tokio::{TokioRuntime, clock_is_synchronised, machine, raise_open_files};
use serde_json::json;

use crate::cmd::exposed_files::{self, StoreDirectories};
use crate::cmd::io_scheduler;
use crate::config::address::{self, namesrv_addresses};
use crate::config::auth;
use crate::config::broker::{Endpoints, broker_config};
use crate::config::cluster::unauthenticated_traffic;
use crate::config::machine::ThisMachine;
use crate::config::paths::{data_dir, store_paths};
use crate::config::{self, ConfigArgs, Role};
use crate::failure::Failure;
use crate::node::namesrv_security::{self, NamesrvSecurity};
use crate::node::tls;
use crate::term::colour::Colours;
use crate::term::output;

/// An open-file limit that is high enough for ConsumeQueue files and connections.
const OPEN_FILES_WANTED: u64 = 65_536;
/// The number of memory mappings that the process needs in addition to the CommitLog segments.
const OTHER_MAPS: u64 = 1_000;
/// Above this swappiness, the kernel swaps out the broker's memory in favour of the page cache.
const SWAPPINESS_MAX: u64 = 10;
/// The value of `vm.overcommit_memory` that disables overcommit.
const OVERCOMMIT_NEVER: u64 = 2;
/// The minimum free space, in CommitLog segments.
const SEGMENTS_FREE_MIN: u64 = 2;
/// The timeout for connecting to a broker or name server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `doctor`.
#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// Check these name servers, separated by semicolons [default: namesrvAddr, then $NAMESRV_ADDR]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Check this store directory (RocketMQ's storePathRootDir) [default: ./hotfire-data]
    #[arg(long, value_name = "DIR")]
    pub(crate) data: Option<PathBuf>,
    /// Print one JSON object per check
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
}

/// The outcome of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Good,
    /// The broker works, but with reduced performance or safety.
    Poor,
    /// Messages can be rejected or lost, or clients cannot connect.
    Bad,
    /// The information is unavailable.
    Unknown,
}

impl Verdict {
    fn word(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Poor => "poor",
            Self::Bad => "bad",
            Self::Unknown => "unknown",
        }
    }
}

/// The result of one check.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    what: String,
    verdict: Verdict,
    found: String,
    /// The suggested fix, as a shell command where possible.
    cure: Option<String>,
}

impl Finding {
    fn new(what: impl Into<String>, verdict: Verdict, found: impl Into<String>) -> Self {
        Self { what: what.into(), verdict, found: found.into(), cure: None }
    }

    fn cure(mut self, cure: impl Into<String>) -> Self {
        self.cure = Some(cure.into());
        self
    }
}

/// Runs all checks for the broker that the settings describe, and prints the results.
pub(crate) async fn run(args: DoctorArgs) -> Result<(), Failure> {
    let settings = config::load(Role::Broker, args.config.file.as_deref(), &args.config.set)?;
    let data = data_dir(args.data, &settings)?;
    let configured = settings.text("namesrvAddr");
    let namesrv = match args.namesrv {
        None if !configured.is_empty() => address::list(&configured)
            .map_err(|wrong| settings.refuse("namesrvAddr", &format!("{configured}: {wrong}")))?,
        flag => namesrv_addresses(flag)?,
    };
    let endpoints = Endpoints { listen: None, host_default: "0.0.0.0", namesrv: namesrv.clone() };
    let mut broker = broker_config(&settings, endpoints, &ThisMachine)?;
    auth::configure(&mut broker, &settings, args.config.file.as_deref(), &data)?;
    let paths = store_paths(&settings, &data)?;
    let log = paths.commit_log.map_or_else(|| data.join("commitlog"), PathBuf::from);
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let log = absolute(&log);
    let runtime = TokioRuntime::open_with(Path::new("."), std::slice::from_ref(&log))
        .map_err(|error| Failure::from_error("failed to inspect this machine", &error))?;

    let space = runtime.disk.space_at(&log.to_string_lossy());
    let segment = broker.store.segment_size;
    let limits = &broker.store.retention;
    let advertised = broker.advertise.clone().unwrap_or_else(|| broker.listen.clone());
    let mut findings =
        vec![platform(), memory(machine::memory_bytes()), open_files(raise_open_files())];
    if cfg!(target_os = "linux") {
        findings.extend([
            maps(kernel_number("vm/max_map_count"), &space, segment),
            swappiness(kernel_number("vm/swappiness"), std::fs::read_to_string("/proc/swaps")),
            overcommit(kernel_number("vm/overcommit_memory")),
            scheduler(io_scheduler::of(&log)),
        ]);
    }
    findings.extend([
        file_system(&log, machine::file_system_type(&log), machine::ignores_case(&log)),
        free_space(&space, segment, limits.disk_used_max_percent, limits.disk_warning_percent),
        clock(clock_is_synchronised()),
        advertised_address(&advertised, connects(&runtime, &advertised).await),
    ]);
    let secrets = exposed_files::secret_files(
        &settings,
        args.config.file.as_deref(),
        broker.acl_file.as_deref(),
    );
    findings.push(file_permissions(
        &StoreDirectories { root: &absolute(&data), commit_log: &log },
        &secrets,
    ));
    // Without ACL or a secret, the operator has chosen an open cluster.
    let mut secured = None;
    if broker.acl_file.is_some() || broker.cluster_secret.is_some() {
        findings.push(cluster_traffic(&broker));
        config::tls::TlsSources::for_server(&settings)?.read().map_err(|error| {
            Failure::from(error).remedy(
                "run `hotfire doctor` in the broker's working directory, or correct the setting",
            )
        })?;
        let tls = tls::start(&runtime, &settings, &args.config)?;
        secured = Some(tls::over(&tls, runtime.clone(), &[]));
    }
    for name in namesrv {
        // TLS accepts a certificate for a shared name only if it has resolved that name.
        let net = &secured.as_ref().unwrap_or(&runtime).net;
        let servers = remoting::resolve_servers(net, &name).await;
        for address in servers.unwrap_or_else(|_| vec![name]) {
            let connected = connects(&runtime, &address).await;
            let is_reachable = connected.is_ok();
            findings.push(name_server(&address, connected));
            if let Some(runtime) = secured.as_ref().filter(|_| is_reachable) {
                let secret = broker.cluster_secret.as_ref();
                let security = namesrv_security::query(runtime, &address, secret).await;
                findings.push(name_server_security(&address, security));
            }
        }
    }
    let text = match args.json {
        true => findings.iter().map(as_json).collect(),
        false => render(&findings, Colours::of_stdout()),
    };
    output::write(text.as_bytes())?;
    match findings.iter().any(|finding| finding.verdict == Verdict::Bad) {
        true => Err(Failure::already_reported()),
        false => Ok(()),
    }
}

fn as_json(finding: &Finding) -> String {
    let Finding { what, verdict, found, cure } = finding;
    json!({ "what": what, "verdict": verdict.word(), "found": found, "cure": cure }).to_string()
        + "\n"
}

/// Returns the display name of a check. The names in JSON output are kept stable for scripts.
fn label(what: &str) -> &str {
    match what {
        "memory promises" => "memory overcommit",
        "address for clients" => "advertised address",
        other => other,
    }
}

fn render(findings: &[Finding], colours: Colours) -> String {
    let width = |text: fn(&Finding) -> &str| {
        findings.iter().map(|finding| text(finding).chars().count()).max().unwrap_or(0)
    };
    let (words, names) =
        (width(|finding| finding.verdict.word()), width(|finding| label(&finding.what)));
    let mut text = String::new();
    for Finding { what, verdict, found, cure } in findings {
        let colour = match verdict {
            Verdict::Good => colours.green,
            Verdict::Poor => colours.yellow,
            Verdict::Bad => colours.red,
            Verdict::Unknown => colours.dim,
        };
        let (word, what) = (verdict.word(), label(what));
        text.push_str(&format!("{colour}{word:words$}{}  {what:names$}  {found}\n", colours.off));
        if let Some(cure) = cure {
            text.push_str(&format!("{:words$}  {:names$}  → {cure}\n", "", ""));
        }
    }
    text
}

/// Reads a numeric kernel setting from `/proc/sys`.
fn kernel_number(name: &str) -> io::Result<u64> {
    let text = std::fs::read_to_string(Path::new("/proc/sys").join(name))?;
    text.trim().parse().map_err(io::Error::other)
}

fn unknown(what: &str, error: &io::Error) -> Finding {
    Finding::new(what, Verdict::Unknown, format!("failed to read the value: {error}"))
}

/// Checks that other users can read neither the store nor the files with secrets.
fn file_permissions(store: &StoreDirectories<'_>, secrets: &[PathBuf]) -> Finding {
    let what = "file permissions";
    match exposed_files::find(store, secrets) {
        None => Finding::new(what, Verdict::Good, "other users can read no messages or secrets"),
        Some((paths, command)) => {
            let found = format!("every local user can read messages or secrets in {paths}");
            Finding::new(what, Verdict::Poor, found).cure(command)
        }
    }
}

/// Reports the operating system, the CPU and the page size, and whether the build is portable.
fn platform() -> Finding {
    use std::env::consts::{ARCH, OS};
    let found = format!("{OS} on {ARCH} with {} KiB pages", machine::page_size() >> 10);
    if !machine::IS_PORTABLE {
        return Finding::new("platform", Verdict::Good, found);
    }
    let found = format!("{found}; this build reserves no disk space and has no direct I/O");
    Finding::new("platform", Verdict::Poor, found).cure("use the default Linux build in production")
}

/// Reports the memory available to the process, which includes the effect of cgroup limits.
fn memory(bytes: Option<u64>) -> Finding {
    let what = "memory";
    match bytes {
        Some(bytes) => {
            let found = format!("{} MiB for this process", text::grouped(bytes >> 20));
            Finding::new(what, Verdict::Good, found)
        }
        None => Finding::new(what, Verdict::Unknown, "failed to query the memory size"),
    }
}

/// Checks the open-file limit. Servers raise the soft limit to the hard limit, so only the hard
/// limit matters.
fn open_files(limit: io::Result<u64>) -> Finding {
    let what = "open files";
    match limit {
        Err(error) => unknown(what, &error),
        Ok(limit) if limit >= OPEN_FILES_WANTED => {
            Finding::new(what, Verdict::Good, format!("limit is {limit}"))
        }
        Ok(limit) => {
            let found = format!("limit is {limit}, shared by ConsumeQueue files and connections");
            Finding::new(what, Verdict::Poor, found).cure(match cfg!(target_os = "macos") {
                true => "sudo sysctl -w kern.maxfiles=524288 kern.maxfilesperproc=262144",
                false => {
                    "set LimitNOFILE=1048576 in the systemd unit, or run ulimit -Hn 1048576 as root"
                }
            })
        }
    }
}

/// Checks that `vm.max_map_count` allows one mapping per CommitLog segment on a full disk.
fn maps(limit: io::Result<u64>, space: &io::Result<DiskSpace>, segment: u64) -> Finding {
    let what = "memory maps";
    let needed = space.as_ref().map_or(0, |space| space.total / segment.max(1)) + OTHER_MAPS;
    match limit {
        Err(error) => unknown(what, &error),
        Ok(limit) if limit >= needed => Finding::new(
            what,
            Verdict::Good,
            format!("limit is {limit}; a full disk needs {needed}"),
        ),
        Ok(limit) => {
            let found = format!("limit is {limit}, but a full disk needs {needed}");
            let wanted = needed.next_power_of_two();
            Finding::new(what, Verdict::Bad, found)
                .cure(format!("sysctl -w vm.max_map_count={wanted}"))
        }
    }
}

fn swappiness(set: io::Result<u64>, swaps: io::Result<String>) -> Finding {
    let what = "swapping";
    // The first line of `/proc/swaps` is a header.
    if swaps.is_ok_and(|swaps| swaps.lines().count() <= 1) {
        return Finding::new(what, Verdict::Good, "this machine has no swap space");
    }
    match set {
        Err(error) => unknown(what, &error),
        Ok(set) if set <= SWAPPINESS_MAX => {
            Finding::new(what, Verdict::Good, format!("vm.swappiness is {set}"))
        }
        Ok(set) => {
            let found =
                format!("vm.swappiness is {set}, so the broker's memory may be swapped out");
            Finding::new(what, Verdict::Poor, found).cure("sysctl -w vm.swappiness=1")
        }
    }
}

fn overcommit(set: io::Result<u64>) -> Finding {
    let what = "memory promises";
    match set {
        Err(error) => unknown(what, &error),
        Ok(OVERCOMMIT_NEVER) => {
            let found =
                "vm.overcommit_memory is 2, so allocations can fail while memory is still free";
            Finding::new(what, Verdict::Poor, found).cure("sysctl -w vm.overcommit_memory=0")
        }
        Ok(set) => Finding::new(what, Verdict::Good, format!("vm.overcommit_memory is {set}")),
    }
}

fn scheduler(found: io::Result<(String, PathBuf)>) -> Finding {
    let what = "I/O scheduler";
    match found {
        Err(error) => unknown(what, &error),
        Ok((name, file)) if name == "bfq" => {
            Finding::new(what, Verdict::Poor, "bfq, which can delay an fsync")
                .cure(format!("echo mq-deadline > {}", file.display()))
        }
        Ok((name, _)) => Finding::new(what, Verdict::Good, name),
    }
}

/// Checks the file system of the CommitLog directory `log`, given its type.
fn file_system(log: &Path, kind: io::Result<String>, ignores_case: bool) -> Finding {
    let what = "file system";
    let kind = match kind {
        Ok(kind) => kind,
        Err(error) => return unknown(what, &error),
    };
    let cure = match cfg!(target_os = "macos") {
        true => "put storePathRootDir on a local, case-sensitive APFS volume",
        false => "put storePathRootDir on a local ext4 or xfs file system",
    };
    let found = format!("{} is on {kind}", log.display());
    let (verdict, problem) = match kind.as_str() {
        "tmpfs" | "ramfs" => (Verdict::Bad, "so a reboot loses all messages"),
        "ext4" | "xfs" | "btrfs" | "zfs" | "f2fs" | "ext3" | "apfs" => match ignores_case {
            true => (Verdict::Poor, "where topic and group names must differ in more than case"),
            false => return Finding::new(what, Verdict::Good, found),
        },
        _ => (Verdict::Poor, "where fsync may not guarantee durability"),
    };
    Finding::new(what, verdict, format!("{found}, {problem}")).cure(cure)
}

fn free_space(
    space: &io::Result<DiskSpace>,
    segment: u64,
    cleaned_at: u64,
    refused_at: u64,
) -> Finding {
    let what = "free space";
    let space = match space {
        Ok(space) => space,
        Err(error) => return unknown(what, error),
    };
    let used = space.total.saturating_sub(space.available) * 100 / space.total.max(1);
    let free = space.available as f64 / f64::from(1 << 30);
    let found = format!("{free:.1} GiB free, {used} % used");
    let cure = "free up space, or move storePathRootDir to a larger disk";
    if used >= refused_at {
        let found = format!("{found}; `hotfire broker` rejects sends at {refused_at} %");
        Finding::new(what, Verdict::Bad, found).cure(cure)
    } else if space.available < SEGMENTS_FREE_MIN * segment {
        let found = format!("{found}; less than two CommitLog segments fit");
        Finding::new(what, Verdict::Bad, found)
            .cure(format!("{cure}, or reduce mappedFileSizeCommitLog"))
    } else if used >= cleaned_at {
        let found = format!(
            "{found}; at {cleaned_at} %, expired messages are deleted without waiting for \
             deleteWhen"
        );
        Finding::new(what, Verdict::Poor, found).cure(cure)
    } else {
        Finding::new(what, Verdict::Good, found)
    }
}

fn clock(synchronised: io::Result<bool>) -> Finding {
    let what = "clock";
    match synchronised {
        Err(error) => unknown(what, &error),
        Ok(true) => Finding::new(what, Verdict::Good, "synchronized by a time service"),
        Ok(false) => {
            let found = "not synchronized, so clock drift shifts the delivery of delayed messages";
            Finding::new(what, Verdict::Poor, found).cure("timedatectl set-ntp true, or run chrony")
        }
    }
}

/// Tests whether `address` accepts TCP connections.
async fn connects(runtime: &Runtime, address: &str) -> io::Result<()> {
    runtime.net.connect(address, CONNECT_TIMEOUT).await.map(drop)
}

/// Checks that the advertised address is reachable from other machines and accepts connections.
fn advertised_address(address: &str, connected: io::Result<()>) -> Finding {
    let what = "address for clients";
    let ip = address.parse::<SocketAddr>().map(|address| address.ip());
    if ip.as_ref().is_ok_and(IpAddr::is_loopback) {
        let found = format!("{address}, which only clients on this machine can reach");
        let cure = "set brokerIP1 to an address that clients can reach";
        return Finding::new(what, Verdict::Bad, found).cure(cure);
    }
    match connected {
        Ok(()) => Finding::new(what, Verdict::Good, format!("{address} accepts connections")),
        Err(error) => {
            let found = format!("failed to connect to {address}: {error}");
            Finding::new(what, Verdict::Unknown, found).cure(
                "start the broker and check again; if it is running, open the port or set \
                 brokerIP1",
            )
        }
    }
}

fn name_server(address: &str, connected: io::Result<()>) -> Finding {
    let what = "name server";
    match connected {
        Ok(()) => Finding::new(what, Verdict::Good, format!("{address} accepts connections")),
        Err(error) => Finding::new(what, Verdict::Bad, format!("{address}: {error}"))
            .cure("start the name server with `hotfire namesrv`, or correct namesrvAddr"),
    }
}

/// Checks that the broker enforces a cluster secret.
fn cluster_traffic(broker: &BrokerConfig) -> Finding {
    let what = "cluster traffic";
    match unauthenticated_traffic(broker) {
        Some(open) => Finding::new(what, Verdict::Poor, open.problem).cure(open.remedy),
        None => Finding::new(what, Verdict::Good, "clusterSecret is enforced"),
    }
}

/// Checks that a name server authenticates brokers and authorizes administrative writes.
fn name_server_security(address: &str, security: Result<NamesrvSecurity, String>) -> Finding {
    let what = "name server access";
    let security = match security {
        Ok(security) => security,
        Err(cause) => {
            return Finding::new(
                what,
                Verdict::Unknown,
                format!("failed to query {address}: {cause}"),
            );
        }
    };
    let rejects_broker = match security.authentication {
        Err(AuthFailure::Mismatch) => true,
        Err(AuthFailure::Missing) => security.enforces_secret,
        Ok(()) => false,
    };
    if rejects_broker {
        let found = format!("this broker does not have the clusterSecret of {address}");
        return Finding::new(what, Verdict::Bad, found)
            .cure("set the same clusterSecret on all brokers and name servers");
    }
    let checks = [
        (security.enforces_secret, "register brokers", "an enforced clusterSecret"),
        (security.has_acl, "delete routes", "aclEnable=true"),
    ];
    let (open, settings): (Vec<_>, Vec<_>) =
        checks.iter().filter(|(is_closed, ..)| !is_closed).map(|check| (check.1, check.2)).unzip();
    if open.is_empty() {
        return Finding::new(what, Verdict::Good, format!("{address} authenticates all writes"));
    }
    Finding::new(what, Verdict::Poor, format!("any peer can {} on {address}", open.join(" and ")))
        .cure(format!("configure the name server with {}", settings.join(" and ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn checks_give_the_expected_verdicts() {
        use Verdict::{Bad, Good, Poor, Unknown};
        let lost = || io::Error::other("no");
        let disk = |total: u64, available: u64| {
            Ok(DiskSpace { total: total * GIB, available: available * GIB })
        };
        let swap = || Ok("Filename Type\n/swapfile file\n".to_owned());
        let space = |disk| free_space(&disk, GIB, 75, 90).verdict;
        let on = |kind: &str, ignores_case| {
            file_system(Path::new("/store"), Ok(kind.to_owned()), ignores_case).verdict
        };
        for (found, expected) in [
            (on("ext4", false), Good),
            (on("apfs", false), Good),
            (on("apfs", true), Poor),
            (on("nfs4", false), Poor),
            (on("tmpfs", false), Bad),
            (memory(None).verdict, Unknown),
            (open_files(Ok(1 << 20)).verdict, Good),
            (open_files(Ok(1024)).verdict, Poor),
            (open_files(Err(lost())).verdict, Unknown),
            (maps(Ok(65_530), &disk(10_000, 1), GIB).verdict, Good),
            (maps(Ok(65_530), &disk(100_000, 1), GIB).verdict, Bad),
            (swappiness(Ok(60), swap()).verdict, Poor),
            (swappiness(Ok(60), Ok("Filename Type\n".to_owned())).verdict, Good),
            (swappiness(Ok(1), swap()).verdict, Good),
            (scheduler(Ok(("bfq".into(), PathBuf::new()))).verdict, Poor),
            (scheduler(Ok(("none".into(), PathBuf::new()))).verdict, Good),
            (overcommit(Ok(2)).verdict, Poor),
            (overcommit(Ok(1)).verdict, Good),
            (space(disk(100, 50)), Good),
            (space(disk(100, 20)), Poor),
            (space(disk(100, 5)), Bad),
            (space(disk(4, 1)), Bad),
            (space(Err(lost())), Unknown),
            (clock(Ok(false)).verdict, Poor),
            (clock(Err(lost())).verdict, Unknown),
            (advertised_address("127.0.0.1:10911", Ok(())).verdict, Bad),
            (advertised_address("10.0.0.1:10911", Ok(())).verdict, Good),
            (advertised_address("10.0.0.1:10911", Err(lost())).verdict, Unknown),
            (name_server("10.0.0.1:9876", Err(lost())).verdict, Bad),
        ] {
            assert_eq!(found, expected);
        }
        assert_eq!(
            maps(Ok(65_530), &disk(100_000, 1), GIB).cure.unwrap(),
            "sysctl -w vm.max_map_count=131072"
        );
    }

    #[test]
    fn name_server_security_reports_open_writes_and_a_wrong_secret() {
        let (missing, mismatch) = (Err(AuthFailure::Missing), Err(AuthFailure::Mismatch));
        for (authentication, enforces_secret, has_acl, verdict, found) in [
            (Ok(()), true, true, Verdict::Good, "authenticates all writes"),
            (Ok(()), true, false, Verdict::Poor, "can delete routes on"),
            (Ok(()), false, true, Verdict::Poor, "can register brokers on"),
            (missing, false, false, Verdict::Poor, "register brokers and delete routes"),
            (missing, true, true, Verdict::Bad, "does not have the clusterSecret"),
            (mismatch, false, true, Verdict::Bad, "does not have the clusterSecret"),
        ] {
            let security = NamesrvSecurity { authentication, enforces_secret, has_acl };
            let finding = name_server_security("ns:9876", Ok(security));
            assert!(finding.verdict == verdict && finding.found.contains(found), "{finding:?}");
        }
    }

    #[test]
    fn fix_is_printed_below_the_finding() {
        let findings = [
            Finding::new("clock", Verdict::Good, "right"),
            Finding::new("open files", Verdict::Poor, "few").cure("raise them"),
        ];
        assert_eq!(
            render(&findings, Colours::new(false)),
            "good  clock       right\npoor  open files  few\n                  → raise them\n"
        );
    }
}
