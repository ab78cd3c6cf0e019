//! The separators and size limit of encoded properties.

/// The byte that separates a name from its value.
pub const NAME_END: u8 = 1;
/// The byte that terminates a value.
pub const VALUE_END: u8 = 2;
/// The maximum size of the encoded properties, in bytes. The record stores this length as a signed
/// 16-bit integer.
pub const LEN_MAX: usize = 32_767;
