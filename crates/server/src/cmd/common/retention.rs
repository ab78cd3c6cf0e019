//! Confirms a retention that deletes messages, and reports a retention that a broker has postponed.

use hotfire_client::plan::Loss;
use hotfire_client::{Admin, ClientError, Master, RetentionPreview};
use protocol::body::TopicConfig;
use protocol::retention::SETTING;
use text::{grouped, utc};

use super::planning::is_interactive;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// A retention that a command sets.
#[derive(Clone, Copy)]
pub(crate) enum NewRetention<'a> {
    Topic(&'a TopicConfig),
    /// A value of `fileReservedTime`.
    Default(&'a str),
}

impl NewRetention<'_> {
    async fn preview(
        self,
        admin: &Admin,
        master: &Master,
    ) -> Result<Option<RetentionPreview>, ClientError> {
        match self {
            Self::Topic(config) => admin.preview_topic_retention_at(&master.address, config).await,
            Self::Default(hours) => {
                admin.preview_default_retention_at(&master.address, hours).await
            }
        }
    }

    /// Describes the messages that the retention would delete on one broker, if there can be any.
    pub(crate) async fn describe_deleted(self, admin: &Admin, master: &Master) -> Option<String> {
        let count = match self.preview(admin, master).await {
            Ok(preview) => preview?.messages,
            Err(_) => None,
        };
        (count != Some(0)).then(|| self.describe(count, master))
    }

    /// Prints a warning if a broker counts consumed messages that the retention deletes. Version
    /// 0.3.0 counts none, and [`Self::describe_deleted`] reports a failed count.
    pub(crate) async fn warn_about_history(self, admin: &Admin, master: &Master) {
        let Ok(Some(preview)) = self.preview(admin, master).await else { return };
        if preview.consumed_messages.is_some_and(|count| count > 0) {
            let loss = Loss::History(preview.consumed_messages);
            output::warn(&format!("retention on {}: this will {loss}", master.name));
        }
    }

    fn describe(self, count: Option<u64>, master: &Master) -> String {
        let count = count.map_or("an unknown number of".to_owned(), grouped);
        let scope = match self {
            Self::Topic(config) => format!("of {} on {}", config.topic_name, master.name),
            Self::Default(_) => format!("on {}", master.name),
        };
        format!("{count} unconsumed or tiered messages {scope}")
    }

    /// Returns true if the operator has confirmed the deletions. Prompts only on a terminal, and only
    /// if messages would be deleted.
    ///
    /// # Errors
    /// Returns an error if the operator declines.
    pub(crate) async fn confirm(
        self,
        admin: &Admin,
        masters: &[Master],
        yes: bool,
    ) -> Result<bool, Failure> {
        if yes || !is_interactive() {
            return Ok(yes);
        }
        let mut deleted = Vec::new();
        for master in masters {
            deleted.extend(self.describe_deleted(admin, master).await);
        }
        if deleted.is_empty() {
            return Ok(false);
        }
        confirm(&format!("delete {}", deleted.join(", and ")), false).map(|()| true)
    }

    /// Prints a warning if the broker has postponed the retention, and returns when it applies.
    pub(crate) async fn report_pending(self, admin: &Admin, master: &Master) -> Option<u64> {
        let broker = &master.name;
        let preview = self.preview(admin, master).await.unwrap_or_else(|error| {
            output::warn(&format!(
                "failed to query whether {broker} has postponed the retention: {error}; run \
                 `hotfire cluster check`"
            ));
            None
        })?;
        let pending = preview.pending?;
        let undo = match self {
            Self::Topic(config) => {
                format!("topic update {} --broker {broker} --retention ", config.topic_name)
            }
            Self::Default(_) => format!("broker config --broker {broker} {SETTING}="),
        };
        output::warn(&format!(
            "the retention would delete {}, so it applies at {}; undo it with `hotfire {undo}{}`, \
             or repeat the command with --yes to apply it now",
            self.describe(preview.messages, master),
            utc(pending.applies_at_ms),
            pending.previous,
        ));
        Some(pending.applies_at_ms)
    }
}
