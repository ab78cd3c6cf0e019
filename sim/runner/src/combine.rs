//! Combines many mutants in one source file. A mutated function keeps its original statements and
//! gains the mutated statements behind a runtime switch.
//!
//! ```text
//! fn end(&self) -> u64 { if crate::bug_is_awake("M01-…") { self.start } else { self.end } }
//! ```
//!
//! Function bodies are found by parsing the original and the mutated source, not from the position
//! of an edit. A mutant may change any number of bodies. A mutant that changes anything else (a
//! signature, a type, or a constant used outside function bodies) must be built separately.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use syn::spanned::Spanned;
use syn::visit::Visit;

use crate::mutant_site::Site;

/// The name of the switch function, which is added to the root of every mutated crate.
const SWITCH: &str = "bug_is_awake";

/// The environment variable that lists the names of further active mutants.
pub(crate) const ACTIVE_VARIABLE: &str = "HOTFIRE_MUTANTS";
/// The separator in that list. It cannot occur in a mutant's name, which is a file name.
pub(crate) const SEPARATOR: &str = "/";

/// Returns the source of the switch function. The executable's file name activates one mutant, so
/// each hard link to the binary runs a different mutant. [`ACTIVE_VARIABLE`] activates a set.
pub(crate) fn switch(prefix: &str) -> String {
    format!(
        "
/// Returns true if the mutant with this name is active in this process.
#[doc(hidden)]
#[inline]
pub(crate) fn {SWITCH}(name: &str) -> bool {{
    static AWAKE: std::sync::OnceLock<Vec<String>> = std::sync::OnceLock::new();
    // The compiler moves the code after a cold call out of the way of the unmodified code.
    #[cold]
    #[inline(never)]
    fn is_listed(name: &str) -> bool {{
        AWAKE.get_or_init(|| {{
            let program = std::env::args_os().next().unwrap_or_default();
            let name = std::path::Path::new(&program).file_name().unwrap_or_default().to_string_lossy();
            let listed = std::env::var({ACTIVE_VARIABLE:?}).unwrap_or_default();
            let names = listed.split_terminator({SEPARATOR:?}).chain(name.strip_prefix({prefix:?}));
            names.map(str::to_owned).collect()
        }}).iter().any(|active| active == name)
    }}
    !AWAKE.get().is_some_and(Vec::is_empty) && is_listed(name)
}}
"
    )
}

/// A source file that contains all of its mutants, each behind the switch.
#[derive(Debug, Default)]
pub(crate) struct Combined {
    /// The combined source.
    pub(crate) text: String,
    /// The byte range of each mutated site in `text`, with the mutant's name.
    pub(crate) places: Vec<(Range<usize>, String)>,
    /// The indices of the function bodies that each mutant changes.
    pub(crate) functions: BTreeMap<String, Vec<usize>>,
    /// The mutants that cannot be combined, each with the reason.
    pub(crate) apart: Vec<(String, String)>,
}

/// Combines the source `text` with its mutants. `bugs` has each mutant's name and complete mutated
/// source.
///
/// # Errors
/// Returns an error if `text` is not valid Rust.
pub(crate) fn combine(text: &str, bugs: &[(String, String)]) -> Result<Combined, syn::Error> {
    let plain = Outline::of(text)?;
    let mut combined = Combined::default();
    // The mutated versions of each function body, keyed by the body's index.
    let mut changed: BTreeMap<usize, Vec<(&str, String)>> = BTreeMap::new();
    for (name, with) in bugs {
        match plain.changes(with) {
            Ok(bodies) => {
                for (at, body) in bodies {
                    combined.functions.entry(name.clone()).or_default().push(at);
                    changed.entry(at).or_default().push((name, body));
                }
            }
            Err(why) => combined.apart.push((name.clone(), why)),
        }
    }
    let mut done = 0;
    for (at, bodies) in changed {
        let own = plain.bodies[at].range.clone();
        combined.text.push_str(&text[done..own.start]);
        let body = &text[own.clone()];
        let sites = bodies.iter().map(|(name, mutated)| (*name, Site::of(body, mutated)));
        combined.push(body, 0..body.len(), sites.collect());
        done = own.end;
    }
    combined.text.push_str(&text[done..]);
    Ok(combined)
}

impl Combined {
    /// Appends `range` of `body`, with a switch at each site. The sites are in `range`.
    fn push(&mut self, body: &str, range: Range<usize>, mut sites: Vec<(&str, Site)>) {
        let mut done = range.start;
        sites.sort_by_key(|(_, site)| (site.range.start, Reverse(site.range.end)));
        while !sites.is_empty() {
            let (name, Site { range, mutated }) = sites.remove(0);
            // The sites that overlap this one go into its `else` branch, which extends to their end.
            let mut end = range.end;
            let overlaps = |(_, site): &mut (&str, Site)| {
                let overlaps = site.range.start < end;
                end = if overlaps { end.max(site.range.end) } else { end };
                overlaps
            };
            let inner = sites.extract_if(.., overlaps).collect();
            self.text += &body[done..range.start];
            self.text += &format!(" if crate::{SWITCH}({name:?}) ");
            let start = self.text.len();
            self.text += &format!("{{{mutated}{}}}", &body[range.end..end]);
            self.places.push((start..self.text.len(), name.to_owned()));
            self.text += " else {";
            self.push(body, range.start..end, inner);
            self.text += "} ";
            done = end;
        }
        self.text += &body[done..range.end];
    }
}

/// A function's body.
struct Body {
    /// The byte range from the opening brace to the closing brace.
    range: Range<usize>,
    /// Whether the function is a `const fn`, which cannot call the switch.
    is_const: bool,
}

/// A private constant. A mutation of it does not affect uses in child modules.
struct Constant {
    name: String,
    range: Range<usize>,
}

/// The function bodies and private constants of a source file.
struct Outline<'a> {
    text: &'a str,
    bodies: Vec<Body>,
    constants: Vec<Constant>,
}

impl<'a> Outline<'a> {
    fn of(text: &'a str) -> Result<Self, syn::Error> {
        let mut finder = Finder::default();
        finder.visit_file(&syn::parse_file(text)?);
        let Finder { bodies, constants } = finder;
        Ok(Self { text, bodies, constants })
    }

    /// Returns the index and new source of each body that differs in the mutated source `with`.
    fn changes(&self, with: &str) -> Result<Vec<(usize, String)>, String> {
        let other = Outline::of(with)
            .map_err(|error| format!("the mutated source is not valid Rust: {error}"))?;
        let constants = self.constants_of(&other)?;
        let mut changes = Vec::new();
        for (at, (old, new)) in self.bodies.iter().zip(&other.bodies).enumerate() {
            let (own, body) = (&self.text[old.range.clone()], &with[new.range.clone()]);
            let shadows: String = constants
                .iter()
                .filter(|(name, _)| mentions(body, name))
                .map(|(_, item)| format!("{item} "))
                .collect();
            if own == body && shadows.is_empty() {
                continue;
            }
            if old.is_const {
                return Err("the mutant changes a `const fn`".to_owned());
            }
            let body =
                if shadows.is_empty() { body.to_owned() } else { format!("{{ {shadows}{body} }}") };
            changes.push((at, body));
        }
        match changes.is_empty() {
            true => Err("the mutant changes no function body".to_owned()),
            false => Ok(changes),
        }
    }

    /// Returns the constants that differ in `other`. The caller redeclares each of them inside the
    /// bodies that use it.
    fn constants_of<'b>(&self, other: &Outline<'b>) -> Result<Vec<(String, &'b str)>, String> {
        let (own, theirs) = (self.between(), other.between());
        if own == theirs {
            return Ok(Vec::new());
        }
        let mut changed = Vec::new();
        let (mut one, mut two) = (own.clone(), theirs.clone());
        for (old, new) in self.constants.iter().zip(&other.constants) {
            let (old_text, new_text) =
                (&self.text[old.range.clone()], &other.text[new.range.clone()]);
            if old.name == new.name && old_text != new_text {
                (one, two) = (one.replacen(old_text, "", 1), two.replacen(new_text, "", 1));
                changed.push((old.name.clone(), new_text));
            }
        }
        let outside = changed.iter().any(|(name, _)| mentions(&one, name));
        match one == two && !outside {
            true => Ok(changed),
            false => Err("the mutant changes code outside function bodies".to_owned()),
        }
    }

    /// Returns the source with every function body emptied.
    fn between(&self) -> String {
        let mut text = String::new();
        let mut done = 0;
        for body in &self.bodies {
            text.push_str(&self.text[done..body.range.start]);
            text.push_str("{}");
            done = body.range.end;
        }
        text.push_str(&self.text[done..]);
        text
    }
}

/// Returns true if `text` contains `name` as a whole word.
pub(crate) fn mentions(text: &str, name: &str) -> bool {
    let is_part = |letter: char| letter.is_alphanumeric() || letter == '_';
    text.match_indices(name).any(|(at, _)| {
        !text[..at].ends_with(is_part) && !text[at + name.len()..].starts_with(is_part)
    })
}

/// Collects the outermost function bodies and the private constants of a file.
#[derive(Default)]
struct Finder {
    bodies: Vec<Body>,
    constants: Vec<Constant>,
}

impl Finder {
    fn take(&mut self, signature: &syn::Signature, block: &syn::Block) {
        let range = block.span().byte_range();
        self.bodies.push(Body { range, is_const: signature.constness.is_some() });
    }
}

impl<'ast> Visit<'ast> for Finder {
    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        self.take(&item.sig, &item.block);
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        self.take(&item.sig, &item.block);
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        if let Some(block) = &item.default {
            self.take(&item.sig, block);
        }
    }

    fn visit_item_const(&mut self, item: &'ast syn::ItemConst) {
        if matches!(item.vis, syn::Visibility::Inherited) {
            let name = item.ident.to_string();
            self.constants.push(Constant {
                name,
                range: item.const_token.span.byte_range().start
                    ..item.semi_token.span.byte_range().end,
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "const STEP: u64 = 1;\nfn one(é: u64) -> u64 {\n    é + STEP\n}\n\
                        impl Two {\n    async fn two() {\n        one(2).await\n    }\n}\n\
                        const fn three() -> u64 { 3 }\n";

    fn with(changes: &[(&str, &str)]) -> Combined {
        let bugs: Vec<(String, String)> = (1..)
            .zip(changes)
            .map(|(number, (find, replace))| {
                assert_eq!(TEXT.matches(find).count(), 1, "{find}");
                (format!("M{number}"), TEXT.replace(find, replace))
            })
            .collect();
        combine(TEXT, &bugs).expect("the source parses")
    }

    fn words(combined: &Combined) -> String {
        Vec::from_iter(combined.text.split_whitespace()).join(" ")
    }

    #[test]
    fn overlapping_sites_are_nested_and_other_statements_are_shared() {
        let text = "fn f() { a(); b(); c(); d(); e(); }";
        let bugs = [("M1", "b(); c()", "x(); y()"), ("M2", "c(); d()", "z()")];
        let bugs = bugs.map(|(name, find, replace)| (name.to_owned(), text.replace(find, replace)));
        assert_eq!(
            words(&combine(text, &bugs).expect("the source parses")),
            "fn f() { a(); if crate::bug_is_awake(\"M1\") { x(); y(); d(); } else { b(); \
             if crate::bug_is_awake(\"M2\") { z(); } else { c(); d(); } } e(); }"
        );
    }

    #[test]
    fn each_mutant_gets_a_branch_and_the_original_is_the_fallback() {
        let combined = with(&[("é +", "é -"), ("é + ", "é * "), ("one(2)", "one(3)")]);
        assert!(combined.apart.is_empty(), "{combined:?}");
        assert!(words(&combined).contains(
            "fn one(é: u64) -> u64 { if crate::bug_is_awake(\"M1\") { é - STEP } \
             else { if crate::bug_is_awake(\"M2\") { é * STEP } else { é + STEP } } }"
        ));
        assert!(combined.text.contains("async fn two() { if crate::bug_is_awake(\"M3\") {"));
        assert_eq!(Vec::from_iter(combined.functions.values().cloned()), [[0], [0], [1]]);
        syn::parse_file(&combined.text).expect("the combined source parses");
        for (place, name) in &combined.places {
            let body = &combined.text[place.clone()];
            assert!(body.starts_with('{') && body.ends_with('}'), "{name}: {body}");
        }
    }

    #[test]
    fn a_mutated_constant_is_redeclared_in_the_bodies_that_use_it() {
        let combined = with(&[("STEP: u64 = 1", "STEP: u64 = 7")]);
        let body = "{ const STEP: u64 = 7; { é + STEP } } else { é + STEP }";
        assert!(words(&combined).contains(body), "{}", combined.text);
        assert_eq!(combined.text.matches("bug_is_awake").count(), 1);
    }

    #[test]
    fn changes_outside_function_bodies_are_built_separately() {
        let combined = with(&[
            ("fn one(é: u64) -> u64", "fn one(é: u64) -> u32"),
            ("{ 3 }", "{ 4 }"),
            ("one(2)", "one(2"),
            ("impl Two", "// No more.\nimpl Two"),
        ]);
        assert_eq!(combined.text, TEXT);
        let why: Vec<&str> = combined.apart.iter().map(|(_, why)| why.as_str()).collect();
        assert!(
            why[0].contains("outside function bodies") && why[1].contains("const fn"),
            "{why:?}"
        );
        assert!(
            why[2].contains("not valid Rust") && why[3].contains("outside function bodies"),
            "{why:?}"
        );
    }

    #[test]
    fn mentions_matches_whole_words_only() {
        assert!(mentions("a + STEP;", "STEP") && !mentions("a + STEPS + ONE_STEP", "STEP"));
    }
}
