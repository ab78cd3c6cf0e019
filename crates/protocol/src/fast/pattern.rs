//! Header templates. Consecutive headers on a connection usually differ in only a few values, so
//! the constant parts are compared or copied, and only the variable values are parsed or formatted.

use std::ops::Range;

use bytes::{BufMut, BytesMut};

use crate::codec::json_scan::range_of;
use crate::fast::walk::walk_header;
use crate::serialize_type::SerializeType;
use crate::swar::eight_digits;

/// The slot number of `opaque`, which is always variable. The caller numbers the other variable
/// fields.
pub(crate) const OPAQUE: usize = usize::MAX;

/// A JSON header and the positions of its variable values.
#[derive(Default)]
pub(crate) struct Pattern {
    header: Vec<u8>,
    /// The slot number and byte range of each variable value, in header order.
    changing: Vec<(usize, Range<usize>)>,
    /// The number of consecutive headers that did not match the template.
    misses: u32,
}

impl Pattern {
    /// Returns the template header, which is empty until a template is set.
    pub(crate) fn header(&self) -> &[u8] {
        &self.header
    }

    /// Matches `header` against the template, and returns `None` if it does not match. For each
    /// variable value, `take` receives the slot number and the remaining input, and must consume
    /// the value.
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

    /// Writes the template header, calling `put` to write each variable value.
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

    /// Records a mismatch and possibly adopts the valid JSON `header` as the new template. Returns
    /// true if it did.
    ///
    /// The template is replaced only when the number of consecutive mismatches is a power of two,
    /// because further mismatches are then likely. `number` returns the slot number of each
    /// variable field.
    pub(crate) fn learn(&mut self, header: &[u8], number: impl Fn(&[u8]) -> Option<usize>) -> bool {
        self.misses = self.misses.saturating_add(1);
        let is_worth_it = self.misses.is_power_of_two();
        if is_worth_it {
            self.set(header, number);
        }
        is_worth_it
    }

    /// Adopts the valid JSON `header` as the template.
    pub(crate) fn set(&mut self, header: &[u8], number: impl Fn(&[u8]) -> Option<usize>) {
        self.changing.clear();
        self.header.clear();
        let changing = &mut self.changing;
        let walked = walk_header(SerializeType::Json, header, |name, value| {
            // The search below would mistake this field for the request ID.
            (name != b"opaque").then_some(())?;
            changing.extend(number(name).map(|number| (number, range_of(value.bytes, header))));
            Some(())
        });
        // Quotes inside strings are escaped, so this pattern can match only the member name.
        const NAME: &[u8] = b"\"opaque\":";
        let opaque = header.windows(NAME.len()).position(|name| name == NAME);
        let (Some(_), Some(opaque)) = (walked, opaque) else { return self.changing.clear() };
        let value = header[opaque + NAME.len()..].trim_ascii_start();
        let from = header.len() - value.len();
        let len = value.iter().take_while(|byte| matches!(byte, b'-' | b'0'..=b'9')).count();
        self.changing.push((OPAQUE, from..from + len));
        self.changing.sort_by_key(|(_, place)| place.start);
        self.header.extend_from_slice(header);
    }
}

/// Consumes an unsigned JSON integer of up to 18 digits.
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
    // An 18-digit number is less than 2^63, so the cast cannot overflow.
    is_plain.then_some(value as i64)
}
