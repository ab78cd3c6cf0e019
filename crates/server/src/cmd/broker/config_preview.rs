//! `hotfire broker config --dry-run`: shows each setting before and after a change.

use hotfire_client::Master;
use serde_json::json;

use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::retention::NewRetention;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// Formats the changes of each target. A broker validates the values only when it applies them.
pub(super) async fn render(
    session: &AdminSession,
    targets: &[Master],
    changes: &[(String, String)],
    is_json: bool,
) -> Result<String, Failure> {
    let mut objects = String::new();
    let mut rows = Vec::new();
    for target in targets {
        let broker = &target.name;
        let settings = session.admin.settings_at(&target.address).await;
        let Some(settings) = session.or_skip(broker, settings)? else { continue };
        let mut listed = Vec::new();
        for (name, value) in changes {
            let before = settings.get(name).ok_or_else(|| {
                Failure::new(format!("{broker} reports no setting {name}"))
                    .remedy("list the settings with `hotfire broker config --all`")
            })?;
            let after = Some(value.as_str()).filter(|value| *value != protocol::settings::UNSET);
            listed.push(json!({ "name": name, "before": before, "after": after }));
            let shown = after.unwrap_or("(from the configuration)").to_owned();
            rows.push(vec![broker.clone(), name.clone(), before.clone(), shown]);
            if name == protocol::retention::SETTING {
                let retention = NewRetention::Default(value);
                if let Some(deleted) = retention.describe_deleted(&session.admin, target).await {
                    output::warn(&format!("the retention would delete {deleted}"));
                }
                retention.warn_about_history(&session.admin, target).await;
            }
        }
        objects += &format!("{}\n", json!({ "broker": broker, "dryRun": true, "changes": listed }));
    }
    if is_json {
        return Ok(objects);
    }
    output::status("dry run: nothing was changed");
    Ok(table(&["BROKER", "SETTING", "BEFORE", "AFTER"], rows))
}
