//! Headers that repeat: the next one of a connection mostly differs from the last in a few values.
//!
//! What is the same is compared, and only what changes is read, or written.

use std::ops::Range;

use bytes::{BufMut, BytesMut};

use crate::codec::json_scan::place_of;
use crate::fast::walk::walk;
use crate::frame::Frame;
use crate::swar::eight_digits;

/// The value of the header itself that always changes; others are named by whoever learns.
pub(crate) const OPAQUE: usize = usize::MAX;

/// A JSON header, and where the values stand that change.
#[derive(Default)]
pub(crate) struct Pattern {
    header: Vec<u8>,
    /// From the first to the last.
    changing: Vec<(usize, Range<usize>)>,
    /// How many headers in a row were others.
    misses: u32,
}

impl Pattern {
    /// The header that was learned; empty before.
    pub(crate) fn header(&self) -> &[u8] {
        &self.header
    }

    /// Reads a header that is the one learned but for what changes: `take` is given the number of each such
    /// value, and what begins with it, and takes it from there. `None` when it is another.
    #[inline]
    pub(crate) fn read<'a>(
        &mut self,
        header: &'a [u8],
        mut take: impl FnMut(usize, &mut &'a [u8]) -> Option<()>,
    ) -> Option<()> {
        let (mut rest, mut at) = (header, 0);
        for (number, place) in &self.changing {
            rest = rest.strip_prefix(&self.header[at..place.start])?;
            take(*number, &mut rest)?;
            at = place.end;
        }
        (at > 0 && rest == &self.header[at..]).then(|| self.misses = 0)
    }

    /// Writes the header with other values.
    #[inline]
    pub(crate) fn write(&self, to: &mut BytesMut, mut put: impl FnMut(usize, &mut BytesMut)) {
        let mut at = 0;
        for (number, place) in &self.changing {
            to.put_slice(&self.header[at..place.start]);
            put(*number, to);
            at = place.end;
        }
        to.put_slice(&self.header[at..]);
    }

    /// Learns a header that was sound, and says whether it did: when many in a row were others than expected,
    /// the next one will be, too. `number` says which fields change.
    pub(crate) fn learn(&mut self, frame: &Frame, number: impl Fn(&[u8]) -> Option<usize>) -> bool {
        self.misses = self.misses.saturating_add(1);
        let is_worth_it = self.misses.is_power_of_two();
        if is_worth_it {
            self.set(frame, number);
        }
        is_worth_it
    }

    /// Takes this header, which was sound.
    pub(crate) fn set(&mut self, frame: &Frame, number: impl Fn(&[u8]) -> Option<usize>) {
        let header = &frame.header[..];
        self.changing.clear();
        self.header.clear();
        let changing = &mut self.changing;
        let walked = walk(frame, |name, value| {
            changing.extend(number(name).map(|number| (number, place_of(value.bytes, header))));
            Some(())
        });
        // A quote within a text has a backslash before it, so that this can only be the name.
        const NAME: &[u8] = b"\"opaque\":";
        let opaque = header.windows(NAME.len()).position(|name| name == NAME);
        let (Some(_), Some(opaque)) = (walked, opaque) else { return self.changing.clear() };
        let from = opaque + NAME.len();
        let len = header[from..].iter().take_while(|byte| !b",}".contains(byte)).count();
        self.changing.push((OPAQUE, from..from + len));
        self.changing.sort_by_key(|(_, place)| place.start);
        self.header.extend_from_slice(header);
    }
}

/// Takes a number of up to 18 digits, as JSON writes it, without a sign.
#[inline]
pub(crate) fn take_number(rest: &mut &[u8]) -> Option<i64> {
    let (mut value, mut len) = (0, 0);
    while let Some(eight) = rest.get(len..len + 8).and_then(|it| eight_digits(it.try_into().ok()?))
        && len < 16
    {
        value = value * 100_000_000 + eight;
        len += 8;
    }
    while let Some(digit) = rest.get(len).map(|byte| byte.wrapping_sub(b'0')).filter(|it| *it < 10)
        && len < 19
    {
        value = value * 10 + u64::from(digit);
        len += 1;
    }
    let is_plain = len == 1 || len > 1 && len < 19 && rest[0] != b'0';
    *rest = &rest[len..];
    // 18 digits are less than 2^63.
    is_plain.then_some(value as i64)
}
