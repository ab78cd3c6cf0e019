//! The binary encoding of a record's changes, in which a POP update takes a quarter of its JSON
//! length. `crates/store/FORMAT.md` lists the fields.

use crate::lease_table::{COLUMNS, from_row, to_row};
use crate::{Action, PopChange, Update};

/// The kinds of entry.
const JSON: u64 = 0;
const POP_UPDATE: u64 = 1;

/// One change in a compact body.
pub(crate) enum Entry<'a> {
    Json(&'a [u8]),
    Pop(PopChange),
}

/// Appends the entry for the JSON form of a change.
pub(crate) fn write_json(body: &mut Vec<u8>, json: &[u8]) {
    write_number(body, JSON);
    write_bytes(body, json);
}

/// Appends the entry for `pop`, whose action is `update`.
pub(crate) fn write_update(body: &mut Vec<u8>, pop: &PopChange, update: &Update) {
    let Update { next, attempt_id, put, remove, consumer } = update;
    let fields = &mut Vec::with_capacity(256);
    write_bytes(fields, pop.topic.as_bytes());
    write_bytes(fields, pop.group.as_bytes());
    for number in [pop.queue_id.into(), pop.generation, *next] {
        write_number(fields, number);
    }
    for text in [attempt_id, consumer] {
        write_number(fields, text.is_some().into());
        if let Some(text) = text {
            write_bytes(fields, text.as_bytes());
        }
    }
    write_rows(fields, *next, put.iter().copied().map(to_row));
    write_rows(fields, *next, remove.iter().map(|offset| [*offset]));
    write_number(body, POP_UPDATE);
    write_bytes(body, fields);
}

fn write_number(to: &mut Vec<u8>, mut number: u64) {
    while number > 0x7f {
        to.push(number as u8 | 0x80);
        number >>= 7;
    }
    to.push(number as u8);
}

fn write_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    write_number(to, bytes.len() as u64);
    to.extend_from_slice(bytes);
}

/// Returns the row from which the first row of a list differs.
fn base_row<const N: usize>(next: u64) -> [u64; N] {
    let mut row = [0; N];
    row[0] = next;
    row
}

/// Writes each value as its zigzag difference from the previous row.
fn write_rows<const N: usize>(
    to: &mut Vec<u8>,
    next: u64,
    rows: impl ExactSizeIterator<Item = [u64; N]>,
) {
    write_number(to, rows.len() as u64);
    let mut previous = base_row::<N>(next);
    for row in rows {
        for (value, base) in row.into_iter().zip(previous) {
            let difference = value.wrapping_sub(base) as i64;
            write_number(to, ((difference << 1) ^ (difference >> 63)) as u64);
        }
        previous = row;
    }
}

/// The unread part of a body. Every method returns `None` if the bytes are malformed.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn entry(&mut self) -> Option<Entry<'a>> {
        match self.number()? {
            JSON => self.bytes().map(Entry::Json),
            POP_UPDATE => Self(self.bytes()?).update().map(Entry::Pop),
            _ => None,
        }
    }

    /// Reads the fields of an update. Ignores any further fields, as the JSON decoder does.
    fn update(mut self) -> Option<PopChange> {
        Some(PopChange {
            topic: self.text()?,
            group: self.text()?,
            queue_id: self.number()?.try_into().ok()?,
            generation: self.number()?,
            action: {
                let next = self.number()?;
                let attempt_id = if self.number()? == 0 { None } else { Some(self.text()?) };
                let consumer = if self.number()? == 0 { None } else { Some(self.text()?) };
                let put = self.rows::<COLUMNS, _>(next, from_row)?;
                let remove = self.rows(next, |[offset]: [u64; 1]| offset)?;
                Action::Update(Update { next, attempt_id, put, remove, consumer })
            },
        })
    }

    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte <= 0x7f {
                return Some(number);
            }
        }
        None
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.number()?).ok()?;
        self.0.split_off(..len)
    }

    fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    fn rows<const N: usize, T>(&mut self, next: u64, convert: fn([u64; N]) -> T) -> Option<Vec<T>> {
        let mut row = base_row::<N>(next);
        let mut rows = Vec::new();
        for _ in 0..self.number()? {
            for value in &mut row {
                let zigzag = self.number()?;
                *value = value.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
            }
            rows.push(convert(row));
        }
        Some(rows)
    }
}
