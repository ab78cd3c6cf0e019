//! Checks that only `crates/broker/src/commit/` appends records and decides whether they are durable.
//!
//! The compiler rejects a receipt that is not used. This check rejects the calls that avoid a receipt,
//! and the expressions that discard one without a warning. It has no type information, so it
//! recognises a receipt by the call that returns it.

use proc_macro2::{Span, TokenStream, TokenTree};
use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Expr, ExprMethodCall, Pat};

use crate::sources::Source;

const FOLDER: &str = "crates/broker/src/";

/// The methods of `Store` that take the append lock or return the commit point.
const STORE_METHODS: [&str; 5] =
    ["admit", "appender", "state_appender", "acknowledgeable", "promised"];

/// The sources outside `commit/` that may make one restricted call, and the reason.
const EXCEPTIONS: [(&str, &str, &str); 4] = [
    ("services/backup/restore.rs", "state_appender", "a restore runs without a broker or clients"),
    ("services/tier/collector.rs", "is_replicated", "delays the deletion of objects"),
    ("handlers/runtime_info.rs", "acknowledgeable", "the metric of the dispatch lag"),
    ("node/jobs.rs", "acknowledgeable", "limits the transaction progress to committed decisions"),
];

/// The methods and functions that return a receipt, apart from the waits of `StateLog`.
const RECEIPT_SOURCES: [&str; 7] = [
    "submit",
    "put_topics",
    "put_groups",
    "append::write",
    "append::write_for_retention",
    "Written::up_to",
    "Committed::so_far",
];

/// The methods that consume a receipt properly.
const RECEIPT_USES: [&str; 7] = [
    "confirm",
    "confirm_unchanged",
    "confirm_passing",
    "accept_unreplicated",
    "accept_uncommitted",
    "wait_for_code",
    "end",
];

/// Returns one message for each restricted call and each discarded receipt outside `commit/`.
pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut violations = Vec::new();
    for Source { path, syntax, .. } in sources {
        let Some(file) = path.strip_prefix(FOLDER).filter(|file| !file.starts_with("commit/"))
        else {
            continue;
        };
        let mut finder = Finder { file, found: Vec::new() };
        finder.visit_file(syntax);
        for (span, problem) in finder.found {
            violations.push(format!("{path}:{}: {problem}; see commit/mod.rs", span.start().line));
        }
    }
    violations
}

struct Finder<'a> {
    file: &'a str,
    found: Vec<(Span, String)>,
}

impl Finder<'_> {
    fn restrict(&mut self, method: &syn::Ident) {
        if !EXCEPTIONS.iter().any(|(file, allowed, _)| *file == self.file && method == allowed) {
            self.found.push((method.span(), format!("only commit/ may call `{method}`")));
        }
    }

    fn discard(&mut self, value: &Expr) {
        if has_receipt(value) {
            self.found.push((value.span(), "a receipt is discarded".to_owned()));
        }
    }

    /// Searches the arguments of a macro such as `select!`, which are not parsed.
    fn visit_tokens(&mut self, tokens: TokenStream) {
        let mut previous = String::new();
        for token in tokens {
            match token {
                TokenTree::Group(group) => self.visit_tokens(group.stream()),
                TokenTree::Ident(name) => {
                    if is_store_method(&previous, &name.to_string()) {
                        self.restrict(&name);
                    }
                    previous = name.to_string();
                }
                _ => {}
            }
        }
    }
}

impl<'ast> Visit<'ast> for Finder<'_> {
    fn visit_expr_method_call(&mut self, call: &'ast ExprMethodCall) {
        let method = call.method.to_string();
        let is_restricted = match call.args.len() {
            0 => is_store_method(&name_of(&call.receiver), &method),
            _ => method == "is_replicated",
        };
        if is_restricted {
            self.restrict(&call.method);
        }
        let ignores_value = match (&*method, call.args.first()) {
            ("is_ok" | "is_err" | "is_some" | "is_none" | "err", _) => true,
            ("map" | "and_then", Some(Expr::Closure(closure))) => {
                closure.inputs.iter().any(ignores)
            }
            ("map", Some(function)) => name_of(function) == "drop",
            _ => false,
        };
        if ignores_value {
            self.discard(&call.receiver);
        }
        visit::visit_expr_method_call(self, call);
    }

    fn visit_expr_call(&mut self, call: &'ast syn::ExprCall) {
        if name_of(&call.func) == "drop" {
            call.args.iter().for_each(|argument| self.discard(argument));
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_local(&mut self, local: &'ast syn::Local) {
        if let Some(init) = local.init.as_ref().filter(|_| ignores(&local.pat)) {
            self.discard(&init.expr);
        }
        visit::visit_local(self, local);
    }

    fn visit_expr_let(&mut self, condition: &'ast syn::ExprLet) {
        if ignores(&condition.pat) {
            self.discard(&condition.expr);
        }
        visit::visit_expr_let(self, condition);
    }

    fn visit_expr_match(&mut self, choice: &'ast syn::ExprMatch) {
        if choice.arms.iter().all(|arm| ignores(&arm.pat)) {
            self.discard(&choice.expr);
        }
        visit::visit_expr_match(self, choice);
    }

    fn visit_expr_assign(&mut self, assignment: &'ast syn::ExprAssign) {
        if matches!(*assignment.left, Expr::Infer(_)) {
            self.discard(&assignment.right);
        }
        visit::visit_expr_assign(self, assignment);
    }

    fn visit_macro(&mut self, invocation: &'ast syn::Macro) {
        self.visit_tokens(invocation.tokens.clone());
    }
}

/// Returns true for a call of one of the [`STORE_METHODS`]. Other types have an `admit` too.
fn is_store_method(receiver: &str, method: &str) -> bool {
    STORE_METHODS.contains(&method) && (method != "admit" || receiver == "store")
}

/// Returns true if `pattern` binds no successful value, or binds it to a name that need not be used.
fn ignores(pattern: &Pat) -> bool {
    match pattern {
        Pat::Wild(_) => true,
        Pat::Ident(binding) => binding.ident.to_string().starts_with('_'),
        Pat::TupleStruct(variant) => {
            variant.path.is_ident("Err") || variant.elems.iter().all(ignores)
        }
        _ => false,
    }
}

/// Returns true if the value of `expression` is a receipt, or a future or result that contains one.
fn has_receipt(expression: &Expr) -> bool {
    match expression {
        Expr::Await(inner) => has_receipt(&inner.base),
        Expr::Try(inner) => has_receipt(&inner.expr),
        Expr::Paren(inner) => has_receipt(&inner.expr),
        Expr::Call(call) => {
            RECEIPT_SOURCES.contains(&&*name_of(&call.func)) || call.args.iter().any(has_receipt)
        }
        Expr::MethodCall(call) => match &*call.method.to_string() {
            method if RECEIPT_USES.contains(&method) => false,
            // A function that receives the receipt is checked on its own.
            "map" | "and_then" => false,
            method if RECEIPT_SOURCES.contains(&method) => true,
            "wait" | "wait_until" if matches!(&*name_of(&call.receiver), "log" | "written") => true,
            "timeout" | "timeout_at" => call.args.iter().any(has_receipt),
            _ => has_receipt(&call.receiver),
        },
        _ => false,
    }
}

/// Returns the name of a variable or field, or the last two segments of a path.
fn name_of(expression: &Expr) -> String {
    match expression {
        Expr::Path(path) => {
            let segments = Vec::from_iter(path.path.segments.iter().map(|it| it.ident.to_string()));
            segments[segments.len().saturating_sub(2)..].join("::")
        }
        Expr::Field(syn::ExprField { member: syn::Member::Named(name), .. }) => name.to_string(),
        _ => String::new(),
    }
}
