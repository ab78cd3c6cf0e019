//! Checks that the servers log only the problems that a procedure has caused.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::reference::cluster::Reference;
use crate::reference::teams::Account;

const DENIAL: &str = "ACL denied";
const CONSOLE_ACCOUNTS: [&str; 2] = ["(anonymous)", "hotfire-node-monitor"];
/// The words that identify a warning about a rejected secret or certificate.
const REJECTIONS: [&str; 3] = ["clusterSecret", "authenticat", "certificate"];

/// The effect of a procedure on the cluster, which determines the permitted log lines.
#[derive(Clone, Copy)]
pub(super) enum Disruption {
    /// The servers log no warning.
    None,
    /// Nodes started or stopped gracefully. That explains warnings about their connections, but
    /// neither a rejected peer nor a failed send.
    Graceful,
    /// A server or the leader was unavailable. That explains warnings, but no denial.
    Outage,
    /// Like an outage, but a returning site also sets its unreplicated messages aside.
    Takeover,
    /// Like an outage, but an older release also denies the background requests of consoles.
    Upgrade,
    /// The account lacked a permission or its key, which explains only its own denials.
    Denied(Account),
}

impl Disruption {
    fn permits(self, line: &str) -> bool {
        let level = line.split_whitespace().nth(1);
        let is_denial = line.contains(DENIAL);
        if line.contains("panicked") || level == Some("ERROR") {
            return matches!(self, Self::Takeover) && line.contains("setting records aside");
        }
        if level != Some("WARN") && !is_denial {
            return true;
        }
        match self {
            Self::None => false,
            Self::Graceful => !is_denial && !REJECTIONS.iter().any(|word| line.contains(word)),
            Self::Outage | Self::Takeover => !is_denial,
            Self::Upgrade => !is_denial || CONSOLE_ACCOUNTS.iter().any(|name| line.contains(name)),
            Self::Denied(account) => is_denial && line.contains(&account.name()),
        }
    }
}

/// The number of checked bytes in each server's log.
#[derive(Default)]
pub(super) struct Logs(BTreeMap<PathBuf, usize>);

impl Logs {
    /// Checks the lines since the previous call, including those of replaced hosts.
    pub(super) fn check(&mut self, cluster: &Reference<'_>, disruption: Disruption) -> Result<()> {
        for host in cluster.hosts() {
            self.0.entry(host.log_path()).or_default();
        }
        let mut unexpected = String::new();
        for (path, checked) in &mut self.0 {
            let text = fs::read_to_string(path)?;
            for line in text[*checked..].split_inclusive('\n').filter(|line| line.ends_with('\n')) {
                *checked += line.len();
                if !disruption.permits(line) {
                    unexpected += &format!("{}: {line}", path.display());
                }
            }
        }
        ensure!(unexpected.is_empty(), "the servers logged unexpected problems:\n{unexpected}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reference::teams::SHOP;

    #[test]
    fn a_disruption_permits_only_its_own_effects() {
        let disruptions = [
            Disruption::None,
            Disruption::Graceful,
            Disruption::Outage,
            Disruption::Denied(Account::Lead(SHOP)),
        ];
        for (line, expected) in [
            ("TIME  INFO ha: elected", [true; 4]),
            ("TIME  WARN ha: failed to replicate", [false, true, true, false]),
            ("TIME  WARN ha: the peer has another clusterSecret", [false, false, true, false]),
            (
                "TIME  WARN audit: ACL denied a request account=shop-lead",
                [false, false, false, true],
            ),
            ("TIME  WARN audit: ACL denied a request account=(anonymous)", [false; 4]),
            ("TIME ERROR store: failed to flush", [false; 4]),
            ("thread 'main' panicked", [false; 4]),
        ] {
            assert_eq!(disruptions.map(|disruption| disruption.permits(line)), expected, "{line}");
        }
    }
}
