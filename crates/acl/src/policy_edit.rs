//! Edits and lists policies, as RocketMQ's requests 3006 to 3010 specify.
//!
//! As in RocketMQ, new rules replace the earlier rules of the same policy type and resource. A plain
//! rule belongs to the custom policy.

use std::collections::BTreeSet;

use protocol::body::{AclInfo, PolicyInfo};

use crate::edit::{AclFile, EditError, is_true, plain_entries, set, user_of};
use crate::file::{Entry, Text};
use crate::policy::{ALL_POLICIES, PLAIN_POLICY, Pattern, PolicyRule, STRICT_POLICY};

impl AclFile {
    /// Sets whether an account may read names and statistics only as far as its rules allow.
    ///
    /// # Errors
    /// Returns an error if the account does not exist.
    pub fn set_strict(&mut self, access_key: &str, is_strict: bool) -> Result<(), EditError> {
        self.known(access_key)?.strict = is_strict.then(|| Text("true".to_owned()));
        Ok(())
    }

    /// Adds the rules of all policies to a user.
    ///
    /// # Errors
    /// Returns an error, and changes nothing, if the user is unknown or any rule is invalid.
    pub fn put_policies(&mut self, acl: &AclInfo) -> Result<(), EditError> {
        if acl.policies.is_empty() || acl.policies.iter().any(|it| it.entries.is_empty()) {
            return Err(EditError::Refused("the request has a policy without rules".to_owned()));
        }
        let (mut plain, mut added) = (Vec::new(), Vec::new());
        for policy in &acl.policies {
            if policy.policy_type == PLAIN_POLICY {
                plain.push(policy.clone());
                continue;
            }
            let is_default = is_default(&policy.policy_type)?;
            for entry in &policy.entries {
                added.push(PolicyRule::from_entry(entry, is_default).map_err(EditError::Refused)?);
            }
        }
        let plain_resources = plain.iter().flat_map(|it| &it.entries).map(|it| &it.resource);
        let replaced = (plain_resources.map(|resource| (false, resource.clone())))
            .chain(added.iter().map(|it| (it.is_default, it.pattern.to_string())))
            .collect();
        let name = user_of(&acl.subject);
        let mut edited = Self::default();
        edited.0.accounts = Some(vec![self.known(name)?.clone()]);
        remove(edited.known(name)?, &replaced);
        edited.put_rules(&AclInfo { subject: acl.subject.clone(), policies: plain })?;
        let entry = edited.known(name)?;
        for rule in added {
            entry.policies.get_or_insert_default().push(Text(rule.to_string()));
        }
        *self.known(name)? = entry.clone();
        Ok(())
    }

    /// Removes a user's rules for `resource`, or for all resources if it is empty. An empty
    /// `policy_type` selects the custom rules of one resource, or all rules of the user.
    ///
    /// # Errors
    /// Returns an error if the user is unknown, or the policy type or the resource is invalid.
    pub fn remove_policies(
        &mut self,
        subject: &str,
        policy_type: &str,
        resource: &str,
    ) -> Result<(), EditError> {
        let is_all = policy_type == ALL_POLICIES || policy_type.is_empty() && resource.is_empty();
        let types = if is_all { vec![false, true] } else { vec![is_default(policy_type)?] };
        let entry = self.known(user_of(subject))?;
        let plain = plain_entries(entry).into_iter().map(|it| it.resource);
        let mut resources: BTreeSet<String> =
            plain.chain(rules(entry).map(|it| it.pattern.to_string())).collect();
        // A plain rule can have a name that is invalid in a policy.
        if resources.contains(resource) {
            resources = [resource.to_owned()].into();
        } else if !resource.is_empty() {
            resources =
                [resource.parse::<Pattern>().map_err(EditError::Refused)?.to_string()].into();
        }
        let of_type = |is_default| resources.iter().map(move |it| (is_default, it.clone()));
        remove(entry, &types.into_iter().flat_map(of_type).collect());
        Ok(())
    }

    /// Returns the rules whose subject contains `user` and whose resource contains `resource`. If
    /// `is_detailed` is true, each user also has a policy of the type [`PLAIN_POLICY`], and each
    /// strict user has one of the type [`STRICT_POLICY`].
    pub fn policies(&self, user: &str, resource: &str, is_detailed: bool) -> Vec<AclInfo> {
        let of = |entry: &Entry| {
            let (default, custom): (Vec<_>, Vec<_>) = rules(entry).partition(|it| it.is_default);
            let [default, mut custom] =
                [default, custom].map(|all| Vec::from_iter(all.iter().map(PolicyRule::to_entry)));
            let mut policies = Vec::new();
            if is_detailed {
                policies.push((PLAIN_POLICY, plain_entries(entry)));
                policies.extend(is_true(&entry.strict).then(|| (STRICT_POLICY, Vec::new())));
            } else {
                custom = [plain_entries(entry), custom].concat();
            }
            policies.extend([("Custom", custom), ("Default", default)]);
            let policies = policies.into_iter().filter_map(|(policy_type, mut entries)| {
                entries.retain(|it| it.resource.contains(resource));
                let is_marker = [PLAIN_POLICY, STRICT_POLICY].contains(&policy_type);
                let policy_type = policy_type.to_owned();
                (is_marker || !entries.is_empty()).then_some(PolicyInfo { policy_type, entries })
            });
            let subject = format!("User:{}", entry.access_key.0);
            AclInfo { subject, policies: policies.collect() }
        };
        let selected = self.entries().filter(|entry| entry.access_key.0.contains(user_of(user)));
        selected.map(of).filter(|acl| !acl.policies.is_empty()).collect()
    }
}

fn is_default(policy_type: &str) -> Result<bool, EditError> {
    match policy_type.trim().to_ascii_lowercase().as_str() {
        "" | "custom" => Ok(false),
        "default" => Ok(true),
        _ => Err(EditError::Refused(format!(
            "{policy_type:?} is not a policy type; use Custom or Default"
        ))),
    }
}

/// Iterates over the policy rules of an account. Loading the files has validated them.
fn rules(entry: &Entry) -> impl Iterator<Item = PolicyRule> {
    entry.policies.iter().flatten().filter_map(|text| text.0.parse().ok())
}

/// Removes the rules for the given resources, each with true for the default policy.
fn remove(entry: &mut Entry, removed: &BTreeSet<(bool, String)>) {
    for resource in plain_entries(entry).into_iter().map(|it| it.resource) {
        if removed.contains(&(false, resource.clone())) {
            set(entry, &resource, None).expect("a plain rule names a topic or a group");
        }
    }
    let is_removed = |it: PolicyRule| removed.contains(&(it.is_default, it.pattern.to_string()));
    let mut kept = entry.policies.take().unwrap_or_default();
    kept.retain(|text| !text.0.parse().is_ok_and(is_removed));
    entry.policies = (!kept.is_empty()).then_some(kept);
}
