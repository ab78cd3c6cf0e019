//! The keys of the backup and of tiered storage, which exist only in hotfire.

use crate::key::Key;

/// Ten years in ms.
const TIME_MAX: i64 = 10 * 365 * 86_400_000;

pub(super) const KEYS: &[Key] = &[
    Key::text("tierUrl", "").supported(),
    Key::text("tierEndpoint", "").supported(),
    Key::text("tierCredentialsFile", "").supported(),
    Key::text("tierRegion", "us-east-1").supported(),
    Key::flag("tierVirtualHost", "false").supported(),
    Key::text("tierCaFile", "").supported(),
    Key::number("tierLocalTime", "").within(0, TIME_MAX).supported(),
    Key::number("tierUploadInterval", "10000").within(100, 86_400_000).supported(),
    Key::number("tierDeleteDelay", "86400000").within(0, TIME_MAX).supported(),
    Key::number("tierCacheBytes", "268435456").within(16 << 20, 1 << 40).supported(),
    Key::number("tierReadBytesPerSecondMax", "268435456").supported(),
    Key::number("tierUploadBytesPerSecondMax", "0").supported(),
];
