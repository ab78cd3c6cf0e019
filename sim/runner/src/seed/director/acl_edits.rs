//! Edits the ACL file of a group's leader, and checks that every member receives the edits.

use sim::Node;
use sim::fault::lost_files;

use super::super::config::{ACCOUNTS, ACL_FILE};
use super::super::servers::Server;
use super::Director;

/// The start of the name of each added account.
const PREFIX: &str = "edited";
const LIST: &str = "accounts:\n";

impl Director {
    /// Writes the initial ACL file to a broker's empty disk.
    pub(super) fn install_acl_file(&self, node: &Node) {
        if self.has_accounts
            && self.broker_of(node).is_some()
            && self.control.disk_image(node).cache.is_empty()
        {
            self.control.lay_file(node, ACL_FILE, ACCOUNTS.as_bytes()).expect("the path is valid");
        }
    }

    /// Adds an account to the file of the elected leader of `member`'s group. Returns `None` if there
    /// is no such leader, or if the leader cannot distinguish an edit from its initial file yet.
    pub(super) fn edit_accounts(&self, member: &Node) -> Option<()> {
        let is_edited = |it: &&Node| self.has_accounts && !self.has_static_role(it);
        let leader = self.leader_beside(member.name()).filter(is_edited)?;
        self.control.disk_image(leader).durable.get("store/config/accountHistory.json")?;
        let text = self.acl_file(leader)?;
        let (head, accounts) = text.split_once(LIST)?;
        let name = format!("{PREFIX}{}x{}x", self.control.elapsed().as_millis(), text.len());
        let indent = &accounts[..accounts.find('-')?];
        let text =
            format!("{head}{LIST}{indent}- {{accessKey: {name}, secretKey: 12345678}}\n{accounts}");
        // This also completes a pending rename of the file.
        lost_files::remove(&self.control, leader, |path| path == ACL_FILE);
        runtime::sometimes!("runner: an operator edited a leader's ACL file");
        self.control.lay_file(leader, ACL_FILE, text.as_bytes()).ok()
    }

    /// Describes an added account that the leader's file has and another member's file lacks.
    pub(super) fn unreplicated_edit(&self, group: &[&Server]) -> Option<String> {
        let leader =
            self.leader_beside(group.first()?.node.name()).filter(|_| self.has_accounts)?;
        let text = self.acl_file(leader)?;
        let words = text.split(|it: char| !it.is_alphanumeric());
        let names = Vec::from_iter(words.filter(|it| it.starts_with(PREFIX)));
        group.iter().find_map(|Server { node, .. }| {
            let own = self.acl_file(node).unwrap_or_default();
            let name = names.iter().find(|name| !own.contains(**name))?;
            Some(format!("{} lacks the account {name} of its leader's ACL file", node.name()))
        })
    }

    fn acl_file(&self, node: &Node) -> Option<String> {
        String::from_utf8(self.control.disk_image(node).cache.get(ACL_FILE)?.to_vec()).ok()
    }
}
