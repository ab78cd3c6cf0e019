//! Edits the ACL file of a group's leader, and checks that every member receives the edits.

use invariants::history::EDITED_ACCOUNT;
use sim::Node;
use sim::fault::lost_files;
use store::checked_file;

use super::super::config::{ACCOUNTS, ACL_FILE};
use super::super::servers::Server;
use super::Director;

/// The file without which a broker cannot distinguish an edit from its initial file.
const HISTORY_FILE: &str = "store/config/accountHistory.json";
/// The entry of that file with which a broker treats an edit as one of the leader.
const LEADER_KEY: &str = "role:leader";
const LIST: &str = "accounts:\n";

impl Director {
    /// Writes the initial ACL file to a broker's empty disk.
    pub(super) fn install_acl_file(&self, node: &Node) {
        if self.has_accounts
            && self.broker_of(node).is_some()
            && self.control.disk_image(node).cache.is_empty()
        {
            let text = self.white_list() + ACCOUNTS;
            self.control.lay_file(node, ACL_FILE, text.as_bytes()).expect("the path is valid");
        }
    }

    /// Adds an account to the file of the elected leader of `member`'s group. Returns `None` if there
    /// is no such leader, or if the leader cannot distinguish an edit from its initial file yet.
    pub(super) fn edit_accounts(&self, member: &Node) -> Option<()> {
        let is_edited = |it: &&Node| self.has_accounts && !self.has_static_role(it);
        let leader = self.leader_beside(member.name()).filter(is_edited)?;
        let history = self.control.disk_image(leader).durable.remove(HISTORY_FILE)?;
        String::from_utf8_lossy(&history).contains(LEADER_KEY).then_some(())?;
        let text = self.acl_file(leader)?;
        let (head, accounts) = text.split_once(LIST)?;
        let name =
            format!("{EDITED_ACCOUNT}{}x{}x", self.control.elapsed().as_millis(), text.len());
        let indent = &accounts[..accounts.find('-')?];
        let text =
            format!("{head}{LIST}{indent}- {{accessKey: {name}, secretKey: 12345678}}\n{accounts}");
        // This also completes a pending rename of the file.
        lost_files::remove(&self.control, leader, |path| path == ACL_FILE);
        runtime::sometimes!("runner: an operator edited a leader's ACL file");
        self.control.lay_file(leader, ACL_FILE, text.as_bytes()).ok()
    }

    /// Describes an added account that one member's file has and another member's file lacks.
    pub(super) fn unreplicated_edit(&self, group: &[&Server]) -> Option<String> {
        let members = group.iter().filter(|_| self.has_accounts);
        let mut names = Vec::from_iter(members.flat_map(|it| self.added_accounts(&it.node)));
        names.retain(|name| !self.operations.lost_edits.contains(name));
        group.iter().find_map(|Server { node, .. }| {
            let own = self.acl_file(node).unwrap_or_default();
            let name = names.iter().find(|name| !own.contains(*name))?;
            Some(format!("{} lacks the account {name} of another member's ACL file", node.name()))
        })
    }

    /// Records the edits that are lost after `node` has lost files. An edit that no other broker has
    /// is only known as an edit through the history of `node`.
    pub(super) fn record_lost_edits(&mut self, node: &Node) {
        let files = self.control.disk_image(node).cache;
        let mut histories = files.iter().filter(|(path, _)| path.starts_with(HISTORY_FILE));
        if histories.any(|(_, text)| checked_file::decode::<serde_json::Value>(text).is_ok()) {
            return;
        }
        let others = self.group_of(node.name()).into_iter().filter(|other| other != node);
        let replicated = Vec::from_iter(others.flat_map(|other| self.added_accounts(&other)));
        let own = self.added_accounts(node).into_iter();
        self.operations.lost_edits.extend(own.filter(|name| !replicated.contains(name)));
    }

    /// Returns the names of the accounts that the operator has added to the file on `node`.
    fn added_accounts(&self, node: &Node) -> Vec<String> {
        let text = self.acl_file(node).unwrap_or_default();
        let words = text.split(|it: char| !it.is_alphanumeric());
        words.filter(|it| it.starts_with(EDITED_ACCOUNT)).map(str::to_owned).collect()
    }

    fn acl_file(&self, node: &Node) -> Option<String> {
        String::from_utf8(self.control.disk_image(node).cache.get(ACL_FILE)?.to_vec()).ok()
    }
}
