//! The procedure that changes broker settings at runtime.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use invariants::history::{Basis, Mismatch};
use protocol::settings::UNSET;
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use runtime::sync::Mutex;

use super::session::{Failure, Session, Step};

/// The `regionId` that the operator expects in each broker's configuration file.
pub const REGION: &str = "SimulatedZone";

const INVALID_LINES: [&str; 9] = [
    "brokerPermission=9",
    "traceOn=maybe",
    "brokerName=other",
    "traceOn",
    "fileReservedTime=0",
    "fileReservedTime=<unset>",
    "diskMaxUsedSpaceRatio=101",
    "maxMessageSize=999999999",
    "shutdownDrainTime=1",
];

/// For each broker address, the values that `regionId` may have.
#[derive(Default)]
pub(super) struct Regions(Mutex<BTreeMap<String, Region>>);

#[derive(Clone, Debug, Default)]
struct Region {
    acknowledged: Option<String>,
    /// The values of unacknowledged changes, which may take effect at any later time.
    unknown: Vec<String>,
}

impl Regions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Region>> {
        self.0.lock()
    }
}

fn update(text: impl Into<bytes::Bytes>) -> RemotingCommand {
    RemotingCommand::request_without_header(Code::UPDATE_BROKER_CONFIG).with_body(text)
}

/// Changes settings that do not affect other workloads. Checks that the previous change has
/// survived any restarts, and that an update with an invalid line changes nothing.
pub(super) async fn change_settings(session: &Session, regions: &Regions) -> Step {
    let (name, address) = (&session.name, &session.address);
    check_region(session, regions).await?;
    // The two permissions differ only in the inherit bit, but a change triggers a registration.
    let permission = if session.setting("brokerPermission").await? == "6" { 7 } else { 6 };
    // Every second change restores the configured region.
    let (value, region) = if permission == 7 { (&**name, &**name) } else { (UNSET, REGION) };
    regions.lock().entry(address.clone()).or_default().unknown.push(region.to_owned());
    session
        .ok(update(format!("# A comment\nregionId = {value}\nbrokerPermission={permission}")))
        .await?;
    if let Some(region) = regions.lock().get_mut(address) {
        region.acknowledged = region.unknown.pop();
    }
    for invalid in INVALID_LINES {
        session.rejects(update(format!("regionId=wrong\n{invalid}")), Status::SYSTEM_ERROR).await?;
    }
    session.rejects(update(&b"regionId=\xff"[..]), Status::SYSTEM_ERROR).await?;
    check_region(session, regions).await?;
    sometimes!("admin: a setting was changed");
    Ok(())
}

async fn check_region(session: &Session, regions: &Regions) -> Step {
    let actual = session.setting("regionId").await?;
    let region = regions.lock().get(&session.address).cloned().unwrap_or_default();
    if region.acknowledged.as_ref().is_none_or(|it| *it == actual)
        || region.unknown.contains(&actual)
    {
        return Ok(());
    }
    let details = format!("regionId at {} is {actual:?}, expected {region:?}", session.address);
    Err(Failure::Mismatch(Mismatch { basis: Basis::Disk, details }))
}
