//! Loads the recorded conversations in `tests/data`.

use std::io::Read;

use flate2::read::GzDecoder;

/// Decompresses a gzipped fixture.
pub(crate) fn unpack(packed: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    GzDecoder::new(packed).read_to_end(&mut plain).expect("a fixture unpacks");
    plain
}

/// Decompresses a gzipped fixture into a string.
pub(crate) fn unpack_text(packed: &[u8]) -> String {
    String::from_utf8(unpack(packed)).expect("a fixture is UTF-8")
}

/// Removes the line breaks and indentation from a multi-line string literal.
pub(crate) fn unfold(text: &str) -> String {
    text.lines().map(str::trim_start).collect()
}

/// Returns the frames of all recorded conversations.
pub(crate) fn conversations() -> Vec<Exchange> {
    let files: [&[u8]; 4] = [
        include_bytes!("../data/conversation-4.9.8-clients-and-mqadmin.txt.gz"),
        include_bytes!("../data/conversation-5.3.3-clients.txt.gz"),
        include_bytes!("../data/conversation-5.3.3-mqadmin.txt.gz"),
        include_bytes!("../data/conversation-acl-binary-header-ali-ons.txt.gz"),
    ];
    files.into_iter().flat_map(|file| parse(&unpack_text(file))).collect()
}

/// One frame of a conversation.
#[derive(Debug)]
pub(crate) struct Exchange {
    /// The label: `REQ NAME(code)` or `RSP CODE to NAME`.
    pub(crate) label: String,
    /// The header, as JSON.
    pub(crate) header: String,
    /// The body, if it was recorded in full as text.
    pub(crate) text: Option<String>,
}

impl Exchange {
    /// Returns true if this frame is a request.
    pub(crate) fn is_request(&self) -> bool {
        self.label.starts_with("REQ ")
    }

    /// Returns true if this frame is a response to the named request.
    pub(crate) fn answers(&self, name: &str) -> bool {
        self.label.strip_prefix("RSP ").is_some_and(|rest| rest.ends_with(&format!(" to {name}")))
    }
}

fn parse(text: &str) -> Vec<Exchange> {
    let mut all: Vec<Exchange> = Vec::new();
    for line in text.lines() {
        if let Some(label) = label(line) {
            all.push(Exchange { label, header: String::new(), text: None });
            continue;
        }
        let Some(last) = all.last_mut() else { continue };
        if let Some(header) = line.strip_prefix("   H ") {
            header.clone_into(&mut last.header);
        } else if let Some(rest) = line.strip_prefix("   body[") {
            let (length, rest) = rest.split_once("] ").expect("body[n] FORM");
            last.text = rest
                .strip_prefix("TEXT ")
                .filter(|t| t.len().to_string() == length)
                .map(str::to_owned);
        }
    }
    all
}

/// Extracts the label from a line such as `1795166223.890 33674->NS REQ
/// GET_ROUTEINFO_BY_TOPIC(105)`.
fn label(line: &str) -> Option<String> {
    let (time, rest) = line.split_once(' ')?;
    let (direction, label) = rest.split_once(' ')?;
    let is_time = time.len() == 14 && time.bytes().all(|b| b.is_ascii_digit() || b == b'.');
    let known = label.starts_with("REQ ") || label.starts_with("RSP ");
    (is_time && direction.contains("->") && known).then(|| label.to_owned())
}
