//! Accounts in several files: `plain_acl.yml`, and what is in the directory `acl` beside it (RocketMQ 4.9.3).

use std::collections::BTreeMap;

use crate::accounts::Acl;
use crate::edit::{AclFile, user_of};
use crate::file::{AclError, Page};

/// All files of accounts, by path. Each account is in one of them.
#[derive(Clone, Default)]
pub struct AclFiles(BTreeMap<String, AclFile>);

impl AclFiles {
    /// The directory beside `file` that may hold further files.
    pub fn directory_beside(file: &str) -> String {
        format!("{}acl", &file[..file.rfind('/').map_or(0, |at| at + 1)])
    }

    /// Whether a path within that directory is one of them. Hidden ones are editors' and Kubernetes' copies.
    pub fn includes(path: &str) -> bool {
        let path = path.to_ascii_lowercase();
        (path.ends_with(".yml") || path.ends_with(".yaml"))
            && !path.split('/').any(|name| name.starts_with('.'))
    }

    /// Reads texts, each with its path.
    ///
    /// # Errors
    /// What is wrong, and in which file.
    pub fn parse(texts: &BTreeMap<String, impl AsRef<[u8]>>) -> Result<Self, AclError> {
        let (mut files, mut owners) = (BTreeMap::new(), BTreeMap::new());
        for (path, text) in texts {
            let named = |cause| AclError::File { path: path.clone(), cause: Box::new(cause) };
            let page = Page::parse(text.as_ref()).map_err(named)?;
            for access_key in Acl::of(page.clone()).map_err(named)?.accounts.into_keys() {
                if let Some(other) = owners.insert(access_key.clone(), path) {
                    let cause = format!("it is in {other}, too; remove one");
                    return Err(named(AclError::Account { access_key, cause }));
                }
            }
            files.insert(path.clone(), AclFile(page));
        }
        Ok(Self(files))
    }

    /// Each file with its path.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &AclFile)> {
        self.0.iter().map(|(path, file)| (path.as_str(), file))
    }

    /// The path of the file that has this account, or RocketMQ 5's subject `User:…`.
    pub fn path_of(&self, account: &str) -> Option<&str> {
        let has = |file: &AclFile| file.entries().any(|it| it.access_key.0 == user_of(account));
        self.iter().find(|(_, file)| has(file)).map(|(path, _)| path)
    }

    /// All accounts and trusted addresses as one file.
    pub fn joined(&self) -> AclFile {
        let mut all = Page::default();
        for AclFile(page) in self.0.values().cloned() {
            all.accounts.get_or_insert_default().extend(page.accounts.into_iter().flatten());
            let trusted = page.global_white_remote_addresses.into_iter().flatten();
            all.global_white_remote_addresses.get_or_insert_default().extend(trusted);
        }
        AclFile(all)
    }

    /// What they mean together.
    ///
    /// # Errors
    /// As [`Acl::parse`].
    pub fn acl(&self) -> Result<Acl, AclError> {
        Acl::of(self.joined().0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: &str = "accounts: [{accessKey: the-shop, secretKey: 12345678}]";

    fn parse(second: &str) -> Result<AclFiles, AclError> {
        AclFiles::parse(&[("a.yml".to_owned(), SHOP), ("b.yml".to_owned(), second)].into())
    }

    #[test]
    fn accounts_and_trusted_addresses_of_all_files_count() {
        let second = SHOP.replace("shop", "bank") + "\nglobalWhiteRemoteAddresses: [10.0.0.1]";
        let files = parse(&second).unwrap();
        assert_eq!(files.path_of("User:the-bank"), Some("b.yml"));
        let acl = files.acl().unwrap();
        assert_eq!(acl.accounts.keys().collect::<Vec<_>>(), ["the-bank", "the-shop"]);
        assert!(acl.trusted.contain([10, 0, 0, 1].into()));
    }

    #[test]
    fn a_mistake_names_its_files() {
        for (second, cause) in [(SHOP, "it is in a.yml, too"), ("accounts: [", "line")] {
            let error = parse(second).err().unwrap().to_string();
            assert!(error.starts_with("b.yml: ") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn backups_and_hidden_copies_are_left_out() {
        assert!(["a.yml", "team/B.YAML"].into_iter().all(AclFiles::includes));
        assert!(!["a.yml.bak", ".#a.yml", "..2026_12/a.yml"].into_iter().any(AclFiles::includes));
    }
}
