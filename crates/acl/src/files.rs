//! ACLs that span several files: `plain_acl.yml` and the files in the `acl` directory next to it,
//! as in RocketMQ 4.9.3.

use std::collections::BTreeMap;

use crate::accounts::Acl;
use crate::edit::{AclFile, user_of};
use crate::file::{AclError, Document};

/// All ACL files by path. Each account appears in exactly one file.
#[derive(Clone, Default)]
pub struct AclFiles(BTreeMap<String, AclFile>);

impl AclFiles {
    /// Returns the directory next to `file` that may contain further ACL files.
    pub fn directory_beside(file: &str) -> String {
        format!("{}acl", &file[..file.rfind('/').map_or(0, |at| at + 1)])
    }

    /// Returns true if a path within the ACL directory is an ACL file. Hidden paths are excluded,
    /// because editors and Kubernetes keep duplicates there.
    pub fn includes(path: &str) -> bool {
        let path = path.to_ascii_lowercase();
        (path.ends_with(".yml") || path.ends_with(".yaml"))
            && !path.split('/').any(|name| name.starts_with('.'))
    }

    /// Parses file contents that are keyed by path.
    ///
    /// # Errors
    /// Returns the first error and the file that contains it.
    pub fn parse(texts: &BTreeMap<String, impl AsRef<[u8]>>) -> Result<Self, AclError> {
        let (mut files, mut owners) = (BTreeMap::new(), BTreeMap::new());
        for (path, text) in texts {
            let named = |cause| AclError::File { path: path.clone(), cause: Box::new(cause) };
            let document = Document::parse(text.as_ref()).map_err(named)?;
            for access_key in document.clone().load().map_err(named)?.1.into_keys() {
                if let Some(other) = owners.insert(access_key.clone(), path) {
                    let cause =
                        format!("the account is also defined in {other}; remove one definition");
                    return Err(named(AclError::Account { access_key, cause }));
                }
            }
            files.insert(path.clone(), AclFile(document));
        }
        Ok(Self(files))
    }

    /// Iterates over the files and their paths.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &AclFile)> {
        self.0.iter().map(|(path, file)| (path.as_str(), file))
    }

    /// Returns the file at `path` for editing.
    pub fn get_mut(&mut self, path: &str) -> Option<&mut AclFile> {
        self.0.get_mut(path)
    }

    /// Returns the path of the file that contains this account, which may be given as a `User:NAME`
    /// subject.
    pub fn path_of(&self, account: &str) -> Option<&str> {
        let has = |file: &AclFile| file.entries().any(|it| it.access_key.0 == user_of(account));
        self.iter().find(|(_, file)| has(file)).map(|(path, _)| path)
    }

    /// Merges the accounts and trusted addresses of all files into one file.
    pub fn joined(&self) -> AclFile {
        let mut all = Document::default();
        for AclFile(document) in self.0.values().cloned() {
            all.accounts.get_or_insert_default().extend(document.accounts.into_iter().flatten());
            let trusted = document.global_white_remote_addresses.into_iter().flatten();
            all.global_white_remote_addresses.get_or_insert_default().extend(trusted);
        }
        AclFile(all)
    }

    /// Returns the ACL that all files define together.
    ///
    /// # Errors
    /// See [`Acl::parse`].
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
    fn merges_accounts_and_trusted_addresses_of_all_files() {
        let second = SHOP.replace("shop", "bank") + "\nglobalWhiteRemoteAddresses: [10.0.0.1]";
        let files = parse(&second).unwrap();
        assert_eq!(files.path_of("User:the-bank"), Some("b.yml"));
        let acl = files.acl().unwrap();
        assert_eq!(acl.accounts.keys().collect::<Vec<_>>(), ["the-bank", "the-shop"]);
        assert!(acl.trusted.contain([10, 0, 0, 1].into()));
    }

    #[test]
    fn errors_identify_the_file() {
        for (second, cause) in [(SHOP, "also defined in a.yml"), ("accounts: [", "line")] {
            let error = parse(second).err().unwrap().to_string();
            assert!(error.starts_with("b.yml: ") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn backups_and_hidden_files_are_ignored() {
        assert!(["a.yml", "team/B.YAML"].into_iter().all(AclFiles::includes));
        assert!(!["a.yml.bak", ".#a.yml", "..2026_12/a.yml"].into_iter().any(AclFiles::includes));
    }
}
