//! The assertions that stay enabled in production.

/// Like [`runtime::always!`], but also checked in release builds, where a failure aborts the process
/// before it changes stored data. The condition must be cheap, and true whatever other threads do.
#[macro_export]
macro_rules! guard {
    ($condition:expr, $($message:tt)+) => {
        let is_true: bool = $condition;
        runtime::always!(is_true, $($message)+);
        if !is_true && !runtime::probe::ENABLED {
            $crate::abort(format_args!($($message)+));
        }
    };
}

/// Ends the process, because a panic would end only one task.
#[doc(hidden)]
#[cold]
pub fn abort(cause: std::fmt::Arguments<'_>) -> ! {
    tracing::error!(
        "aborting to protect the store: {cause}; restart the broker and report this bug"
    );
    std::process::abort()
}
