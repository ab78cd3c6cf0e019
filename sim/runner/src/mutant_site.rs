//! Finds the statements of a function body that a mutant replaces, so that the combined runner
//! compiles the rest of the body only once.

use std::ops::Range;

use syn::Stmt;
use syn::spanned::Spanned;
use syn::visit::Visit;

/// Consecutive statements that an `if` expression can replace.
#[derive(Debug)]
pub(crate) struct Site {
    /// The byte range of the original statements in the body.
    pub(crate) range: Range<usize>,
    /// The statements that replace them.
    pub(crate) mutated: String,
}

impl Site {
    /// Returns the smallest site that contains the difference between two bodies, which include their
    /// braces.
    pub(crate) fn of(own: &str, mutated: &str) -> Self {
        let common = |(a, b): (char, char)| (a == b).then_some(a.len_utf8());
        let start: usize = own.chars().zip(mutated.chars()).map_while(common).sum();
        let ends = own[start..].chars().rev().zip(mutated[start..].chars().rev());
        let end = own.len() - ends.map_while(common).sum::<usize>();
        let site = |range: Range<usize>| {
            let end = mutated.len() - (own.len() - range.end);
            Self { mutated: mutated[range.start..end].to_owned(), range }
        };
        let mut blocks = Blocks { around: start..end, candidates: Vec::new() };
        syn::parse_str(own).iter().for_each(|body| blocks.visit_block(body));
        let fits = |(range, is_tail): (Range<usize>, bool)| {
            let site = site(range);
            let block: syn::Block = syn::parse_str(&format!("{{{}\n}}", site.mutated)).ok()?;
            (is_tail || !block.stmts.iter().any(declares)).then_some(site)
        };
        let smallest = blocks.candidates.into_iter().rev().find_map(fits);
        smallest.unwrap_or_else(|| site(1..own.len() - 1))
    }
}

/// Returns true if later statements can use a name that `statement` declares.
fn declares(statement: &Stmt) -> bool {
    match statement {
        Stmt::Local(_) | Stmt::Item(_) => true,
        Stmt::Macro(call) => call.mac.path.segments.last().is_some_and(|it| it.ident == "pin"),
        Stmt::Expr(..) => false,
    }
}

/// Collects the possible sites around a byte range, from the largest to the smallest.
struct Blocks {
    around: Range<usize>,
    /// The range of each site, and whether it extends to the end of its block.
    candidates: Vec<(Range<usize>, bool)>,
}

impl<'ast> Visit<'ast> for Blocks {
    fn visit_block(&mut self, block: &'ast syn::Block) {
        let Range { start, end } = block.span().byte_range();
        if self.around.start <= start || end <= self.around.end {
            return;
        }
        let ranges = Vec::from_iter(block.stmts.iter().map(|it| it.span().byte_range()));
        // A difference at the end of a statement without a semicolon can extend its expression.
        let is_before = |(statement, range): &(&Stmt, &Range<usize>)| {
            range.end + usize::from(matches!(statement, Stmt::Expr(_, None))) <= self.around.start
        };
        let first = block.stmts.iter().zip(&ranges).take_while(is_before).count();
        let from = first.checked_sub(1).map_or(start + 1, |previous| ranges[previous].end);
        self.candidates.push((from..end - 1, true));
        if let Some(next) = (first..ranges.len()).find(|at| ranges[*at].start >= self.around.end)
            && !block.stmts[first..next].iter().any(declares)
        {
            self.candidates.push((from..ranges[next].start, false));
        }
        syn::visit::visit_block(self, block);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = "{ let é = 1; a(é); if b() { c(); d() } else { e() }; let f = 2; g(f) }";

    #[test]
    fn a_site_has_the_changed_statements_and_the_scope_of_their_names() {
        for (find, replace, own, mutated) in [
            ("a(é)", "a(0)", "a(é);", "a(0);"),
            ("a(é);", "", "a(é);", ""),
            ("c();", "c(); h();", "", "h();"),
            ("d()", "d().h()", "d()", "d().h()"),
            (
                "b()",
                "!b()",
                "if b() { c(); d() } else { e() };",
                "if !b() { c(); d() } else { e() };",
            ),
            ("f = 2", "f = 3", "let f = 2; g(f)", "let f = 3; g(f)"),
            ("c();", "let d = h;", "c(); d()", "let d = h; d()"),
        ] {
            let site = Site::of(BODY, &BODY.replace(find, replace));
            assert_eq!((BODY[site.range].trim(), site.mutated.trim()), (own, mutated));
        }
    }
}
