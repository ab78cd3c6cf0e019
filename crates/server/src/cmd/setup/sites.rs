//! The sites of a cluster in `cluster.json`.
//!
//! The file does not record which site is active, because each site keeps a copy of the directory, and
//! only the replica groups know the result of a switch.

use serde::{Deserialize, Serialize};

use super::host::Host;

/// The name of the first site, unless `cluster init` has named it.
const FIRST_NAME: &str = "main";
const NAME_LEN_MAX: usize = 63;

/// The first site, and the second site if the cluster has a standby.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Sites(Vec<Site>);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Site {
    name: String,
    /// The hosts of the second site. All other hosts belong to the first site.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    hosts: Vec<Host>,
}

impl Sites {
    /// Returns the sites of a new cluster.
    pub(super) fn new(first: Option<String>) -> Self {
        Self(Vec::from_iter(first.map(|name| Site { name, hosts: Vec::new() })))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_standby(&self) -> bool {
        self.0.len() > 1
    }

    pub(super) fn names(&self) -> Vec<&str> {
        match &self.0[..] {
            [] => vec![FIRST_NAME],
            sites => sites.iter().map(|site| site.name.as_str()).collect(),
        }
    }

    /// Returns the site of a node, or `None` if the cluster has no standby.
    pub(super) fn of(&self, host: &Host) -> Option<&str> {
        let [first, second] = &self.0[..] else { return None };
        Some(if second.hosts.contains(host) { &second.name } else { &first.name })
    }

    /// Returns the site other than `name`.
    pub(super) fn other(&self, name: &str) -> Option<&str> {
        self.names().into_iter().find(|other| *other != name)
    }

    /// Assigns `host` to the site `name`, which becomes the second site if it is new.
    pub(super) fn assign(&mut self, host: &Host, name: &str) {
        if self.0.is_empty() {
            *self = Self::new(Some(FIRST_NAME.to_owned()));
        }
        if !self.names().contains(&name) {
            self.0.push(Site { name: name.to_owned(), hosts: Vec::new() });
        }
        for site in &mut self.0[1..] {
            if site.name == name && !site.hosts.contains(host) {
                site.hosts.push(host.clone());
            }
        }
    }

    pub(super) fn remove(&mut self, host: &Host) {
        self.0.iter_mut().for_each(|site| site.hosts.retain(|other| other != host));
    }

    /// Returns the cause if the sites are invalid.
    pub(super) fn check(&self, is_node: impl Fn(&Host) -> bool) -> Result<(), String> {
        for site in &self.0 {
            if name(&site.name)? != site.name {
                return Err(format!("the name {} must be in lower case", site.name));
            }
        }
        match &self.0[..] {
            [first, ..] if !first.hosts.is_empty() => {
                Err("the first site lists no hosts, because it has all other hosts".to_owned())
            }
            [first, second] if first.name == second.name => {
                Err("both sites have one name".to_owned())
            }
            [_, second] => match second.hosts.iter().find(|host| !is_node(host)) {
                Some(host) => Err(format!("{host} is in no replica group")),
                None if second.hosts.is_empty() => Err(format!("{} has no hosts", second.name)),
                None => Ok(()),
            },
            [] | [_] => Ok(()),
            _ => Err("a cluster has at most two sites".to_owned()),
        }
    }
}

/// Parses the name of a site, which is not case-sensitive.
pub(super) fn name(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_valid = text.len() <= NAME_LEN_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_plain);
    let expected =
        || format!("expected a site name of up to {NAME_LEN_MAX} letters, digits, - or _");
    is_valid.then(|| text.to_ascii_lowercase()).ok_or_else(expected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_hosts_belong_to_the_first_site() {
        let [old, new]: [Host; 2] = ["a.example", "b.example"].map(|host| host.parse().unwrap());
        let mut sites = Sites::default();
        assert_eq!((sites.of(&old), sites.names()), (None, vec!["main"]));
        sites.assign(&new, "west");
        sites.assign(&old, "main");
        assert_eq!((sites.of(&old), sites.of(&new)), (Some("main"), Some("west")));
        assert_eq!(sites.check(|_| true), Ok(()));
        assert!(sites.check(|host| *host == old).unwrap_err().contains("b.example"));
        sites.assign(&old, "north");
        assert!(sites.check(|_| true).unwrap_err().contains("two sites"));
    }

    #[test]
    fn a_name_is_safe_in_a_file_and_a_command() {
        assert_eq!(name("EU-West_1").as_deref(), Ok("eu-west_1"));
        for wrong in ["", "-x", "a b", "a\naclEnable=false", "西", &"x".repeat(64)] {
            assert!(name(wrong).is_err(), "{wrong}");
        }
    }
}
