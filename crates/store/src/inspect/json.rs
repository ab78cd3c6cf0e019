//! Validates JSON in RocketMQ's dialect, in which object keys may be unquoted numbers.

/// The maximum nesting depth.
const DEPTH_MAX: usize = 64;

/// Validates `text`. The error describes the first syntax error and its position.
pub(super) fn check(text: &[u8]) -> Result<(), String> {
    let mut scan = Scan { text, at: 0 };
    scan.value(0)?;
    scan.blank();
    if scan.at < text.len() { Err(scan.wrong("trailing data")) } else { Ok(()) }
}

struct Scan<'a> {
    text: &'a [u8],
    at: usize,
}

impl Scan<'_> {
    fn value(&mut self, depth: usize) -> Result<(), String> {
        if depth > DEPTH_MAX {
            return Err(self.wrong("nesting too deep"));
        }
        self.blank();
        match self.text.get(self.at) {
            Some(b'{') => self.items(b'}', |scan| {
                match scan.text.get(scan.at) {
                    Some(b'"') => scan.string()?,
                    Some(b'-' | b'0'..=b'9') => scan.word(),
                    _ => return Err(scan.wrong("expected a key")),
                }
                scan.expect(b':')?;
                scan.value(depth + 1)
            }),
            Some(b'[') => self.items(b']', |scan| scan.value(depth + 1)),
            Some(b'"') => self.string(),
            Some(b'-' | b'0'..=b'9' | b't' | b'f' | b'n') => {
                let start = self.at;
                self.word();
                let word = &self.text[start..self.at];
                let is_number =
                    || std::str::from_utf8(word).is_ok_and(|w| w.parse::<f64>().is_ok());
                let known = [&b"true"[..], b"false", b"null"].contains(&word) || is_number();
                if known { Ok(()) } else { Err(self.wrong("expected a value")) }
            }
            _ => Err(self.wrong("expected a value")),
        }
    }

    /// Parses comma-separated items up to the `close` delimiter.
    fn items(
        &mut self,
        close: u8,
        mut item: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        self.at += 1;
        self.blank();
        if self.text.get(self.at) == Some(&close) {
            self.at += 1;
            return Ok(());
        }
        loop {
            self.blank();
            item(self)?;
            self.blank();
            match self.text.get(self.at) {
                Some(b',') => self.at += 1,
                Some(byte) if *byte == close => {
                    self.at += 1;
                    return Ok(());
                }
                _ => return Err(self.wrong("expected a comma or closing bracket")),
            }
        }
    }

    fn string(&mut self) -> Result<(), String> {
        self.at += 1;
        loop {
            match self.text.get(self.at) {
                Some(b'"') => {
                    self.at += 1;
                    return Ok(());
                }
                Some(b'\\') => self.at += 2,
                Some(0) | None => return Err(self.wrong("unterminated string")),
                Some(_) => self.at += 1,
            }
        }
    }

    fn word(&mut self) {
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-.".contains(byte);
        while self.text.get(self.at).is_some_and(is_part) {
            self.at += 1;
        }
    }

    fn expect(&mut self, byte: u8) -> Result<(), String> {
        self.blank();
        if self.text.get(self.at) != Some(&byte) {
            return Err(self.wrong("expected a colon"));
        }
        self.at += 1;
        Ok(())
    }

    fn blank(&mut self) {
        while self.text.get(self.at).is_some_and(u8::is_ascii_whitespace) {
            self.at += 1;
        }
    }

    fn wrong(&self, what: &str) -> String {
        if self.at >= self.text.len() {
            return format!("unexpected end of file at byte {}", self.text.len());
        }
        format!("{what} at byte {}", self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rocketmq_json_is_accepted() {
        for text in [
            "{}",
            "{\"offsetTable\":{\"TopicA@cg\":{0:7,1:4,2:3,3:1\n\t\t},\n\t}}"
                .replace(",\n\t}", "\n\t}")
                .as_str(),
            "{\"a\":[1,-2.5e3,true,false,null,\"x\\\"y\"],\"b\":{\"-1\":{}}}",
            " [ ] ",
        ] {
            assert_eq!(check(text.as_bytes()), Ok(()), "{text}");
        }
    }

    #[test]
    fn truncated_or_overwritten_json_is_rejected() {
        for text in ["", "{", "{\"a\":1", "{\"a\" 1}", "{a:1}", "[1 2]", "nul", "{}x", "\0\0\0"] {
            assert!(check(text.as_bytes()).is_err(), "{text}");
        }
        let deep = "[".repeat(1000);
        assert!(check(deep.as_bytes()).is_err());
    }
}
