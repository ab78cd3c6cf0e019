//! A problem that this broker reports about itself to `hotfire cluster check`.

/// One problem. Any account can read it, so it must not contain a secret.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    /// The name of one of the client's `health::Kind`s, such as `data-set-aside`.
    pub(crate) kind: &'static str,
    /// The affected topic or setting. An empty name refers to this replica.
    pub(crate) name: String,
    pub(crate) detail: String,
    /// The command or the action that resolves the problem.
    pub(crate) fix: String,
}
