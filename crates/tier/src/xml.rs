//! Parses the XML responses of S3 servers, whatever their namespace is.

use rusty_s3::actions::ListObjectsV2;
use xmlparser::{ElementEnd, Token, Tokenizer};

/// Declares the only namespace that `rusty_s3` accepts.
const AWS_NAMESPACE: &str = " xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"";
/// The number of bytes in which an error's root element must start.
const PROLOG_LEN_MAX: usize = 1024;

/// A page of a listing, in either version of ListObjects.
pub(crate) struct Page {
    /// The keys and sizes of the objects, followed by the common prefixes with size 0.
    pub(crate) entries: Vec<(String, u64)>,
    /// The start of the next page, if there is one.
    pub(crate) next: Option<PageStart>,
}

/// The position of a page in a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PageStart {
    /// A continuation token of version 2.
    Token(String),
    /// The key after which a page of version 1 starts.
    Marker(String),
}

/// Returns a page of a listing, or `None` if `body` is incomplete or another document.
pub(crate) fn parse_listing(body: &[u8]) -> Option<Page> {
    let (document, is_truncated) = normalize(body)?;
    let page = ListObjectsV2::parse_response(&document).ok()?;
    let files = page.contents.into_iter().map(|file| (file.key, file.size.unwrap_or(0)));
    let folders = page.common_prefixes.into_iter().map(|folder| (folder.prefix, 0));
    let entries = Vec::from_iter(files.chain(folders));
    let next = match (is_truncated, page.next_continuation_token) {
        (Some(false), _) | (None, None) => None,
        (_, Some(token)) => Some(PageStart::Token(token)),
        (Some(true), None) => {
            // A server may omit NextMarker from a listing without a delimiter.
            let last = entries.iter().map(|(key, _)| key).max().cloned();
            let marker = page.start_after.filter(|marker| !marker.is_empty());
            Some(PageStart::Marker(marker.or(last)?))
        }
    };
    Some(Page { entries, next })
}

/// Returns true if `body` starts an XML document whose root element is `Error`.
pub(crate) fn is_error(body: &[u8]) -> bool {
    // A server may send whitespace to keep the connection open before it reports the result.
    let body = body.trim_ascii_start();
    let start = String::from_utf8_lossy(&body[..body.len().min(PROLOG_LEN_MAX)]);
    let mut tokens = Tokenizer::from(&*start).map_while(Result::ok);
    let root = tokens.find(|token| matches!(token, Token::ElementStart { .. }));
    matches!(root, Some(Token::ElementStart { local, .. }) if local.as_str() == "Error")
}

/// Returns the name under which `rusty_s3`, which knows only version 2, reads an element.
fn rename(name: &str) -> &str {
    match name {
        // `rusty_s3` decodes this element like a key. No request has a `start-after` of its own.
        "NextMarker" => "StartAfter",
        // `rusty_s3` rejects a truncated page without a token.
        "StartAfter" | "IsTruncated" => "Ignored",
        // `rusty_s3` rejects a page with a time in another format, and hotfire uses no time.
        "LastModified" => "Ignored",
        name => name,
    }
}

/// Returns a complete listing in AWS's namespace, without prefixes, attributes and indentation, and
/// the value of its `IsTruncated`.
fn normalize(body: &[u8]) -> Option<(String, Option<bool>)> {
    let mut element = "";
    let mut is_truncated = None;
    let mut document = String::with_capacity(body.len() + AWS_NAMESPACE.len());
    let mut depth = 0_usize;
    for token in Tokenizer::from(str::from_utf8(body.trim_ascii_start()).ok()?) {
        match token.ok()? {
            Token::ElementStart { local, .. } => {
                let namespace = match (depth, local.as_str()) {
                    (0, "ListBucketResult") => AWS_NAMESPACE,
                    // An error after the first entries must not look like the end of the listing.
                    (0, _) | (_, "Error") => return None,
                    _ => "",
                };
                element = local.as_str();
                document.extend(["<", rename(element), namespace]);
            }
            Token::ElementEnd { end, .. } => {
                match end {
                    ElementEnd::Open => {
                        depth += 1;
                        document.push('>');
                    }
                    ElementEnd::Close(_, local) => {
                        depth = depth.checked_sub(1)?;
                        document.extend(["</", rename(local.as_str()), ">"]);
                    }
                    ElementEnd::Empty => document.push_str("/>"),
                }
                if depth == 0 {
                    return Some((document, is_truncated));
                }
            }
            Token::Text { text } if text.trim().is_empty() => {}
            Token::Text { text } | Token::Cdata { text, .. } if element == "IsTruncated" => {
                is_truncated = Some(text.trim().to_ascii_lowercase().parse().ok()?);
            }
            Token::Text { text } => document.push_str(text.as_str()),
            Token::Cdata { span, .. } => document.push_str(span.as_str()),
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `@` marks the namespace prefix, and `#` its declaration.
    const PAGE: &str = "<?xml version='1.0' encoding='UTF-8'?>
        <@ListBucketResult#>
          <@Prefix/>
          <@EncodingType>url</@EncodingType>
          <@IsTruncated>true</@IsTruncated>
          <@NextContinuationToken>a&amp;b</@NextContinuationToken>
          <@Contents#><@Key>p%2Fq</@Key><@Generation>1</@Generation><@Size>7</@Size></@Contents>
          <@CommonPrefixes><@Prefix>r/</@Prefix></@CommonPrefixes>
        </@ListBucketResult>";

    #[test]
    fn listings_are_parsed_in_any_namespace() {
        for (prefix, declaration) in [
            ("", AWS_NAMESPACE),
            ("", ""),
            ("", " xmlns='urn:another'"),
            ("s3:", " xmlns:s3=\"urn:another\""),
        ] {
            let text = PAGE.replace('@', prefix).replace('#', declaration);
            let page = parse_listing(text.as_bytes()).expect(declaration);
            assert_eq!(page.entries, [("p/q".to_owned(), 7), ("r/".to_owned(), 0)]);
            assert_eq!(page.next, Some(PageStart::Token("a&b".to_owned())));
        }
    }

    #[test]
    fn a_truncated_page_of_version_1_continues_after_its_marker_or_its_last_entry() {
        let page = PAGE.replace(['@', '#'], "");
        let token = "<NextContinuationToken>a&amp;b</NextContinuationToken>";
        for (element, marker) in
            [("<NextMarker>s%2Ft</NextMarker>", "s/t"), ("<NextMarker/>", "r/"), ("", "r/")]
        {
            let text = page.replace(token, element);
            let next = |text: &str| parse_listing(text.as_bytes()).expect(element).next;
            assert_eq!(next(&text), Some(PageStart::Marker(marker.to_owned())));
            assert_eq!(next(&text.replace("true", "false")), None);
        }
        let endless = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
        assert!(parse_listing(endless.as_bytes()).is_none());
    }

    #[test]
    fn the_format_of_a_modification_time_is_irrelevant() {
        for time in ["2027-01-01T00:00:00Z", "2027-01-01T00:00:00", "Fri, 01 Jan 2027 00:00:00 GMT"]
        {
            let element = format!("<LastModified>{time}</LastModified><Size>");
            let text = PAGE.replace(['@', '#'], "").replace("<Size>", &element);
            let page = parse_listing(text.as_bytes()).expect(time);
            assert_eq!(page.entries[0], ("p/q".to_owned(), 7));
        }
    }

    #[test]
    fn incomplete_listings_and_other_documents_are_rejected() {
        let page = PAGE.replace(['@', '#'], "");
        for len in 0..page.len() {
            assert!(parse_listing(&page.as_bytes()[..len]).is_none(), "{len}");
        }
        for text in ["<html/>", "<Error/>", "<ListBucketResult><Error/></ListBucketResult>"] {
            assert!(parse_listing(text.as_bytes()).is_none(), "{text}");
        }
    }

    #[test]
    fn only_the_root_element_marks_an_error() {
        for text in ["<Error><Code>", " \n<?xml version=\"1.0\"?>\n<Error/>", "\u{feff}<s3:Error>"]
        {
            assert!(is_error(text.as_bytes()), "{text}");
        }
        for text in ["", "data<Error/>", "<Errors/>", "<Result><Error/></Result>"] {
            assert!(!is_error(text.as_bytes()), "{text}");
        }
    }
}
