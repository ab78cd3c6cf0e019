//! Checks that only `crates/store/src/removal.rs` can remove records from the CommitLog.
//!
//! The check cannot know which file a call affects. Every other source that removes, renames or
//! zeroes files is therefore listed, with the files that it changes.

use syn::visit::{self, Visit};

use crate::sources::Source;

/// The packages that can reach a store's files.
const PACKAGES: [&str; 4] = ["store", "ha", "broker", "hotfire"];
const METHODS: [&str; 3] = ["remove_file", "rename", "zero"];

/// The sources under `crates/` that may call [`METHODS`], and what they remove.
const ALLOWED: &[(&str, &str)] = &[
    ("store/src/removal.rs", "segments and tails, for a typed reason"),
    ("store/src/segment_set.rs", "segments that never had a record"),
    ("store/src/consume_queue/queue.rs", "ConsumeQueue files"),
    ("store/src/delay/save.rs", "the delay index"),
    ("store/src/expired.rs", "the expired offsets of a discarded log"),
    ("store/src/index/open.rs", "IndexFiles"),
    ("store/src/index/set.rs", "IndexFiles"),
    ("store/src/inspect/repair.rs", "derived files, after a confirmation"),
    ("store/src/recovery/mod.rs", "the abort file"),
    ("store/src/recovery/plan.rs", "the plan and derived files"),
    ("store/src/recovery/queues.rs", "ConsumeQueue files"),
    ("store/src/recovery/short.rs", "a short segment, which its padded copy replaces"),
    ("store/src/restore.rs", "derived files"),
    ("store/src/rocketmq/import.rs", "the output of an interrupted import"),
    ("store/src/rocketmq/rollback.rs", "replication and timer files"),
    ("store/src/store/lifecycle.rs", "the abort file"),
    ("store/src/store/replication.rs", "the lost-tail marker"),
    ("store/src/store/role.rs", "the plan"),
    ("broker/src/base/table_file.rs", "a corrupt table, which is renamed"),
    ("broker/src/snapshot/compat/export.rs", "imported lease files"),
    ("broker/src/snapshot/generations.rs", "superseded parts of the snapshot"),
    ("broker/src/services/health/reserve.rs", "the disk reserve, which contains no data"),
    ("broker/src/services/backup/restore.rs", "the restore marker"),
];

/// Returns one message for each call that could remove records outside the allowed sources.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for Source { package, path, module, syntax, .. } in sources {
        let is_product = module.as_ref().is_some_and(|module| !module.contains(&"tests".into()));
        let is_allowed =
            ALLOWED.iter().any(|(allowed, _)| path.strip_prefix("crates/") == Some(allowed));
        if is_product && PACKAGES.contains(&package.as_str()) && !is_allowed {
            let mut calls = Calls(Vec::new());
            calls.visit_file(syntax);
            violations.extend(calls.0.iter().map(|method| {
                let line = method.span().start().line;
                format!(
                    "{path}:{line}: `{method}` could remove log records; use store's removal.rs"
                )
            }));
        }
    }
    violations
}

struct Calls(Vec<syn::Ident>);

impl<'ast> Visit<'ast> for Calls {
    fn visit_expr_method_call(&mut self, call: &'ast syn::ExprMethodCall) {
        if METHODS.iter().any(|method| call.method == method) {
            self.0.push(call.method.clone());
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }
}
