//! Topic permission bits.

/// Consumers can read from the topic.
pub const READ: u32 = 4;
/// Producers can write to the topic.
pub const WRITE: u32 = 2;
/// Auto-created topics can use the topic as their template.
pub const INHERIT: u32 = 1;

/// Returns true if `permission` includes [`READ`].
pub fn is_readable(permission: u32) -> bool {
    permission & READ != 0
}

/// Returns true if `permission` includes [`WRITE`].
pub fn is_writable(permission: u32) -> bool {
    permission & WRITE != 0
}

/// Returns true if `permission` includes [`INHERIT`].
pub fn is_inherited(permission: u32) -> bool {
    permission & INHERIT != 0
}

/// Formats a permission as the admin tools do: `RWX`, with `-` for each unset bit.
pub fn to_letters(permission: u32) -> String {
    [(READ, 'R'), (WRITE, 'W'), (INHERIT, 'X')]
        .map(|(bit, letter)| if permission & bit == 0 { '-' } else { letter })
        .iter()
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_name_the_bits_that_are_set() {
        assert_eq!(to_letters(READ | WRITE), "RW-");
        assert_eq!(to_letters(7), "RWX");
        assert_eq!(to_letters(0), "---");
    }

    #[test]
    fn each_bit_is_tested_independently() {
        assert!(is_readable(6) && is_writable(6) && !is_inherited(6));
        assert!(!is_readable(2) && !is_writable(4) && is_inherited(1));
    }
}
